//! `share`: sets per-user quotas, lists each user's usage, and frees what a user holds.
//!
//! A share is a user's quota: the maximum memory and number of unfinished jobs that the user may hold in each Raft
//! group.

use clap::{ArgGroup, Args};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::wire::{FreeShareRequest, Share, ShareHolding, ShareUsage};
use raftdeck_text::{count, nearest::unknown_name};
use raftdeck_types::size;
use serde::Serialize;

use super::access::AccessList;
use crate::{
    command::{
        ActionKind, Change, Condition, Context, Difference, Impact, Merge, Outcome, Preview, Roles, Statuses, roles,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
    list::{
        Columns, Partial, Reader, Resource, Row, column,
        row::{Values, describe_values},
        table,
    },
};

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub struct Set {
    /// Name of the user or the certificate
    user: String,
    /// Limit the user's memory in each group, such as 50MB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = bytes, group = "limits")]
    memory: Option<u64>,
    /// Limit the user's unfinished jobs in each group [default: no limit]
    #[arg(long, value_name = "N", group = "limits")]
    jobs: Option<u64>,
    #[command(flatten)]
    merge: Merge,
}

impl Set {
    /// Returns the user's share as it will be after this command.
    fn applied_to(&self, old: &Share) -> Share {
        let kept = if self.merge.is_set { old } else { &Share::default() };
        Share {
            user: self.user.clone(),
            memory_bytes: self.memory.or(kept.memory_bytes),
            jobs: self.jobs.or(kept.jobs),
        }
    }
}

/// Reads a user's usage in each group.
async fn read_usage(context: &Context, user: &str) -> Result<Vec<ShareUsage>, Failure> {
    let mut all = context.target()?.interactive_client()?.shares(CALL_TIMEOUT).await?;
    all.retain(|usage| usage.share.as_ref().is_some_and(|share| share.user == user));
    Ok(all)
}

/// Returns a warning if the cluster does not know the name. This is not an error, since the name may belong to a
/// certificate that the cluster has not seen yet.
async fn unknown_user(context: &Context, name: &str) -> Option<String> {
    let names = async {
        let reader = Reader::of(&context.target()?)?;
        let mut names = Vec::from_iter(AccessList::read(&reader).await?.names().map(str::to_owned));
        let shares = reader.client.shares(CALL_TIMEOUT).await?;
        names.extend(shares.into_iter().filter_map(|usage| Some(usage.share?.user)));
        Ok::<_, Failure>(names)
    };
    unknown_name("user", name, context.for_hint(names).await?)
}

/// The data that we read about a user, and a warning if the name is unknown.
#[derive(Debug)]
pub struct UserFacts<T> {
    read: T,
    unknown_name_warning: Option<String>,
}

/// Reads a user's share. Returns an empty share if the user has no limits in any group.
async fn read_share(context: &Context, user: &str) -> Result<Share, Failure> {
    let mut shares = read_usage(context, user).await?.into_iter().filter_map(|usage| usage.share);
    Ok(shares.find(|share| share.memory_bytes.is_some() || share.jobs.is_some()).unwrap_or_default())
}

fn values(share: &Share) -> Values<2> {
    [("memory", share.memory_bytes.map(size::format)), ("jobs", share.jobs.map(|jobs| jobs.to_string()))]
}

fn preview(prompt: String, old: &Share, new: &Share) -> Preview {
    let [now, after] = [old, new].map(|share| describe_values(values(share), "no share"));
    let changes = if *old == Share::default() { Vec::new() } else { Difference::between(values(old), values(new)) };
    Preview { changes, note: "What the user holds stays.".into(), ..Preview::new(prompt, now, after) }
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    size::parse(text).ok_or("expected a size with its unit, such as 500kB, 50MB or 1GiB")
}

impl Change for Set {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = UserFacts<Share>;
    /// The new share, and the old one that the preview shows.
    type Plan = (Share, Share);

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let read = read_share(context, &self.user).await?;
        Ok(UserFacts { read, unknown_name_warning: unknown_user(context, &self.user).await })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let new = self.applied_to(&facts.read);
        let mut preview = preview(format!("Set the share of user {}?", self.user), &facts.read, &new);
        preview.warn_of_unnamed(Merge::removed_limits(&preview.changes));
        preview.warnings.extend(facts.unknown_name_warning.clone());
        Ok(((new, facts.read.clone()), preview))
    }

    async fn apply(&self, (new, shown): Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let condition = Condition::if_confirmed(Some(shown), context);
        condition.check(&format!("the share of user {}", self.user), read_share(context, &self.user)).await?;
        set(context, new).await
    }
}

#[derive(Clone, Debug, Args)]
pub struct Remove {
    /// Name of the user or the certificate
    user: String,
}

impl Change for Remove {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = UserFacts<Option<Share>>;
    type Plan = Share;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let read = context.for_preview(read_share(context, &self.user)).await?;
        Ok(UserFacts { read, unknown_name_warning: unknown_user(context, &self.user).await })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let new = Share { user: self.user.clone(), ..Share::default() };
        let prompt = format!("Remove the share of user {}?", self.user);
        let mut preview = facts.read.as_ref().map(|old| preview(prompt, old, &new)).unwrap_or_default();
        preview.hints.extend(facts.unknown_name_warning.clone());
        Ok((new, preview))
    }

    async fn apply(&self, new: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        set(context, new).await
    }
}

#[derive(Serialize)]
struct Stored {
    user: String,
    memory_bytes_max: Option<u64>,
    jobs_max: Option<u64>,
}

/// Stores a share and reports it. A share without any limits removes the user's quota.
async fn set(context: &Context, share: Share) -> Result<Outcome, Failure> {
    context.target()?.interactive_client()?.set_share(share.clone(), CALL_TIMEOUT).await?;
    let Share { user, memory_bytes, jobs } = share;
    let mut limits = Vec::new();
    limits.extend(memory_bytes.map(|bytes| format!("{} of memory", size::format(bytes))));
    limits.extend(jobs.map(|jobs| count(jobs as usize, "unfinished job")));
    let text = if limits.is_empty() {
        format!("user {user} has no share")
    } else {
        format!("user {user} may hold {}", limits.join(" and "))
    };
    Ok(Outcome::new(&Stored { user, memory_bytes_max: memory_bytes, jobs_max: jobs }, text))
}

#[derive(Clone, Debug, Args)]
pub struct Free {
    /// Name of the user or the certificate
    user: String,
    /// Also terminate all unfinished jobs that the user has submitted
    #[arg(long)]
    jobs: bool,
}

impl Change for Free {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = UserFacts<Option<Vec<ShareUsage>>>;
    type Plan = FreeShareRequest;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let read = context.for_preview(read_usage(context, &self.user)).await?;
        Ok(UserFacts { read, unknown_name_warning: unknown_user(context, &self.user).await })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let request = FreeShareRequest { user: self.user.clone(), jobs: self.jobs, ..Default::default() };
        let hints = Vec::from_iter(facts.unknown_name_warning.clone());
        let Some(usage) = &facts.read else { return Ok((request, Preview { hints, ..Preview::default() })) };
        let memory = size::format(usage.iter().map(|group| group.memory_bytes).sum());
        let jobs = count(usage.iter().map(|group| group.jobs as usize).sum(), "unfinished job");
        let job_effect = if self.jobs { "are terminated, and so are their dependents" } else { "stay" };
        let after =
            format!("its idempotency keys and --unique-for keys are forgotten; its unfinished jobs {job_effect}");
        let preview = Preview {
            note: "A repeated submit then makes a second job.".into(),
            hints,
            ..Preview::new(format!("Free what user {} holds?", self.user), format!("{memory} of memory, {jobs}"), after)
        };
        Ok((request, preview))
    }

    async fn apply(&self, request: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let freed = context.target()?.interactive_client()?.free_share(request, CALL_TIMEOUT).await?;
        let keys = count(freed.keys as usize, "idempotency key");
        let jobs = count(freed.jobs as usize, "job");
        let text = format!("forgot {keys} and terminated {jobs} of user {}", self.user);
        Ok(Outcome::new(&Freed { user: &self.user, keys: freed.keys, jobs: freed.jobs }, text))
    }
}

#[derive(Serialize)]
struct Freed<'a> {
    user: &'a str,
    keys: u64,
    jobs: u64,
}

#[derive(Debug, Args)]
pub struct List {}

impl Resource for List {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns =
        &[column("user", 0), column("group", 0), column("memory", 0), column("jobs", 0), column("holds", 0)];
    const JSON_FIELD: Option<&str> = Some("shares");
    type Report = Vec<Usage>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Usage>>, Failure> {
        let mut users = reader.client.shares(reader.timeout).await?;
        users.sort_by_key(|usage| std::cmp::Reverse(usage.memory_bytes));
        Ok(Partial::complete(users.into_iter().map(Usage::of).collect()))
    }

    fn rows(shares: &Self::Report) -> Vec<Row> {
        shares.iter().map(Usage::row).collect()
    }

    fn text(shares: &Self::Report, width: Option<usize>) -> String {
        if shares.is_empty() {
            return "no user has a share or holds anything".into();
        }
        table(Self::COLUMNS, width, &Self::rows(shares))
    }
}

/// A user's usage and limits in one group.
#[derive(Debug, Serialize)]
pub struct Usage {
    user: String,
    group: u64,
    memory_bytes: u64,
    memory_bytes_max: Option<u64>,
    jobs: u64,
    jobs_max: Option<u64>,
    holdings: Vec<Holding>,
}

/// The number and memory use of one kind of object that a user holds.
#[derive(Debug, Serialize)]
struct Holding {
    kind: String,
    count: u64,
    memory_bytes: u64,
}

impl Usage {
    fn of(ShareUsage { share, group, memory_bytes, jobs, holdings }: ShareUsage) -> Usage {
        let Share { user, memory_bytes: memory_bytes_max, jobs: jobs_max } = share.unwrap_or_default();
        let holding = |ShareHolding { kind, count, memory_bytes }| Holding { kind, count, memory_bytes };
        let holdings = holdings.into_iter().map(holding).collect();
        Usage { user, group, memory_bytes, memory_bytes_max, jobs, jobs_max, holdings }
    }

    fn row(&self) -> Row {
        let of = |used: u64, limit: Option<u64>, show: fn(u64) -> String| match limit {
            Some(limit) => format!("{} of {}", show(used), show(limit)),
            None => show(used),
        };
        let holds = Vec::from_iter(self.holdings.iter().map(|held| format!("{}: {}", held.kind, held.count)));
        Row::new(&self.user)
            .name("user", &self.user)
            .field("group", self.group)
            .field("memory", of(self.memory_bytes, self.memory_bytes_max, size::format))
            .field("jobs", of(self.jobs, self.jobs_max, |jobs| jobs.to_string()))
            .field("holds", holds.join(", "))
    }
}
