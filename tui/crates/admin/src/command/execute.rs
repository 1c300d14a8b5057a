//! The trait for read-only commands, and the types that it shares with [`Change`](super::Change).

use raftdeck_shared::{identity::Role, ids::GroupId};
use serde::Serialize;

use crate::{failure::Failure, out::Out};

// Every command needs these.
pub use super::context::Context;
pub use raftdeck_scenario::action::ActionKind;
pub use raftdeck_shared::operations::roles;

pub type Roles = &'static [Role];

pub const ANYBODY: Roles = &Role::ALL;

/// A command that doesn't change any cluster. The implementing type holds the command's arguments.
pub trait Execute: clap::Args + Send + Sync + 'static {
    /// The roles to which the console offers this command. The nodes still authorise each request themselves.
    const ROLES: Roles;

    /// Whether the command changes anything. Read-only mode relies on this alone, so never give it a default.
    const IMPACT: Impact;

    const RUNS: Runs = Runs::InProcess;

    const SHOWN: Shown = Shown::Page;

    /// Returns a copy of the command that reads the given group. Returns `None` if the command doesn't take a group, or
    /// already names one.
    fn in_group(&self, _: GroupId) -> Option<Self> {
        None
    }

    /// Runs the command to completion. Dropping the future cancels it.
    ///
    /// The command may share a process with the console, so it must only access the terminal and signals through its
    /// [`Caller`](crate::caller::Caller). The console gives it a dedicated thread, which it may block.
    fn run(&self, context: &Context) -> impl Future<Output = Result<Outcome, Failure>>;
}

/// What a command does to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impact {
    /// Doesn't change any existing cluster, but may write new files or start a throwaway cluster.
    ReadOnly,
    /// Changes, starts or stops the cluster. The kind determines its marker on the console's timeline.
    Changes(ActionKind),
    /// Changes the cluster if `--cluster` or `--connect` names one, and otherwise uses a throwaway cluster.
    ChangesIfNamed,
}

/// How the console runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runs {
    /// In the console's process. The operator can cancel it.
    InProcess,
    /// In the console's process, but can't be cancelled, since stopping halfway would leave the nodes in a bad state.
    Uninterrupted,
    /// In a child process, so that a signal can stop it. Used by commands that supervise nodes or the simulator.
    InChild,
    /// Not at all. The console refuses it with this reason.
    InShellOnly(&'static str),
}

/// How the console shows the output of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    Message,
    Page,
    /// As a page of live output. The command stops when the operator leaves the page.
    Followed,
}

/// What a finished command reports.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The output for humans.
    pub text: String,
    /// The output for programs, with one JSON value per line.
    pub json: String,
    /// The error message, if the command only partially succeeded.
    pub failed: Option<String>,
}

impl Outcome {
    /// The outcome of a command that has written all its output to [`Context::out`].
    pub const PRINTED: Outcome = Outcome { text: String::new(), json: String::new(), failed: None };

    pub fn new(json: &impl Serialize, text: String) -> Outcome {
        let json = serde_json::to_string(json).expect("a report has only strings as keys");
        Outcome { text, json, failed: None }
    }

    /// Creates the outcome of a command that reports on each of several nodes.
    pub(crate) fn reported_by_nodes(nodes: &[impl Serialize], text: String) -> Outcome {
        #[derive(Serialize)]
        struct Report<'a, T> {
            nodes: &'a [T],
        }
        Outcome::new(&Report { nodes }, text)
    }

    /// Ends a command that has handed the terminal to the console or to a child process, and therefore has no report.
    pub fn after_handover(ended: Result<(), impl Into<Failure>>) -> Result<Outcome, Failure> {
        ended.map(|()| Outcome::PRINTED).map_err(Into::into)
    }

    /// Prints the outcome. Returns an error if part of the command failed.
    pub fn print(self, out: &Out) -> Result<(), Failure> {
        let text = if out.json { &self.json } else { &self.text };
        if !text.is_empty() {
            out.line(text)?;
        }
        self.complete()
    }

    /// Returns an error if part of the command failed.
    pub fn complete(self) -> Result<(), Failure> {
        self.failed.map_or(Ok(()), |why| Err(why.into()))
    }

    /// Combines the outcomes for several objects, some of which may have failed.
    pub fn of_each(outcomes: Vec<Result<Outcome, String>>) -> Outcome {
        let mut done = Vec::new();
        let mut failed = Vec::new();
        for outcome in outcomes {
            match outcome {
                Ok(mut outcome) => {
                    failed.extend(outcome.failed.take());
                    done.push(outcome);
                }
                Err(why) => failed.push(why),
            }
        }
        let lines = |of: fn(&Outcome) -> &str| done.iter().map(of).collect::<Vec<_>>().join("\n");
        Outcome {
            text: lines(|outcome| &outcome.text),
            json: lines(|outcome| &outcome.json),
            failed: (!failed.is_empty()).then(|| failed.join("; ")),
        }
    }
}
