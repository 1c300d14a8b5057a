//! Collects the elections and faults that the console marks on its time axis.

use std::collections::BTreeSet;

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    ids::Term,
    wire::{FaultEnd, Observation, Role, observation::What},
};

const MARKS_MAX: usize = 600;

/// Identical marks in one interval of this length are merged. In a partition, every node reports each of its links.
const RESOLUTION_MS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimelineEvent {
    /// A node was killed, or the connection to it was lost.
    Down,
    Fault,
    /// A safety invariant was violated.
    Broken,
    Elected(Term),
    Healed,
    Restarted,
}

/// The latest marks, ordered by Unix time.
#[derive(Clone, Debug, Default)]
pub struct Timeline(BTreeSet<(u64, TimelineEvent)>);

impl Timeline {
    pub(crate) fn mark(&mut self, at_ms: u64, mark: TimelineEvent) {
        self.0.insert((at_ms - at_ms % RESOLUTION_MS, mark));
        if self.0.len() > MARKS_MAX {
            self.0.pop_first();
        }
    }

    pub(crate) fn mark_action(&mut self, at_ms: u64, action: ActionKind) {
        match action {
            ActionKind::Kill => self.mark(at_ms, TimelineEvent::Down),
            ActionKind::Fault => self.mark(at_ms, TimelineEvent::Fault),
            ActionKind::Repair => self.mark(at_ms, TimelineEvent::Healed),
            ActionKind::Start => self.mark(at_ms, TimelineEvent::Restarted),
            ActionKind::Comment | ActionKind::Request | ActionKind::Change | ActionKind::Check => {}
        }
    }

    pub(crate) fn observed(&mut self, observation: &Observation) {
        let mark = match &observation.what {
            Some(What::RoleChanged(new)) if new.role() == Role::Leader => {
                TimelineEvent::Elected(Term(observation.term))
            }
            Some(What::FaultEnded(fault)) if fault.end() != FaultEnd::Replaced => TimelineEvent::Healed,
            Some(What::FaultStarted(_)) => TimelineEvent::Fault,
            _ => return,
        };
        self.mark(observation.at_ms, mark);
    }

    /// Forgets the elections, which belong to one group. Faults belong to the whole cluster, so they stay.
    pub(crate) fn forget_group(&mut self) {
        self.0.retain(|(_, mark)| !matches!(mark, TimelineEvent::Elected(_)));
    }

    /// The marks with their times, oldest first.
    pub fn marks(&self) -> impl DoubleEndedIterator<Item = (u64, TimelineEvent)> {
        self.0.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_marks_are_one_and_the_oldest_are_dropped() {
        let mut timeline = Timeline::default();
        timeline.mark(1_010, TimelineEvent::Fault);
        timeline.mark(1_020, TimelineEvent::Fault);
        assert_eq!(Vec::from_iter(timeline.marks()), [(1_000, TimelineEvent::Fault)]);

        (2..2_000).for_each(|second| timeline.mark(second * 1_000, TimelineEvent::Down));
        assert_eq!(timeline.marks().count(), MARKS_MAX);
        assert_eq!(timeline.marks().next_back(), Some((1_999_000, TimelineEvent::Down)));
    }
}
