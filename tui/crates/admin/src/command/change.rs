//! The trait for commands that change something. They work in three steps: read the *facts* (whatever the command must
//! know about the cluster), make a plan from them, and apply the plan.
//!
//! Every caller runs these steps in the same order. `--dry-run` stops after planning, and the console's confirmation
//! dialog replans whenever the cluster changes. A preview and a real run thus always agree on what the command refuses.

use std::{fmt::Debug, time::Duration};

use raftdeck_cluster::snapshot::Snapshot;

use super::{
    context::Context,
    execute::{Impact, Outcome, Roles, Runs, Shown},
    preview::Preview,
};
use crate::{connect::InGroup, failure::Failure};

pub trait Change: clap::Args + Clone + Debug + Send + Sync + 'static {
    /// The roles to which the console offers this command. The nodes still authorise each request themselves.
    const ROLES: Roles;

    const IMPACT: Impact;

    const STATUSES: Statuses;

    const RUNS: Runs = Runs::InProcess;

    const SHOWN: Shown = Shown::Message;

    /// The input for planning, besides the node statuses. If it is `()`, the console asks for confirmation immediately.
    ///
    /// Facts must not hold connections, because the console calls `read` and `apply` on different runtimes.
    type Facts: Send + Sync + 'static;

    type Plan;

    /// Reads the facts, without changing anything.
    ///
    /// Read optional facts through [`Context::for_warning`], [`Context::for_preview`] or [`Context::for_hint`], so that
    /// failing to get them doesn't stop a script.
    fn read(&self, context: &Context) -> impl Future<Output = Result<Self::Facts, Failure>>;

    /// Plans and describes the change, or refuses it. Must be pure and cheap, since the console calls it every frame.
    fn plan(&self, cluster: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure>;

    /// Carries out the plan and waits for it to complete. Dropping the future cancels it.
    ///
    /// The command may share a process with the console, so it must only access the terminal and signals through its
    /// [`Caller`](crate::caller::Caller). The console gives it a dedicated thread, which it may block.
    fn apply(&self, plan: Self::Plan, context: &Context) -> impl Future<Output = Result<Outcome, Failure>>;

    fn risk(&self) -> Risk {
        Risk::Ordinary
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable::default()
    }

    /// Returns the text that events and recordings should show instead of the arguments, if those may contain secrets.
    fn subject(&self) -> Option<&str> {
        None
    }

    /// Rejects arguments that only work in a shell.
    fn check_in_console(&self, _: &Snapshot) -> Result<(), Failure> {
        Ok(())
    }
}

/// The arguments that a caller can still modify after the command has been parsed or built.
#[derive(Debug, Default)]
pub struct Adjustable<'a> {
    /// The arguments that name nodes, where the word `leader` is resolved to the current leader.
    pub nodes: Vec<&'a mut String>,
    /// The `--group` option. If it isn't set, the console fills in the group that it is showing.
    pub group: Option<&'a mut InGroup>,
    /// The `--for` option, which the arrow keys adjust in the confirmation dialog. The facts must not depend on it.
    pub duration: Option<&'a mut Option<Duration>>,
    /// The `--force` option, if it accepts the loss of the quorum. The facts must not depend on it.
    pub force: Option<&'a mut bool>,
}

/// How risky a command is with its given arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// The command only lists something, so read-only mode allows it.
    ReadOnly,
    /// The command destroys nothing, so the console only asks for confirmation if the plan has warnings.
    Harmless,
    /// The console asks for a confirmation.
    Ordinary,
}

/// Whether planning needs the status of every node. Fetching the statuses is slow if a node hangs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Statuses {
    /// The plan ignores its [`Snapshot`].
    Unused,
    /// The plan uses the statuses, but also works if no node responds, as when starting a node.
    Optional,
    Required,
}

impl Statuses {
    /// Fetches the node statuses, if planning needs them.
    pub(crate) async fn gather(self, context: &Context) -> Result<Snapshot, Failure> {
        match self {
            Statuses::Unused => Ok(Snapshot::default()),
            Statuses::Optional => Ok(context.target()?.query_nodes().await.snapshot()),
            Statuses::Required => context.target()?.snapshot().await,
        }
    }
}
