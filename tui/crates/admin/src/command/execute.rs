//! The trait of a command that only reads, and what it has in common with a [`Change`](super::Change).

use raftdeck_shared::{identity::Role, ids::GroupId};
use serde::Serialize;

use crate::{failure::Failure, out::Out};

// Every command needs these.
pub use super::context::Context;
pub use raftdeck_scenario::action::ActionKind;
pub use raftdeck_shared::operations::roles;

pub type Roles = &'static [Role];

pub const ANYBODY: Roles = &Role::ALL;

/// A command that changes no cluster: its arguments, who may run it, and how it runs.
pub trait Execute: clap::Args + Send + Sync + 'static {
    /// The roles to which the console offers it. The nodes check each request themselves.
    const ROLES: Roles;

    /// Whether it changes anything. Read-only mode follows from this alone, so it must never get a default.
    const IMPACT: Impact;

    const RUNS: Runs = Runs::InProcess;

    const SHOWN: Shown = Shown::Page;

    /// Returns the same command for the group that the console shows, if it reads one group and names none.
    fn in_group(&self, _: GroupId) -> Option<Self> {
        None
    }

    /// Runs it and waits until it is done. Dropping the future stops it.
    ///
    /// It may share the process with the console, so it reaches the terminal and the signals only through its
    /// [`Caller`](crate::caller::Caller). It has a thread of its own there, which it may block.
    fn run(&self, context: &Context) -> impl Future<Output = Result<Outcome, Failure>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impact {
    /// It changes no existing cluster. It may write new files, or start a throwaway cluster.
    ReadOnly,
    /// It changes, starts or stops the cluster. The kind is its mark on the timeline of the console.
    Changes(ActionKind),
    /// It changes a cluster that `--cluster` or `--connect` names, and otherwise uses a throwaway one.
    ChangesIfNamed,
}

/// How the console runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runs {
    /// It runs in the process of the console, and the operator can stop it.
    InProcess,
    /// It runs there to its end, because half of it would leave the nodes in a state that nobody asked for.
    Uninterrupted,
    /// It supervises nodes or the simulator, and needs a process of its own to be stopped by a signal.
    InChild,
    /// The console refuses it, for this reason.
    InShellOnly(&'static str),
}

/// How the console shows the output of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    Message,
    Page,
    /// It opens a page, and stops when the operator leaves that page.
    Followed,
}

#[derive(Clone, Debug)]
pub struct Outcome {
    /// For people.
    pub text: String,
    /// For programs, one value per line.
    pub json: String,
    /// What failed, if only a part of it was done.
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
    pub(crate) fn of_nodes(nodes: &[impl Serialize], text: String) -> Outcome {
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

    /// Prints what a command has done. Fails if a part of it failed.
    pub fn print(self, out: &Out) -> Result<(), Failure> {
        let text = if out.json { &self.json } else { &self.text };
        if !text.is_empty() {
            out.line(text)?;
        }
        self.failed.map_or(Ok(()), |why| Err(why.into()))
    }

    /// The outcomes for several things, of which some may have failed.
    pub fn of_each(outcomes: Vec<Result<Outcome, String>>) -> Outcome {
        let (mut done, mut failed) = (Vec::new(), Vec::new());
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
