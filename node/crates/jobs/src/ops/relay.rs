//! Relay: delivers an event to a group that was down when the event was sent.
//!
//! Another group keeps the event in its outbox, along with its log time. The event only unblocks jobs that were
//! submitted up to that time, so it can safely arrive late or twice.

use raftdeck_state_machine::At;
use raftdeck_types::{
    JobId, Name, Subject,
    validation::{Invalid, at_most, name},
};
use serde::{Deserialize, Serialize};

use super::{deliver::MESSAGES_MAX, job_op::JobOp};
use crate::{
    job::{event::JobEvent, options::Condition},
    state::{Jobs, outbox::LateEvent},
};

/// Maximum number of events in an outbox.
pub(crate) const LATE_EVENTS_MAX: usize = 100_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relay {
    /// Puts an event for these groups into the outbox.
    Keep { event: Name, groups: Vec<u64> },
    /// Applies events from another group's outbox.
    Receive(Vec<LateEvent>),
    /// Removes delivered events from the outbox.
    Confirm(Vec<LateEvent>),
}

impl JobOp for Relay {
    type Reply = ();

    fn describe(&self) -> String {
        match self {
            Relay::Keep { event, groups } => format!("keep event {event} for {} groups", groups.len()),
            Relay::Receive(events) => format!("receive {} events of another group", events.len()),
            Relay::Confirm(events) => format!("confirm {} events to another group", events.len()),
        }
    }

    fn validate(&self) -> Result<(), Invalid> {
        match self {
            Relay::Keep { event, groups } => name(Subject::EventName, event)
                .and_then(|()| at_most(Subject::NumberOfGroups, groups.len(), MESSAGES_MAX, "")),
            Relay::Receive(events) | Relay::Confirm(events) => {
                at_most(Subject::NumberOfEvents, events.len(), MESSAGES_MAX, "")?;
                events.iter().try_for_each(|late| name(Subject::EventName, &late.event))
            }
        }
    }

    fn weight_bytes(&self) -> usize {
        match self {
            Relay::Keep { event, groups } => event.len() + groups.len(),
            Relay::Receive(events) | Relay::Confirm(events) => events.iter().map(|late| 16 + late.event.len()).sum(),
        }
    }

    fn apply(&self, jobs: &mut Jobs, at: At, _: &mut Vec<JobEvent>) {
        match self {
            Relay::Keep { event, groups } => {
                for late in groups.iter().map(|&to| LateEvent { to, event: event.clone(), at_ms: at.now }) {
                    jobs.outbox.events.insert(late.key(), late);
                }
            }
            Relay::Receive(events) => events.iter().for_each(|late| jobs.signal_late_event(late)),
            Relay::Confirm(events) => {
                for late in events {
                    // If the event has happened again since it was sent, its row has a newer time and must stay.
                    if jobs.outbox.events.get(&late.key()) == Some(late) {
                        jobs.outbox.events.remove(&late.key());
                    }
                }
            }
        }
    }
}

impl Jobs {
    /// Returns the events that are waiting to be sent to a group.
    pub fn late_events(&self, group: u64) -> impl Iterator<Item = LateEvent> {
        // Keys start with the receiving group and a space, so a group's events are adjacent.
        let from = self.outbox.events.after(format!("{group} ").as_str());
        from.map(|(_, late)| late.clone()).take_while(move |late| late.to == group)
    }

    /// Unblocks the jobs that wait for a late event, if they were submitted no later than the event.
    fn signal_late_event(&mut self, late: &LateEvent) {
        let event = Condition::Event(late.event.clone());
        // These times increase with the ids, so we only need to find the last job that was submitted before the event.
        let order = self.submit_order();
        let existed =
            |id: &JobId| self.job(*id).is_some_and(|job| order.time_ms(*id, job.submitted_at_ms) <= late.at_ms);
        let last = self.blocked.waiting_for(&event, self.next_id).rfind(existed);
        if let Some(last) = last {
            self.blocked.signal(&event, None, JobId(last.0 + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::*;

    #[test]
    fn a_late_event_reaches_only_the_jobs_that_waited_when_it_happened() {
        let mut log = TestLog::new();
        let submit = |log: &mut TestLog| log.submit_with(job(), vec![JobOption::Event("e".into())]).unwrap().id;
        let keep = |log: &mut TestLog| {
            log.apply(Op::Relay(Relay::Keep { event: "e".into(), groups: vec![3] }));
            Vec::from_iter(log.jobs().late_events(3))
        };
        let before = submit(&mut log);
        let first = keep(log.wait(10));
        let after = submit(log.wait(10));
        for _ in 0..2 {
            log.apply(Op::Relay(Relay::Receive(first.clone())));
            assert_eq!((log.state(before), log.state(after)), (JobState::Available, JobState::Blocked));
        }
        let second = keep(log.wait(10));
        log.apply(Op::Relay(Relay::Confirm(first)));
        assert!(!log.jobs().is_outbox_empty(), "the second event was not sent");
        log.apply(Op::Relay(Relay::Confirm(second)));
        assert!(log.jobs().is_outbox_empty());
    }
}
