//! The lists of the console that no other command prints. Each has the name and the columns that it has there.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::{diagnosis, snapshot::Node};
use raftdeck_shared::{
    ids::GroupId,
    wire::{FindKeysRequest, KeysSummary, ListRequest, SummarizeKeysRequest},
};
use raftdeck_text::{duration, ms, now_ms, values::date_time};
use serde_json::{Value, json};

use super::{
    Missing, Partial, Reader,
    row::Row,
    table::{self, Columns},
};
use crate::{
    audit,
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, roles},
    connect::{InGroup, Target},
    failure::Failure,
    jobs::{
        errors,
        filter::{self, JobFilter},
    },
    keys::{self, rows::Watched},
    nodes::{self, entries},
    problems::{self, incidents},
    queues::limit_rows,
    users::{self, rows::Token},
};

/// The arguments of a list, and how it is read.
pub trait Source: Args + Send + Sync + 'static {
    const ROLES: Roles;
    const COLUMNS: Columns;

    fn columns(&self) -> Columns {
        Self::COLUMNS
    }

    fn read(&self, target: Target) -> impl Future<Output = Result<Listing, Failure>>;

    /// See [`Execute::in_group`].
    fn in_group(&self, _: GroupId) -> Option<Self> {
        None
    }
}

#[derive(Debug)]
pub struct Listing {
    json: Value,
    rows: Vec<Row>,
    missing: Vec<Missing>,
    footer: Option<String>,
}

impl Listing {
    fn new(json: Value, rows: impl IntoIterator<Item = Row>) -> Listing {
        Listing { json, rows: rows.into_iter().collect(), missing: Vec::new(), footer: None }
    }

    fn without(self, missing: impl IntoIterator<Item = Missing>) -> Listing {
        Listing { missing: missing.into_iter().collect(), ..self }
    }
}

#[derive(Debug, Default, Args)]
pub struct List<S: Args> {
    #[command(flatten)]
    source: S,
}

impl<S: Source> Execute for List<S> {
    const ROLES: Roles = S::ROLES;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let Listing { json, rows, missing, footer } = self.source.read(context.target()?).await?;
        let read = Partial { found: rows, missing };
        read.print(&context.out, json, || {
            let table = table::weighted(self.source.columns(), context.out.columns, &read.found);
            match footer {
                Some(footer) => format!("{table}\n{footer}"),
                None => table,
            }
        })?;
        Ok(Outcome::PRINTED)
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(List { source: self.source.in_group(group)? })
    }
}

#[derive(Debug, Args)]
pub struct Nodes {}

impl Source for Nodes {
    const ROLES: Roles = ANYBODY;
    const COLUMNS: Columns = nodes::rows::COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let snapshot = target.snapshot().await?;
        let findings = diagnosis::diagnose(&snapshot);
        let json = Value::from_iter(snapshot.nodes.iter().map(|node| nodes::rows::to_json(&snapshot, node)));
        Ok(Listing::new(
            json!({ "nodes": json }),
            snapshot.nodes.iter().map(|node| nodes::rows::row(&snapshot, node, &findings)),
        ))
    }
}

#[derive(Debug, Args)]
pub struct Problems {
    /// Also list the problems that have ended within this time, each with its start and end
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    since: Option<Duration>,
}

impl Source for Problems {
    const ROLES: Roles = ANYBODY;
    const COLUMNS: Columns = problems::rows::COLUMNS;

    fn columns(&self) -> Columns {
        if self.since.is_some() { incidents::COLUMNS } else { Self::COLUMNS }
    }

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        if let Some(since) = self.since {
            return incidents_after(&target, now_ms().saturating_sub(ms(since)), "problems").await;
        }
        let snapshot = target.snapshot().await?;
        let all = diagnosis::diagnose(&snapshot);
        Ok(Listing::new(json!({ "problems": diagnosis::to_json(&all) }), all.iter().map(problems::rows::row)))
    }
}

#[derive(Debug, Default, Args)]
pub struct Incidents {}

impl Source for Incidents {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = incidents::COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        incidents_after(&target, 0, "incidents").await
    }
}

async fn incidents_after(target: &Target, from_ms: u64, field: &str) -> Result<Listing, Failure> {
    let Partial { mut found, missing } = incidents::read(target).await?;
    found.retain(|incident| incident.until_ms().is_none_or(|until_ms| until_ms >= from_ms));
    let json = Value::from_iter(found.iter().map(diagnosis::incidents::Incident::to_json));
    Ok(Listing::new(json!({ field: json }), found.iter().map(incidents::row)).without(missing))
}

#[derive(Debug, Args)]
pub struct Errors {
    #[command(flatten)]
    filter: JobFilter,
}

impl Source for Errors {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns = errors::COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let query = self.filter.request().conditions()?.in_states(errors::STATES);
        let request = ListRequest { query: query.to_string(), summary: true, ..ListRequest::default() };
        let reply = filter::search(&target.client_of_caller()?, request, &target.caller).await?;
        let summary = reply.summary.unwrap_or_default();
        self.filter.warn_of_mistakes(summary.jobs, &Context::of_target(&target, false)).await;
        if let others @ 1.. = summary.jobs_beyond(usize::MAX) {
            target.caller.tell(&format!("{others} more jobs are in smaller groups"));
        }
        let rows = summary.groups.iter().filter_map(|group| errors::row(group, &query));
        let missing = reply
            .unavailable_groups
            .into_iter()
            .map(|group| Missing { source: GroupId(group).to_string(), why: "it does not answer".to_owned() });
        Ok(Listing::new(filter::summary_json(&summary), rows).without(missing))
    }
}

#[derive(Debug, Args)]
pub struct Throttled {}

impl Source for Throttled {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns = limit_rows::THROTTLED_COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let Partial { found, missing } = limit_rows::read(&Reader::of(&target)?).await?;
        let json = Value::from_iter(found.waits.iter().map(limit_rows::wait_json));
        Ok(Listing::new(json!({ "throttled": json }), found.waits.iter().map(limit_rows::wait_row)).without(missing))
    }
}

#[derive(Debug, Args)]
pub struct Tokens {}

impl Source for Tokens {
    const ROLES: Roles = roles::ADMINS;
    const COLUMNS: Columns = users::rows::TOKEN_COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let all = Token::of_all(&users::rows::read(&Reader::of(&target)?).await?);
        Ok(Listing::new(json!({ "tokens": all }), all.iter().map(Token::row)))
    }
}

#[derive(Debug, Args)]
pub struct Backups {}

impl Source for Backups {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = audit::rows::COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let Partial { found, missing } = audit::rows::latest(&Reader::of(&target)?, audit::rows::BACKUP_TEXT).await?;
        // A request may still fail on the caller's machine.
        let last_ms =
            target.ask().await.snapshot().statuses().map(|status| status.last_backup_ms).max().filter(|ms| *ms > 0);
        let footer = Some(format!("last complete backup: {}", last_ms.map_or_else(|| "none".to_owned(), date_time)));
        let listing = Listing::new(
            json!({ "backups": found, "last_complete_ms": last_ms }),
            found.iter().map(audit::rows::Entry::row),
        );
        Ok(Listing { footer, missing, ..listing })
    }
}

#[derive(Clone, Debug, Args)]
pub struct Entries {
    /// Name of the node [default: the leader]
    node: Option<String>,
    /// Only entries before this index, for the next page
    #[arg(long, value_name = "INDEX")]
    before: Option<u64>,
    #[command(flatten)]
    group: InGroup,
}

impl Source for Entries {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = entries::COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let target = self.group.select(target).await?;
        let reader = Reader::of(&target)?;
        let node = match &self.node {
            Some(node) => node,
            None => &reader.snapshot().await?.server(self.group.id())?.name,
        };
        let newest = self.before.map_or(u64::MAX, |before| before.saturating_sub(1));
        let log = entries::read(&reader, node, target.group, newest, entries::PAGE_MAX).await?;
        let json = Value::from_iter(log.rows.iter().map(entries::to_json));
        Ok(Listing::new(json!({ "entries": json }), log.rows.iter().map(entries::row)))
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Entries { group: self.group.default_to(group)?, ..self.clone() })
    }
}

#[derive(Debug, Args)]
pub struct Locks {
    #[command(flatten)]
    group: InGroup,
}

impl Source for Locks {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = keys::rows::LOCK_COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let found = locks_and_leases(self.group.select(target).await?).await?;
        let json = Value::from_iter(found.locks.iter().map(keys::rows::lock_json));
        let missing = beyond_limit("locks", found.more_locks > 0 || found.locks_unknown);
        Ok(Listing::new(json!({ "locks": json }), found.locks.iter().map(keys::rows::lock_row)).without(missing))
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Locks { group: self.group.default_to(group)? })
    }
}

#[derive(Debug, Args)]
pub struct Leases {
    #[command(flatten)]
    group: InGroup,
}

impl Source for Leases {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = keys::rows::LEASE_COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let found = locks_and_leases(self.group.select(target).await?).await?;
        let json = Value::from_iter(found.leases.iter().map(keys::rows::lease_json));
        let missing = beyond_limit("leases", found.more_leases > 0);
        Ok(Listing::new(json!({ "leases": json }), found.leases.iter().map(keys::rows::lease_row)).without(missing))
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Leases { group: self.group.default_to(group)? })
    }
}

#[derive(Debug, Args)]
pub struct Watches {
    #[command(flatten)]
    group: InGroup,
}

impl Source for Watches {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = keys::rows::WATCH_COLUMNS;

    async fn read(&self, target: Target) -> Result<Listing, Failure> {
        let target = self.group.select(target).await?;
        let reader = Reader::of(&target)?;
        let snapshot = target.snapshot().await?;
        let is_replica = |node: &&Node| snapshot.is_in(snapshot.group, node.id) != Some(false);
        let nodes = Vec::from_iter(snapshot.nodes.iter().filter(is_replica));
        let calls = nodes.iter().map(|node| {
            reader.admin((&node.api, target.group), SummarizeKeysRequest {}, |mut admin, request| async move {
                admin.summarize_keys(request).await
            })
        });
        let replies = join_all(calls).await;
        let mut summaries = Vec::new();
        let mut missing = Vec::new();
        for (node, reply) in nodes.iter().zip(&replies) {
            match reply {
                Ok(summary) => summaries.push((&*node.name, summary)),
                Err(why) => missing.push(Missing { source: node.name.clone(), why: why.clone() }),
            }
        }
        missing.extend(beyond_limit("watches", summaries.iter().any(|(_, summary)| summary.more_watchers > 0)));
        let all = Watched::of_all(summaries);
        Ok(Listing::new(json!({ "watches": all }), all.iter().map(Watched::row)).without(missing))
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Watches { group: self.group.default_to(group)? })
    }
}

async fn locks_and_leases(target: Target) -> Result<KeysSummary, Failure> {
    let request = FindKeysRequest { without_keys: true, ..FindKeysRequest::default() };
    keys::rows::find(&Reader::of(&target)?, target.group, request).await
}

fn beyond_limit(things: &str, has_more: bool) -> Option<Missing> {
    has_more
        .then(|| Missing { source: format!("further {things}"), why: "a node lists only the first ones".to_owned() })
}
