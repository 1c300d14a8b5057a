//! The trait that every command implements.

use raftdeck_shared::identity::Role;
use serde_json::Value;

use super::cluster::Cluster;
use crate::{failure::Failure, out::Out};

// Every command needs these.
pub use super::context::Context;
pub use raftdeck_scenario::action::ActionKind;
pub use raftdeck_shared::operations::roles;

pub type Roles = &'static [Role];

pub const ANYBODY: Roles = &Role::ALL;

/// A command: its arguments, who may run it, what it changes, and how it runs.
pub trait Execute: clap::Args + Send + Sync + 'static {
    /// The roles to which the console offers it. The nodes check each request themselves.
    const ROLES: Roles;

    /// Whether it changes anything. Read-only mode follows from this alone, so it must never get a default.
    const IMPACT: Impact;

    const RUNS: Runs = Runs::InProcess;

    const SHOWN: Shown = if matches!(Self::IMPACT, Impact::ReadOnly) { Shown::Page } else { Shown::Message };

    /// Returns what events and recordings name instead of its arguments, if those may contain secrets.
    fn subject(&self) -> Option<&str> {
        None
    }

    /// How the console asks before it runs the command.
    fn confirmation(&self) -> Confirmation {
        if Self::IMPACT == Impact::ReadOnly { Confirmation::None } else { Confirmation::Live }
    }

    /// Describes what it would do, from what the console knows. The console refuses any command for which this fails.
    fn preview(&self, _: &Cluster) -> Result<Preview, Failure> {
        Ok(Preview::default())
    }

    /// Reads what the command would affect, without changing it. [`Confirmation::Bound`] requires this.
    fn bind(&self, _: &Context) -> impl Future<Output = Result<Bound<Self>, Failure>> {
        async { Err("this command has no question that reads the cluster".into()) }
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The command takes nothing away, and runs at once.
    None,
    /// The question is [`Execute::preview`], and follows the cluster while it is open.
    Live,
    /// The question, and the command that a yes runs, come from [`Execute::bind`].
    Bound,
}

/// A question, and the command that affects only what the question shows.
#[derive(Debug)]
pub struct Bound<C> {
    pub preview: Preview,
    pub command: C,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preview {
    pub question: String,
    /// The quorum, or the jobs, as they are.
    pub now: String,
    /// The same after the command.
    pub after: String,
    /// The effect on jobs.
    pub note: String,
    pub undo: String,
    /// The options that bind the same command on the command line to what the question shows.
    pub binding: Vec<String>,
    /// The cluster would have no quorum.
    pub loses_quorum: bool,
    /// The leader would lose its process or its quorum.
    pub hits_leader: bool,
    /// It would delete everything of a kind, such as all keys.
    pub deletes_all: bool,
}

impl Preview {
    /// Whether the operator has to type a phrase instead of `y`.
    pub fn needs_phrase(&self) -> bool {
        self.loses_quorum || self.deletes_all
    }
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

    pub fn new(json: &Value, text: String) -> Outcome {
        Outcome { text, json: json.to_string(), failed: None }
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
    pub(super) fn of_each(outcomes: Vec<Result<Outcome, String>>) -> Outcome {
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
