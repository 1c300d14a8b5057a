//! The changes that operators have made, from the nodes' audit logs and streams.

use raftdeck_shared::{
    audit,
    describe::operator_request,
    ids::NodeId,
    wire::{Observation, OperatorRequest, operator_request::Request},
};
use raftdeck_text::{cells::clean, count};

use crate::world::{World, events::event_text::caller};

/// The local commands that end and start a node's process, as they are named in its audit log.
pub const KILL_COMMAND: &str = "kill --hard";
pub const RESTART_COMMAND: &str = "restart";

/// Follows the user of a local command.
pub const ON_ITS_MACHINE: &str = " on its machine";

/// One command may send the same request to several nodes or groups within this time.
const SAME_COMMAND_MS: u64 = 2_000;

#[derive(Clone, Debug)]
pub struct Change<'a> {
    pub at_ms: u64,
    pub who: String,
    /// The request, such as `remove n2`, without its further arguments.
    pub what: String,
    /// Such as `done for 3 jobs` or `refused: there is no job 7`.
    pub outcome: String,
    pub(super) node: NodeId,
    pub(super) request: &'a OperatorRequest,
}

impl Change<'_> {
    pub fn is_refused(&self) -> bool {
        self.request.outcome == audit::REFUSED
    }

    /// Returns true if the request has only caused what the nodes record themselves: a fault, or its end.
    pub(super) fn is_fault_or_repair(&self) -> bool {
        let is_fault = matches!(self.request.request, Some(Request::InjectFault(_) | Request::HealFaults(_)));
        is_fault && !self.is_refused()
    }

    fn repeats(&self, later: &Change<'_>) -> bool {
        let is_same_bulk = match (&self.request.bulk, &later.request.bulk) {
            (Some(begun), Some(ended)) => {
                begun.done.is_none() && (&begun.action, &begun.query) == (&ended.action, &ended.query)
            }
            _ => false,
        };
        let is_same_request = (&self.what, &self.outcome, &self.request.arguments)
            == (&later.what, &later.outcome, &later.request.arguments)
            && later.at_ms - self.at_ms < SAME_COMMAND_MS;
        self.who == later.who && (is_same_bulk || is_same_request)
    }
}

impl World {
    /// Returns the changes, newest first. A command that has left several records is listed once.
    pub fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        let mut all = self.witnessed.requests.values().rev().filter_map(|o| self.change(o)).peekable();
        std::iter::from_fn(move || {
            let change = all.next()?;
            while all.next_if(|earlier| earlier.repeats(&change)).is_some() {}
            Some(change)
        })
    }

    fn change<'a>(&self, observation: &'a Observation) -> Option<Change<'a>> {
        let request = audit::request(observation)?;
        let node = NodeId(observation.node);
        let mut asked =
            OperatorRequest { arguments: Vec::new(), outcome: String::new(), detail: String::new(), ..request.clone() };
        if let Some(bulk) = &mut asked.bulk {
            bulk.done = None;
        }
        let mut what = operator_request(&asked, &|id| self.name(id))?;
        if !request.local_command.is_empty() || matches!(request.request, Some(Request::Snapshot(_))) {
            what = format!("{what} ({})", self.name(node));
        }
        let who = clean(caller(request).trim_end_matches(ON_ITS_MACHINE));
        Some(Change {
            at_ms: observation.at_ms,
            who,
            what: clean(&what),
            outcome: clean(&outcome(request)),
            node,
            request,
        })
    }
}

fn outcome(request: &OperatorRequest) -> String {
    let bulk = request.bulk.as_ref().and_then(|bulk| Some((count(bulk.done? as usize, "job"), bulk.interrupted)));
    let outcome = match (bulk, &*request.outcome) {
        (Some((jobs, true)), _) => format!("interrupted after {jobs}"),
        (Some((jobs, false)), _) => format!("done for {jobs}"),
        (None, "" | audit::UNKNOWN) => "outcome unknown".to_owned(),
        (None, outcome) => outcome.to_owned(),
    };
    if request.detail.is_empty() { outcome } else { format!("{outcome}: {}", request.detail) }
}
