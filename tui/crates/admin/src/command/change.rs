//! The trait of a command that changes something: it reads facts, makes a plan, and applies that plan.
//!
//! Every caller takes these steps in this order. `--dry-run` stops after the plan, and an open confirmation of the console
//! repeats the plan as the cluster changes. So a preview and a run cannot disagree about what the command itself refuses.

use std::{fmt::Debug, time::Duration};

use raftdeck_cluster::snapshot::Snapshot;

use super::{
    context::Context,
    execute::{Impact, Outcome, Roles, Runs, Shown},
    preview::Preview,
};
use crate::{connect::InGroup, failure::Failure};

pub trait Change: clap::Args + Clone + Debug + Send + Sync + 'static {
    /// The roles to which the console offers it. The nodes check each request themselves.
    const ROLES: Roles;

    const IMPACT: Impact;

    const STATUSES: Statuses;

    const RUNS: Runs = Runs::InProcess;

    const SHOWN: Shown = Shown::Message;

    /// What the plan needs besides the statuses of the nodes. With `()`, the console opens its confirmation at once.
    ///
    /// Facts hold no connection, because the console reads and applies on different runtimes.
    type Facts: Send + Sync + 'static;

    type Plan;

    /// Reads the facts, without changing anything.
    ///
    /// A fact without which the change can still be made is read through [`Context::for_warning`], [`Context::for_preview`] or
    /// [`Context::for_hint`], so that it cannot stop a script.
    fn read(&self, context: &Context) -> impl Future<Output = Result<Self::Facts, Failure>>;

    /// Decides what to do and describes it, or refuses. It must be pure and cheap, because the console calls it for each frame.
    fn plan(&self, cluster: &Snapshot, facts: &Self::Facts) -> Result<(Self::Plan, Preview), Failure>;

    /// Carries out the plan and waits until that is done. Dropping the future stops it.
    ///
    /// It may share the process with the console, so it reaches the terminal and the signals only through its
    /// [`Caller`](crate::caller::Caller). It has a thread of its own there, which it may block.
    fn apply(&self, plan: Self::Plan, context: &Context) -> impl Future<Output = Result<Outcome, Failure>>;

    fn risk(&self) -> Risk {
        Risk::Ordinary
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable::default()
    }

    /// Returns what events and recordings name instead of its arguments, if those may contain secrets.
    fn subject(&self) -> Option<&str> {
        None
    }

    /// Refuses arguments that work only in a shell.
    fn check_in_console(&self, _: &Snapshot) -> Result<(), Failure> {
        Ok(())
    }
}

/// The arguments that a caller may still set after a change was parsed or built.
#[derive(Debug, Default)]
pub struct Adjustable<'a> {
    /// The arguments in which the word `leader` stands for a node.
    pub nodes: Vec<&'a mut String>,
    /// Unless it names a group, the console puts in the one that it shows.
    pub group: Option<&'a mut InGroup>,
    /// `--for`, which the arrow keys change in an open confirmation. The facts must not depend on it.
    pub duration: Option<&'a mut Duration>,
    /// A `--force` that accepts the loss of the quorum. The facts must not depend on it.
    pub force: Option<&'a mut bool>,
}

/// What is at stake with the given arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// The command only lists something, so read-only mode allows it.
    ReadOnly,
    /// It takes nothing away, so the console runs it at once unless its plan has warnings.
    Harmless,
    /// The console asks for a confirmation.
    Ordinary,
}

/// Whether a plan needs the status of every node. Asking for those waits for a node that hangs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Statuses {
    /// The plan ignores its [`Snapshot`].
    Unused,
    /// The plan is also made if no node answers, as for a command that starts one.
    Optional,
    Required,
}

impl Statuses {
    pub(crate) async fn gather(self, context: &Context) -> Result<Snapshot, Failure> {
        match self {
            Statuses::Unused => Ok(Snapshot::default()),
            Statuses::Optional => Ok(context.target()?.ask().await.snapshot()),
            Statuses::Required => context.target()?.snapshot().await,
        }
    }
}
