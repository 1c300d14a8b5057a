//! `share`: limits what a user may hold, lists what each holds, and frees it.

use clap::{ArgGroup, Args};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::wire::{FreeShareRequest, Share, ShareUsage};
use raftdeck_text::{count, nearest::unknown_name};
use raftdeck_types::size;
use serde_json::{Value, json};

use super::access::AccessList;
use crate::{
    command::{
        ActionKind, Change, Condition, Context, Difference, Execute, Impact, Merge, Outcome, Preview, Roles, Statuses,
        roles,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
    list::{
        Reader, Table,
        row::{Row, Values, describe_values},
    },
};

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub struct Set {
    /// Name of the user or the certificate
    user: String,
    /// Limit its memory in each group, such as 50MB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = bytes, group = "limits")]
    memory: Option<u64>,
    /// Limit its unfinished jobs in each group [default: no limit]
    #[arg(long, value_name = "N", group = "limits")]
    jobs: Option<u64>,
    #[command(flatten)]
    merge: Merge,
}

impl Set {
    /// Returns the share that the user has afterwards.
    fn applied_to(&self, old: &Share) -> Share {
        let kept = if self.merge.is_set { old } else { &Share::default() };
        Share {
            user: self.user.clone(),
            memory_bytes: self.memory.or(kept.memory_bytes),
            jobs: self.jobs.or(kept.jobs),
        }
    }
}

/// Reads what a user holds in each group.
async fn usage(context: &Context, user: &str) -> Result<Vec<ShareUsage>, Failure> {
    let mut all = context.target()?.client_of_caller()?.shares(CALL_TIMEOUT).await?;
    all.retain(|usage| usage.share.as_ref().is_some_and(|share| share.user == user));
    Ok(all)
}

/// Returns a warning if the cluster does not know the name. A certificate that nobody has presented yet may still have it.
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

/// What was read of a user, and the warning if its name is unknown.
#[derive(Debug)]
pub struct UserFacts<T> {
    read: Option<T>,
    unknown: Option<String>,
}

async fn current(context: &Context, user: &str) -> Result<Share, Failure> {
    let mut shares = usage(context, user).await?.into_iter().filter_map(|usage| usage.share);
    Ok(shares.find(|share| share.memory_bytes.is_some() || share.jobs.is_some()).unwrap_or_default())
}

fn values(share: &Share) -> Values<2> {
    [("memory", share.memory_bytes.map(size::format)), ("jobs", share.jobs.map(|jobs| jobs.to_string()))]
}

fn preview(question: String, old: &Share, new: &Share) -> Preview {
    let [now, after] = [old, new].map(|share| describe_values(values(share), "no share"));
    let changes = if *old == Share::default() { Vec::new() } else { Difference::between(values(old), values(new)) };
    Preview { changes, note: "What the user holds stays.".into(), ..Preview::new(question, now, after) }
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
    type Plan = (Share, Option<Share>);

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let old = current(context, &self.user);
        let read = if self.merge.is_set { Some(old.await?) } else { context.for_warning(old).await? };
        Ok(UserFacts { read, unknown: unknown_user(context, &self.user).await })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let new = self.applied_to(&facts.read.clone().unwrap_or_default());
        let question = format!("Set the share of user {}?", self.user);
        let mut preview = facts.read.as_ref().map(|old| preview(question, old, &new)).unwrap_or_default();
        preview.warnings = Merge::lifted_limits(&preview.changes);
        preview.warnings.extend(facts.unknown.clone());
        Ok(((new, facts.read.clone()), preview))
    }

    async fn apply(&self, (new, shown): Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let condition = Condition::if_confirmed(shown, context);
        condition.check(&format!("the share of user {}", self.user), current(context, &self.user)).await?;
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

    type Facts = UserFacts<Share>;
    type Plan = Share;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let read = context.for_preview(current(context, &self.user)).await?;
        Ok(UserFacts { read, unknown: unknown_user(context, &self.user).await })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let new = Share { user: self.user.clone(), ..Share::default() };
        let question = format!("Remove the share of user {}?", self.user);
        let mut preview = facts.read.as_ref().map(|old| preview(question, old, &new)).unwrap_or_default();
        preview.hints.extend(facts.unknown.clone());
        Ok((new, preview))
    }

    async fn apply(&self, new: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        set(context, new).await
    }
}

async fn set(context: &Context, share: Share) -> Result<Outcome, Failure> {
    context.target()?.client_of_caller()?.set_share(share.clone(), CALL_TIMEOUT).await?;
    let Share { user, memory_bytes, jobs } = share;
    let mut limits = Vec::new();
    limits.extend(memory_bytes.map(|bytes| format!("{} of memory", size::format(bytes))));
    limits.extend(jobs.map(|jobs| count(jobs as usize, "unfinished job")));
    let text = if limits.is_empty() {
        format!("user {user} has no share")
    } else {
        format!("user {user} may hold {}", limits.join(" and "))
    };
    Ok(Outcome::new(&json!({ "user": user, "memory_bytes_max": memory_bytes, "jobs_max": jobs }), text))
}

#[derive(Clone, Debug, Args)]
pub struct Free {
    /// Name of the user or the certificate
    user: String,
    /// Also terminate all unfinished jobs that it has submitted
    #[arg(long)]
    jobs: bool,
}

impl Change for Free {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = UserFacts<Vec<ShareUsage>>;
    type Plan = FreeShareRequest;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let read = context.for_preview(usage(context, &self.user)).await?;
        Ok(UserFacts { read, unknown: unknown_user(context, &self.user).await })
    }

    fn plan(&self, _: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let request = FreeShareRequest { user: self.user.clone(), jobs: self.jobs, ..Default::default() };
        let hints = Vec::from_iter(facts.unknown.clone());
        let Some(usage) = &facts.read else { return Ok((request, Preview { hints, ..Preview::default() })) };
        let memory = size::format(usage.iter().map(|group| group.memory_bytes).sum());
        let jobs = count(usage.iter().map(|group| group.jobs as usize).sum(), "unfinished job");
        let fate = if self.jobs { "are terminated, and so are their dependents" } else { "stay" };
        let after = format!("its idempotency keys and unique periods are forgotten; its unfinished jobs {fate}");
        let preview = Preview {
            note: "A repeated submit then makes a second job.".into(),
            hints,
            ..Preview::new(format!("Free what user {} holds?", self.user), format!("{memory} of memory, {jobs}"), after)
        };
        Ok((request, preview))
    }

    async fn apply(&self, request: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let freed = context.target()?.client_of_caller()?.free_share(request, CALL_TIMEOUT).await?;
        let keys = count(freed.keys as usize, "idempotency key");
        let jobs = count(freed.jobs as usize, "job");
        let text = format!("forgot {keys} and terminated {jobs} of user {}", self.user);
        Ok(Outcome::new(&json!({ "user": self.user, "keys": freed.keys, "jobs": freed.jobs }), text))
    }
}

#[derive(Debug, Args)]
pub struct List {}

const TABLE: Table<5> = Table {
    columns: [("USER", "user"), ("GROUP", "group"), ("MEMORY", "memory"), ("JOBS", "jobs"), ("HOLDS", "holds")],
    short: None,
    optional: &[],
};

impl Execute for List {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let mut users = context.target()?.client_of_caller()?.shares(CALL_TIMEOUT).await?;
        users.sort_by_key(|usage| std::cmp::Reverse(usage.memory_bytes));
        context.out.print(&json!({ "shares": Value::from_iter(users.iter().map(to_json)) }), || {
            if users.is_empty() {
                return "no user has a share or holds anything".into();
            }
            TABLE.text(context.out.columns, &Vec::from_iter(users.iter().map(to_row)))
        })?;
        Ok(Outcome::PRINTED)
    }
}

fn to_json(usage: &ShareUsage) -> Value {
    let share = usage.share.clone().unwrap_or_default();
    let holdings = usage.holdings.iter();
    let holdings =
        holdings.map(|held| json!({ "kind": held.kind, "count": held.count, "memory_bytes": held.memory_bytes }));
    json!({
        "user": share.user,
        "group": usage.group,
        "memory_bytes": usage.memory_bytes,
        "memory_bytes_max": share.memory_bytes,
        "jobs": usage.jobs,
        "jobs_max": share.jobs,
        "holdings": Value::from_iter(holdings),
    })
}

fn to_row(usage: &ShareUsage) -> Row {
    let share = usage.share.clone().unwrap_or_default();
    let of = |used: u64, limit: Option<u64>, show: fn(u64) -> String| match limit {
        Some(limit) => format!("{} of {}", show(used), show(limit)),
        None => show(used),
    };
    let holds = Vec::from_iter(usage.holdings.iter().map(|held| format!("{}: {}", held.kind, held.count)));
    Row::new(&share.user)
        .name("user", &share.user)
        .field("group", usage.group)
        .field("memory", of(usage.memory_bytes, share.memory_bytes, size::format))
        .field("jobs", of(usage.jobs, share.jobs, |jobs| jobs.to_string()))
        .field("holds", holds.join(", "))
}
