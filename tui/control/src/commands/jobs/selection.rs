//! The jobs that a command is for: some by id, or all that match a filter. A node works the latter off as one bulk action.

use std::{collections::BTreeMap, time::Instant};

use clap::Args;
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError},
    query::Query,
    wire::{BulkReply, BulkRequest, ListRequest},
};
use serde_json::json;

use super::filter::{self, JobFilter};
use crate::{
    caller::Caller,
    cluster::CALL_WITHIN,
    commands::{
        cluster::Cluster,
        execute::{Bound, Confirmation, Context, Outcome, Preview},
    },
    failure::Failure,
    progress::Progress,
    text::{count, count_jobs, ms, span_ms},
};

const FILTERS: [&str; 9] =
    ["query", "states", "queue", "handler", "batch", "error", "payload", "older_than", "newer_than"];

/// Some jobs by id, or all that match.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct Selection {
    /// Ids of the jobs
    #[arg(value_name = "ID", required_unless_present_any = FILTERS, conflicts_with_all = FILTERS)]
    pub ids: Vec<u64>,
    #[command(flatten)]
    pub filter: JobFilter,
    /// Count the matching jobs by error, without changing them
    #[arg(long, conflicts_with = "ids")]
    pub dry_run: bool,
    /// Affect only the jobs counted by a dry run with the same filter; take the value from its --json output
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["ids", "dry_run"])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub as_of: Option<String>,
    /// The number of jobs that the question has shown.
    #[arg(skip)]
    counted: Option<u64>,
}

impl Selection {
    pub(super) fn is_by_id(&self) -> bool {
        !self.ids.is_empty()
    }

    /// The query for an action. Refuses a filter for jobs to which the action does not apply.
    fn query(&self, action: BulkAction) -> Result<Query, Failure> {
        let mut query = self.filter.request().conditions().map_err(|error| Failure::Usage(error.to_string()))?;
        if query.is_empty() && self.filter.error.is_some() {
            return Err(Failure::Usage("--error is empty, which would select all jobs; expected a text".into()));
        }
        // Options such as `--older-than 0s` exclude no job.
        if query.is_empty() {
            query = "queue:*".parse().expect("it is a query");
        }
        action.selection(query).map_err(|error| Failure::Usage(error.to_string()))
    }

    pub(super) fn confirmation(&self) -> Confirmation {
        if self.dry_run {
            Confirmation::None
        } else if self.is_by_id() {
            Confirmation::Live
        } else {
            Confirmation::Bound
        }
    }

    /// The question, before any count.
    pub(super) fn preview(&self, action: BulkAction, cluster: &Cluster) -> Result<Preview, Failure> {
        if self.is_by_id() {
            let when = if action == BulkAction::Retry { " now" } else { "" };
            let question = format!("{} {}{when}?", verb(action), name(&self.ids));
            return Ok(Preview { question, now: states(cluster, &self.ids), ..Preview::default() });
        }
        let question = format!("{} the jobs that match {}?", verb(action), self.query(action)?);
        Ok(Preview { question, now: "they are being counted".into(), ..Preview::default() })
    }

    /// Counts the jobs for the question. `command` makes the command for exactly these.
    pub(super) async fn bind<C>(
        &self,
        action: BulkAction,
        context: &Context,
        uncounted: Preview,
        command: impl FnOnce(Selection) -> C,
    ) -> Result<Bound<C>, Failure> {
        let target = context.target()?;
        let query = self.query(action)?;
        let request =
            ListRequest { query: query.to_string(), summary: true, skip_unavailable: true, ..Default::default() };
        let reply = filter::search(&target.client_of_caller()?, request, &target.caller).await?;
        let left_out = filter::describe_unavailable(&reply).map(|groups| format!("; {groups}")).unwrap_or_default();
        let summary = reply.summary.unwrap_or_default();
        let now = match summary.groups.first() {
            None => "no job matches".to_owned(),
            Some(most) => match summary.jobs_beyond(1) {
                0 => format!("{} {}", most.jobs, filter::describe_group(most)),
                others => format!("{} {}, and {others} more", most.jobs, filter::describe_group(most)),
            },
        };
        let question = format!("{} {} with {query}?", verb(action), count_jobs(summary.jobs));
        let binding = if self.as_of.is_none() { vec!["--as-of".to_owned(), summary.as_of.clone()] } else { Vec::new() };
        let bound = Selection {
            as_of: self.as_of.clone().or(Some(summary.as_of)),
            counted: Some(summary.jobs),
            ..self.clone()
        };
        Ok(Bound { preview: Preview { question, now: now + &left_out, binding, ..uncounted }, command: command(bound) })
    }

    /// Counts the jobs that the action would take.
    pub(super) async fn count(&self, action: BulkAction, client: &Client, caller: &Caller) -> Result<Outcome, Failure> {
        filter::summarize(client, ListRequest { query: self.query(action)?.to_string(), ..Default::default() }, caller)
            .await
    }

    pub(super) fn request(&self, action: BulkAction) -> Result<BulkRequest, Failure> {
        Ok(BulkRequest { as_of: self.as_of.clone().unwrap_or_default(), ..action.on(&self.query(action)?) })
    }

    /// Sends the request, and shows how far the node is. Returns the reply, and a sentence with its counts.
    pub(super) async fn send(
        &self,
        action: BulkAction,
        request: BulkRequest,
        client: &Client,
        caller: &Caller,
    ) -> Result<(BulkReply, String), ClientError> {
        let started = Instant::now();
        let progress = Progress::new(caller);
        let show =
            |so_far: &BulkReply| progress.count(&format!("jobs {}", action.participle()), so_far.done, self.counted);
        let reply = client.bulk(request, CALL_WITHIN, show).await?;
        let mut text =
            format!("{} {} in {}", action.participle(), count_jobs(reply.done), span_ms(ms(started.elapsed())));
        if let changed @ 1.. = reply.skipped.saturating_sub(reply.refused) {
            text += &match self.as_of {
                Some(_) => format!("; left {changed} that came or changed after the count"),
                None => format!("; {changed} had changed meanwhile"),
            };
        }
        Ok((reply, text))
    }

    /// Runs an action that has no options of its own on all jobs that match.
    pub(super) async fn run(&self, action: BulkAction, client: &Client, caller: &Caller) -> Result<Outcome, Failure> {
        if self.dry_run {
            return self.count(action, client, caller).await;
        }
        let (reply, text) = self.send(action, self.request(action)?, client, caller).await?;
        Ok(Outcome::new(&json!({ action.participle(): reply.done, "skipped": reply.skipped }), text))
    }
}

/// The first word of a question.
fn verb(action: BulkAction) -> String {
    let word = if action == BulkAction::Purge { "delete".to_owned() } else { action.to_string() };
    word[..1].to_uppercase() + &word[1..]
}

/// Does something to each of these jobs, one after the other.
pub(super) async fn each(ids: &[u64], act: impl AsyncFn(u64) -> Result<Outcome, String>) -> Outcome {
    let mut outcomes = Vec::new();
    for id in ids {
        outcomes.push(act(*id).await);
    }
    Outcome::of_each(outcomes)
}

/// Names one job by its id, and counts several.
pub(super) fn name(ids: &[u64]) -> String {
    match ids {
        [one] => format!("job {one}"),
        many => count(many.len(), "job"),
    }
}

/// Counts jobs by state, as far as the console lists them.
fn states(cluster: &Cluster, ids: &[u64]) -> String {
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    for state in ids.iter().filter_map(|id| cluster.jobs.get(id)) {
        *states.entry(state).or_default() += 1;
    }
    let states: Vec<String> = states.iter().map(|(state, jobs)| format!("{jobs} {state}")).collect();
    if states.is_empty() { format!("{}, not listed here", name(ids)) } else { states.join(", ") }
}
