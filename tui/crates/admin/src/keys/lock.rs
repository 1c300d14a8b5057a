//! `raftdeck lock` and `elect`: run a command while holding a lock, or while being the elected leader.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::client::KeyRange;
use raftdeck_text::duration;

use super::held::{self, LockSpec};
use crate::{
    command::{ActionKind, Change, Context, Impact, Outcome, Preview, Risk, Roles, Runs, Statuses, roles},
    connect::InGroup,
    failure::Failure,
};

#[derive(Clone, Debug, Args)]
pub struct Lock {
    /// Name of the lock
    name: String,
    /// Maximum number of commands that hold the lock at the same time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// If this machine fails, release the lock after this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    ttl: Duration,
    #[command(flatten)]
    group: InGroup,
    /// Command to run; it gets a fencing token in FENCE_TOKEN, which increases with each holder
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl Change for Lock {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InShellOnly("it runs a program, which needs the terminal");
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<usize>;
    type Plan = ();

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(count_contenders(context, self.group, &self.name)).await
    }

    fn plan(&self, _: &Snapshot, contenders: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        Ok(((), preview("lock", &self.name, *contenders)))
    }

    async fn apply(&self, (): Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let Lock { name, limit, ttl, group, command } = self;
        let target = &group.select(context.target()?).await?;
        let value = own_name();
        let description = format!("lock {name}");
        let spec = LockSpec { key: name, limit: Some(*limit), value, ttl: *ttl, description };
        Outcome::after_handover(held::run(target, &spec, command).await)
    }
}

#[derive(Clone, Debug, Args)]
pub struct Elect {
    /// Name of the election
    name: String,
    /// Value to publish while elected [default: host name and process]
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// If this machine fails, another command is elected after this time
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    ttl: Duration,
    #[command(flatten)]
    group: InGroup,
    /// Command to run; it gets a fencing token in FENCE_TOKEN, which increases with each leader
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl Change for Elect {
    const ROLES: Roles = roles::USERS_OF_JOBS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InShellOnly("it runs a program, which needs the terminal");
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<usize>;
    type Plan = ();

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(count_contenders(context, self.group, &self.name)).await
    }

    fn plan(&self, _: &Snapshot, contenders: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        Ok(((), preview("election", &self.name, *contenders)))
    }

    async fn apply(&self, (): Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let Elect { name, value, ttl, group, command } = self;
        let target = &group.select(context.target()?).await?;
        let value = value.clone().unwrap_or_else(own_name);
        let description = format!("election {name}");
        let spec = LockSpec { key: name, limit: Some(1), value, ttl: *ttl, description };
        Outcome::after_handover(held::run(target, &spec, command).await)
    }
}

/// Returns `HOST:PID`, which identifies this process to other contenders.
fn own_name() -> String {
    format!("{}:{}", raftdeck_shared::system::host_name(), std::process::id())
}

/// Counts the clients that hold or wait for a lock or an election. Each of them has a key under `NAME/`.
async fn count_contenders(context: &Context, group: InGroup, name: &str) -> Result<usize, Failure> {
    let target = group.select(context.target()?).await?;
    let (keys, _) = target.keys()?.read_all(KeyRange::prefix(format!("{name}/"))).await?;
    Ok(keys.len())
}

fn preview(kind: &str, name: &str, contenders: Option<usize>) -> Preview {
    let Some(contenders) = contenders else { return Preview::default() };
    let now = format!("holders and waiters: {contenders}");
    Preview::new(format!("Wait for {kind} {name}?"), now, "the command runs when it is its turn")
}
