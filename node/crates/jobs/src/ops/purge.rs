//! Purge: deletes finished jobs.

use raftdeck_state_machine::At;
use raftdeck_types::{JobState, LogTime, Millis, Name, Subject, queue_name, validation::Invalid};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::{FinishedJobs, event::JobEvent},
    state::Jobs,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    /// `None` for every queue.
    pub queue: Option<Name>,
    /// `None` for every finished state.
    pub state: Option<JobState>,
    /// Only purge jobs that finished more than this long ago.
    pub older_than_ms: Millis,
}

impl JobOp for Purge {
    /// Jobs that finished before this log time are deleted.
    type Reply = LogTime;

    fn describe(&self) -> String {
        format!(
            "purge {}",
            FinishedJobs { queue: self.queue.clone(), state: self.state, ..FinishedJobs::before(LogTime::ZERO) }
        )
    }

    fn validate(&self) -> Result<(), Invalid> {
        if let Some(state) = self.state.filter(|state| !state.is_final()) {
            let limit = "only completed, cancelled and discarded jobs can be purged".into();
            return Err(Invalid { what: Subject::JobState, value: state.to_string(), limit });
        }
        self.queue.as_ref().map_or(Ok(()), |queue| queue_name(Subject::QueueName, queue))
    }

    fn weight_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.len())
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let before_ms = at.now - self.older_than_ms;
        let purged = FinishedJobs { queue: self.queue.clone(), state: self.state, ..FinishedJobs::before(before_ms) };
        jobs.delete_finished(purged.clone(), at);
        events.push(JobEvent::Purged { jobs: purged });
        before_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ops::Op, tests::*};

    fn purge(state: Option<JobState>) -> Purge {
        Purge { queue: Some("mail".into()), state, older_than_ms: Millis(60_000) }
    }

    #[test]
    fn a_purge_names_the_finished_jobs_that_storage_deletes() {
        let mut log = TestLog::new();
        let mut finish = |queue, wait_ms| {
            let lease = log.wait(wait_ms).running(in_queue(queue));
            log.ack(lease, "").unwrap();
            lease.job
        };
        let (old, elsewhere, new) = (finish("mail", 0), finish("other", 0), finish("mail", 60_000));
        let waiting = log.submit(in_queue("mail")).id;
        let hash = log.machine.state_hash();
        let reply = log.apply(Op::Purge(purge(Some(JobState::Completed))));
        assert_eq!(reply, Reply::Purged { before_ms: LogTime(log.machine.now().0 - 60_000) });
        assert_eq!(log.machine.state_hash(), hash, "the state hash includes deleted jobs");

        let changes = log.wait(1).machine.take_changes();
        let [deleted] = &changes.records.deleted[..] else { panic!("one purge") };
        let deleted = |id| deleted.contains(log.job(id));
        assert!(!deleted(old), "the job finished exactly 60 s ago, not earlier");
        assert!(!deleted(elsewhere) && !deleted(new) && !deleted(waiting));

        assert_eq!(log.machine.service().deleted(), &changes.records.deleted, "the state database still has the jobs");
        log.machine.persisted(&changes);
        assert!(log.machine.service().deleted().is_empty());
    }

    #[test]
    fn only_finished_jobs_can_be_purged() {
        assert!(purge(None).validate().is_ok() && purge(Some(JobState::Discarded)).validate().is_ok());
        assert_eq!(
            purge(Some(JobState::Running)).validate().unwrap_err().to_string(),
            "job state is running, only completed, cancelled and discarded jobs can be purged"
        );
    }
}
