//! Pause or resume a queue. `index/paused.rs` describes what a pause does.

use raftdeck_state_machine::At;
use raftdeck_types::{Name, Subject, queue_name, validation::Invalid};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{job::event::JobEvent, state::Jobs};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseQueue {
    /// May be a queue that never had a job.
    pub queue: Name,
    /// False resumes the queue.
    pub paused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseOutcome {
    /// False if the queue was already in the requested state.
    pub changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PauseRefusal {
    #[error("number of paused queues would be {}, the limit is {limit}", limit + 1)]
    TooMany { limit: u64 },
}

impl JobOp for PauseQueue {
    type Reply = Result<PauseOutcome, PauseRefusal>;

    fn describe(&self) -> String {
        format!("{} queue {}", if self.paused { "pause" } else { "resume" }, self.queue)
    }

    fn validate(&self) -> Result<(), Invalid> {
        queue_name(Subject::QueueName, &self.queue)
    }

    fn weight_bytes(&self) -> usize {
        self.queue.len()
    }

    fn apply(&self, jobs: &mut Jobs, _: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let outcome = jobs.pause(&self.queue, self.paused);
        let queue = self.queue.clone();
        match outcome {
            Ok(PauseOutcome { changed: true }) if self.paused => events.push(JobEvent::QueuePaused { queue }),
            Ok(PauseOutcome { changed: true }) => events.push(JobEvent::QueueResumed { queue }),
            Ok(PauseOutcome { changed: false }) => {}
            Err(refusal) => events.push(JobEvent::Refused { reason: refusal.to_string() }),
        }
        outcome
    }
}

impl Jobs {
    fn pause(&mut self, queue: &Name, paused: bool) -> Result<PauseOutcome, PauseRefusal> {
        let limit = self.bounds.paused_max;
        if paused && !self.paused.has(queue) && self.paused.queues.len() >= limit {
            return Err(PauseRefusal::TooMany { limit: limit as u64 });
        }
        let changed = self.paused.set(queue, paused);
        self.refresh_queue(queue);
        Ok(PauseOutcome { changed })
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    #[test]
    fn workers_get_no_job_of_a_paused_queue_and_everything_else_continues() {
        let mut log = TestLog::new();
        let any = |log: &TestLog| log.jobs().claimable(&claim_of(&[], &["h".into()]));
        let lease = log.running(in_queue("mail"));
        assert_eq!(log.pause("mail", true), Ok(true));
        assert_eq!(log.pause("mail", true), Ok(false), "the queue was paused already");
        let waiting = log.submit(in_queue("mail")).id;
        let later = log.submit(NewJob { delay_ms: Millis(5), ..in_queue("mail") }).id;
        assert_eq!(log.wait(5).tick(), 1);
        assert_eq!((log.state(waiting), log.state(later)), (JobState::Available, JobState::Available));
        assert!(!any(&log) && !log.jobs().claimable(&claim_of(&["mail".into()], &["h".into()])));
        assert_eq!(log.jobs().claimable_count(), 0);
        assert_eq!(log.claim_from(&[], &["h"], 9), []);
        assert_eq!(log.claim_from(&["mail", "default"], &["h"], 9), []);
        log.heartbeat(lease).unwrap();
        assert_eq!(log.ack(lease, "").unwrap().state, JobState::Completed);

        let elsewhere = log.submit(job()).id;
        assert_eq!(log.claim_from(&[], &["h"], 9).len(), 1);
        assert_eq!(log.state(elsewhere), JobState::Running);

        assert_eq!(log.pause("mail", false), Ok(true));
        assert_eq!(log.pause("mail", false), Ok(false));
        assert!(any(&log));
        assert_eq!(log.jobs().claimable_count(), 2);
        let claimed: Vec<_> = log.claim_from(&[], &["h"], 9).into_iter().map(|job| job.id).collect();
        assert_eq!(claimed, [waiting, later], "in their usual order");
    }

    #[test]
    fn a_queue_without_jobs_can_be_paused_and_the_number_of_paused_queues_is_limited() {
        let mut log = TestLog::with_bounds(|bounds| bounds.paused_max = 2);
        assert_eq!(log.pause("a", true), Ok(true));
        assert_eq!(log.pause("b", true), Ok(true));
        let refusal = log.pause("c", true).unwrap_err();
        assert_eq!(refusal.to_string(), "number of paused queues would be 3, the limit is 2");
        assert_eq!(log.pause("b", true), Ok(false), "a paused queue does not count twice");
        assert_eq!(log.pause("c", false), Ok(false));
        assert_eq!(log.pause("a", false), Ok(true));
        assert_eq!(log.pause("c", true), Ok(true));
        assert!(log.jobs().paused_queues().eq(["b", "c"]));
        assert!(log.jobs().is_paused("c") && !log.jobs().is_paused("a"));
        assert_eq!(log.jobs().queues().count(), 0, "a pause creates no queue");
    }

    #[test]
    fn paused_queues_are_restored() {
        let mut log = TestLog::new();
        let mut tables = tables::Tables::default();
        log.pause("a", true).unwrap();
        log.pause("b", true).unwrap();
        log.pause("b", false).unwrap();
        tables.write(&log.machine.take_changes());
        assert_eq!(tables.rows("paused").keys().collect::<Vec<_>>(), [&Key::Text("a".into())]);
        let restored = tables.restore().unwrap();
        assert_eq!(restored.state_hash(), log.machine.state_hash());
        log.machine = restored;
        assert!(log.machine.take_changes().tables.is_empty(), "restored rows are not written again");
        log.submit(in_queue("a"));
        assert_eq!(log.claim_from(&[], &["h"], 1), []);
        assert_eq!(log.pause("a", false), Ok(true));
        tables.write(&log.machine.take_changes());
        assert!(tables.rows("paused").is_empty());
        assert!(tables.restore().is_ok());
    }

    #[test]
    fn the_state_hash_without_paused_queues_is_that_of_older_releases() {
        let mut log = TestLog::new();
        log.submit(keyed("k"));
        let hash = log.machine.state_hash();
        log.pause("a", true).unwrap();
        let paused = log.machine.state_hash();
        assert_ne!(paused, hash);
        log.pause("a", false).unwrap();
        assert_eq!(log.machine.state_hash(), hash);
        log.pause("b", true).unwrap();
        assert_ne!(log.machine.state_hash(), paused, "the hash depends on the name of the queue");
    }
}
