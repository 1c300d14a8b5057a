//! The state of a simulation that the console shows: how far it has run, and the goal it is running towards.
//!
//! Everything simulated so far is in the history. The simulation only advances while it has a goal or is being played.

use std::sync::Arc;

use raftdeck_scenario::observer::{Ending, Observer};
use raftdeck_shared::wire::{Role, observation::What};
use raftdeck_text::{format_span_ms, tone::Tone};

use super::significance::Significance;
use crate::world::fact::{Fact, NodeMsg, Record};

/// A condition for stopping a simulation. `matches` returns true for the records to stop at.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    pub name: &'static str,
    pub matches: fn(&Fact, Significance) -> bool,
}

impl Stop {
    pub const OBSERVATION: Stop =
        Stop { name: "observation", matches: |_, significance| significance >= Significance::Detail };
    pub const EVENT: Stop = Stop { name: "event", matches: |_, significance| significance >= Significance::Event };
    pub const TURN: Stop =
        Stop { name: "fault or election", matches: |_, significance| significance >= Significance::TurningPoint };

    pub const CAMPAIGN: Stop = Stop {
        name: "campaign",
        matches: |fact, _| becomes(fact, Role::PreCandidate) || becomes(fact, Role::Candidate),
    };

    /// The stops that the `until` command accepts.
    pub const NAMED: [Stop; 6] = [
        Stop { name: "election", matches: |fact, _| becomes(fact, Role::Candidate) },
        Stop { name: "leader", matches: |fact, _| becomes(fact, Role::Leader) },
        Stop { name: "commit", matches: |fact, _| matches!(observed(fact), Some(What::Committed(_))) },
        Stop { name: "fault", matches: |fact, _| is_fault(fact) },
        Stop { name: "violation", matches: |_, significance| significance == Significance::Broken },
        Stop::EVENT,
    ];
}

pub(super) fn observed(fact: &Fact) -> Option<&What> {
    match fact {
        Fact::Node(_, NodeMsg::Observed(o)) => o.what.as_ref(),
        _ => None,
    }
}

fn becomes(fact: &Fact, role: Role) -> bool {
    matches!(observed(fact), Some(What::RoleChanged(changed)) if changed.role() == role)
}

fn is_fault(fact: &Fact) -> bool {
    match fact {
        Fact::Script { action, .. } => action.is_fault(),
        Fact::Did { .. } => true,
        _ => matches!(observed(fact), Some(What::FaultStarted(_) | What::FaultEnded(_) | What::DiskDamaged(_))),
    }
}

/// The point at which a running simulation should stop.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    Time(u64),
    /// The first record that matches `stop`, at position `from` or later.
    Stop {
        stop: Stop,
        from: u64,
    },
    End,
}

impl Goal {
    pub fn describe(&self) -> String {
        match self {
            Goal::Time(ms) => format!("to {}", format_span_ms(*ms)),
            Goal::Stop { stop, .. } => format!("to the next {}", stop.name),
            Goal::End => "to its end".into(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct SimulationProgress {
    pub of: Simulation,
    /// The time up to which the simulation has run.
    pub upto_ms: u64,
    pub goal: Option<Goal>,
    /// The simulation's outcome, once it has ended.
    pub ending: Option<(Tone, String)>,
}

impl SimulationProgress {
    pub fn new(of: Simulation) -> SimulationProgress {
        SimulationProgress { of, upto_ms: 0, goal: None, ending: None }
    }

    /// Sets the goal, unless the simulation has ended.
    pub fn set_goal(&mut self, goal: Goal) {
        self.goal = self.ending.is_none().then_some(goal);
    }
}

/// One batch of the simulator's output, covering a period of simulated time.
#[derive(Clone, Debug)]
pub struct SimulationBatch {
    pub records: Vec<Record>,
    /// All records before this time are known.
    pub upto_ms: u64,
    /// The simulation's outcome. Only the last batch has one.
    pub ending: Option<Ending>,
}

/// Runs a simulation for an observer. Returns `None` if the observer left before the end.
pub type Simulate = Arc<dyn Fn(&Observer) -> Option<Ending> + Send + Sync>;

/// A simulation that can be started any number of times.
#[derive(Clone)]
pub struct Simulation {
    pub run: Simulate,
    /// Where its faults come from: `scenario` or `seed`.
    pub source: &'static str,
    pub seed: u64,
    /// The command line that reruns this simulation without the console.
    pub again: String,
}

impl std::fmt::Debug for Simulation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.again)
    }
}
