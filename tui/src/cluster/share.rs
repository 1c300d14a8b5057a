//! `share`: limits what a user may hold, lists what each holds, and frees it.

use clap::{ArgGroup, Args};
use raftdeck_control::{
    cluster::CALL_TIMEOUT,
    commands::{
        ActionKind, Bound, BoundPreview, Condition, Context, Difference, Execute, Impact, Merge, Outcome, Preview,
        Roles, roles,
    },
    failure::Failure,
    text::{
        Table, count,
        row::{Row, Values, describe_values},
    },
};
use raftdeck_shared::wire::{FreeShareRequest, Share, ShareUsage};
use raftdeck_types::{ordered::Order as _, size};
use serde_json::{Value, json};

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
    #[arg(skip)]
    condition: Condition<Share>,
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

/// The cluster has no list of certificates, so an unknown name may still be right.
async fn is_known(context: &Context, name: &str) -> Result<bool, Failure> {
    let users = context.target()?.client_of_caller()?.users(CALL_TIMEOUT).await?.users;
    Ok(users.iter().any(|user| user.name == name) || !usage(context, name).await?.is_empty())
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

impl Execute for Set {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let old = if self.merge.is_set { current(context, &self.user).await? } else { Share::default() };
        self.condition.check(&format!("the share of user {}", self.user), current(context, &self.user)).await?;
        set(context, self.applied_to(&old)).await
    }
}

impl BoundPreview for Set {
    fn is_guarded(&self) -> bool {
        true
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = current(context, &self.user).await?;
        let mut preview = preview(format!("Set the share of user {}?", self.user), &old, &self.applied_to(&old));
        preview.warnings = Merge::lifted_limits(&preview.changes);
        if !is_known(context, &self.user).await? {
            preview
                .warnings
                .push(format!("there is no user {}, and no certificate of that name holds anything", self.user));
        }
        Ok(Bound::to(preview, Set { condition: Condition::Unchanged(old), ..self.clone() }))
    }
}

#[derive(Debug, Args)]
pub struct Remove {
    /// Name of the user or the certificate
    user: String,
}

impl Execute for Remove {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        set(context, Share { user: self.user.clone(), ..Share::default() }).await
    }
}

impl BoundPreview for Remove {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let old = current(context, &self.user).await?;
        Ok(Bound::as_given(preview(format!("Remove the share of user {}?", self.user), &old, &Share::default())))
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

#[derive(Debug, Args)]
pub struct Free {
    /// Name of the user or the certificate
    user: String,
    /// Also terminate all unfinished jobs that it has submitted
    #[arg(long)]
    jobs: bool,
}

impl Execute for Free {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let request = FreeShareRequest { user: self.user.clone(), jobs: self.jobs, ..Default::default() };
        let freed = context.target()?.client_of_caller()?.free_share(request, CALL_TIMEOUT).await?;
        let keys = count(freed.keys as usize, "idempotency key");
        let jobs = count(freed.jobs as usize, "job");
        let text = format!("forgot {keys} and terminated {jobs} of user {}", self.user);
        Ok(Outcome::new(&json!({ "user": self.user, "keys": freed.keys, "jobs": freed.jobs }), text))
    }
}

impl BoundPreview for Free {
    fn is_guarded(&self) -> bool {
        false
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let usage = usage(context, &self.user).await?;
        let memory = size::format(usage.iter().map(|group| group.memory_bytes).sum());
        let jobs = count(usage.iter().map(|group| group.jobs as usize).sum(), "unfinished job");
        let fate = if self.jobs { "are terminated, and so are their dependents" } else { "stay" };
        let after = format!("its idempotency keys and unique periods are forgotten; its unfinished jobs {fate}");
        Ok(Bound::as_given(Preview {
            note: "A repeated submit then makes a second job.".into(),
            undo: "none".into(),
            ..Preview::new(format!("Free what user {} holds?", self.user), format!("{memory} of memory, {jobs}"), after)
        }))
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
        users.order_by_key(|usage| std::cmp::Reverse(usage.memory_bytes));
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
