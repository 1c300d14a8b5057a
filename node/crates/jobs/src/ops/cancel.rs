//! Cancel: a waiting job is cancelled immediately, and a running job once its worker stops.

use raftdeck_state_machine::At;
use raftdeck_types::{JobId, JobState};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{job::event::JobEvent, state::Jobs};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    pub job: JobId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelOutcome {
    /// The job was waiting and will not run.
    Cancelled,
    /// The job is running. Its worker is asked to stop in the reply to its next heartbeat.
    Requested,
    /// The state is `None` if the job finished so long ago that only the state database has it.
    AlreadyFinished { state: Option<JobState> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CancelRefusal {
    #[error("there is no job {job}")]
    UnknownJob { job: JobId },
}

impl JobOp for Cancel {
    type Reply = Result<CancelOutcome, CancelRefusal>;

    fn describe(&self) -> String {
        format!("cancel job {}", self.job)
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let outcome = jobs.cancel(self.job, at);
        match outcome {
            Ok(CancelOutcome::Cancelled) => events.push(JobEvent::Cancelled { job: self.job }),
            Ok(CancelOutcome::Requested) => events.push(JobEvent::CancelRequested { job: self.job }),
            Ok(CancelOutcome::AlreadyFinished { .. }) | Err(_) => {}
        }
        outcome
    }
}

impl Jobs {
    pub(super) fn cancel(&mut self, id: JobId, at: At) -> Result<CancelOutcome, CancelRefusal> {
        if let Some(is_requested) = self.live.get(&id).map(|job| job.cancel_requested) {
            if is_requested {
                return Ok(CancelOutcome::Requested);
            }
            let state = self.change(id, at, |job| job.cancel(at)).state;
            return Ok(if state == JobState::Cancelled { CancelOutcome::Cancelled } else { CancelOutcome::Requested });
        }
        if !self.was_submitted(id) {
            return Err(CancelRefusal::UnknownJob { job: id });
        }
        Ok(CancelOutcome::AlreadyFinished { state: self.recents.get(id).map(|recent| recent.state) })
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    #[test]
    fn a_waiting_job_is_cancelled_at_once() {
        let mut log = TestLog::new();
        let scheduled = log.submit(NewJob { delay_ms: Millis(10), ..job() }).id;
        let available = log.submit(job()).id;
        assert_eq!(log.cancel(available), Ok(CancelOutcome::Cancelled));
        assert_eq!(log.cancel(scheduled), Ok(CancelOutcome::Cancelled));
        let retryable = log.running(job());
        log.fail(retryable).unwrap();
        assert_eq!(log.cancel(retryable.job), Ok(CancelOutcome::Cancelled));
        assert_eq!(log.jobs().next_due_ms(), None);
        assert_eq!(log.claim_from(&[], &["h"], 1), []);
        let over = CancelOutcome::AlreadyFinished { state: Some(JobState::Cancelled) };
        assert_eq!(log.cancel(available), Ok(over));
        assert_eq!(log.cancel(JobId(99)), Err(CancelRefusal::UnknownJob { job: JobId(99) }));
        assert_eq!(log.cancel(JobId(0)).unwrap_err().to_string(), "there is no job 0");
    }

    #[test]
    fn a_running_job_is_asked_to_stop_with_the_next_heartbeat() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(log.cancel(lease.job), Ok(CancelOutcome::Requested));
        assert_eq!(log.cancel(lease.job), Ok(CancelOutcome::Requested));
        assert!(log.heartbeat(lease).unwrap().cancel_requested);
        assert_eq!(log.fail(lease), Ok(Settled { state: JobState::Cancelled, repeated: false }));
        assert_eq!(log.history_of(lease.job), ["submitted", "claimed", "cancel_requested", "failed", "cancelled"]);
    }

    #[test]
    fn an_ack_after_a_requested_cancel_completes() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        log.cancel(lease.job).unwrap();
        assert_eq!(log.ack(lease, "done").unwrap().state, JobState::Completed);
        assert!(!log.job(lease.job).cancel_requested);
    }

    #[test]
    fn an_expiry_after_a_requested_cancel_cancels() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        log.cancel(lease.job).unwrap();
        log.wait(30_000).tick();
        assert_eq!(log.state(lease.job), JobState::Cancelled);
    }
}
