//! The trait that every command of the operator implements.

use serde_json::Value;

// What every command needs.
pub(super) use super::cluster::Cluster;
pub(super) use crate::{cluster::Target, failure::Failure};
pub(super) use raftdeck_scenario::action::ActionKind;

pub trait Execute {
    /// How it is marked on the timeline of the console.
    const KIND: ActionKind;

    /// Whether the console asks before it runs the command. One that takes nothing away runs at once.
    fn asks(&self) -> bool {
        true
    }

    /// Describes what it would do now. Fails if it would be refused.
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure>;

    /// Runs it and waits until it is done.
    fn run(&self, target: &Target) -> impl Future<Output = Result<Outcome, Failure>>;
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
    /// The cluster would have no quorum.
    pub loses_quorum: bool,
    /// The leader would lose its process or its quorum.
    pub hits_leader: bool,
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
    pub(super) fn new(json: &Value, text: String) -> Outcome {
        Outcome { text, json: json.to_string(), failed: None }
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
