//! Tracks the periods in which nodes were down, cut off or had another fault. The overview's graph shows each
//! period as a band.

use std::collections::VecDeque;

use super::{World, events::timeline::TimelineEvent, node::Node};

const KEPT_MAX: usize = 100;

/// A period shorter than this is treated as the start of the next one. A partition, for example, arrives link by link.
const MERGE_BELOW_MS: u64 = 1_500;

/// If more nodes than this are affected, we show their count instead of their names.
const NAMES_MAX: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Cause {
    Down(Vec<String>),
    CutOff(Vec<String>),
    Fault,
}

/// A period with a fault, in Unix time.
#[derive(Clone, Debug)]
pub struct FaultPeriod {
    cause: Cause,
    pub from_ms: u64,
    pub until_ms: Option<u64>,
}

/// The periods, oldest first. Only the newest can be ongoing.
#[derive(Clone, Debug, Default)]
pub struct FaultPeriods {
    periods: VecDeque<FaultPeriod>,
    /// When this console began to watch.
    since_ms: Option<u64>,
}

impl FaultPeriod {
    pub fn label(&self) -> String {
        let (nodes, what) = match &self.cause {
            Cause::Down(nodes) => (nodes, "down"),
            Cause::CutOff(nodes) => (nodes, "cut off"),
            Cause::Fault => return "fault".into(),
        };
        let who = if nodes.len() > NAMES_MAX { format!("{} nodes", nodes.len()) } else { nodes.join(" ") };
        match (self.until_ms, nodes.len()) {
            (None, _) => format!("{who} {what}"),
            (Some(_), 1) => format!("{who} was {what}"),
            (Some(_), _) => format!("{who} were {what}"),
        }
    }
}

impl World {
    /// Starts, updates or ends the current period to match the cluster's state.
    pub(super) fn track_fault_periods(&mut self) {
        let now_ms = self.now.unix_ms;
        let cause = self.current_cause();
        self.fault_periods.since_ms.get_or_insert(now_ms);
        let periods = &mut self.fault_periods.periods;
        let open = periods.back_mut().filter(|last| last.until_ms.is_none());
        match (open, cause) {
            (Some(open), Some(cause)) if open.cause == cause => {}
            (Some(open), Some(cause)) if now_ms.saturating_sub(open.from_ms) < MERGE_BELOW_MS => open.cause = cause,
            // Links also heal one by one, and the last few are not worth a band of their own.
            (Some(open), None)
                if open.cause == Cause::Fault && now_ms.saturating_sub(open.from_ms) < MERGE_BELOW_MS =>
            {
                periods.pop_back();
            }
            (open, cause) => {
                if let Some(open) = open {
                    open.until_ms = Some(now_ms);
                }
                periods.extend(cause.map(|cause| FaultPeriod { cause, from_ms: now_ms, until_ms: None }));
            }
        }
        if periods.len() > KEPT_MAX {
            periods.pop_front();
        }
    }

    /// Returns true if neither the console nor the other nodes reach a member. One that has never reported does not
    /// count, since it may not have been started yet.
    pub(super) fn has_gone_down(&self, node: &Node) -> bool {
        node.failed
            && node.status.is_some()
            && !self.has_left(node)
            && !node.id.is_some_and(|id| self.health().is_up(id))
            && self.refusal().is_none()
    }

    fn current_cause(&self) -> Option<Cause> {
        let down = self.nodes.iter().filter(|node| self.has_gone_down(node));
        let down = Vec::from_iter(down.map(|node| node.name.clone()));
        // The first side is the majority, so the nodes on all other sides are cut off.
        let mut cut_off = Vec::from_iter(self.partition_layout.sides.iter().skip(1).flatten());
        cut_off.sort_unstable();
        if !cut_off.is_empty() {
            Some(Cause::CutOff(cut_off.into_iter().map(|node| self.name(*node)).collect()))
        } else if !down.is_empty() {
            Some(Cause::Down(down))
        } else {
            self.health().has_faults().then_some(Cause::Fault)
        }
    }

    /// Returns the earlier faults found in the journals, followed by the periods that this console has seen itself.
    pub fn fault_periods(&self) -> Vec<FaultPeriod> {
        let since_ms = self.fault_periods.since_ms.unwrap_or_default();
        let mut all = Vec::new();
        let mut began_ms = None;
        for (at_ms, mark) in self.timeline.marks().take_while(|(at_ms, _)| *at_ms < since_ms) {
            match (mark, began_ms) {
                (TimelineEvent::Fault, _) => began_ms = Some(at_ms),
                (TimelineEvent::Healed, Some(from_ms)) => {
                    all.push(FaultPeriod { cause: Cause::Fault, from_ms, until_ms: Some(at_ms) });
                    began_ms = None;
                }
                _ => {}
            }
        }
        all.extend(self.fault_periods.periods.iter().cloned());
        all
    }
}
