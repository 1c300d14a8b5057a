//! Suspend or unsuspend a waiting job, or terminate a job without waiting for its worker.

use raftdeck_state_machine::At;
use raftdeck_types::{JobId, JobState};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    choice::choice,
    job::{Job, event::JobEvent},
    state::Jobs,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeJob {
    pub job: JobId,
    pub change: JobChange,
}

choice! {
    /// What an operator does to a live job.
    JobChange, Change {
        #[default]
        Suspend = "suspend",
        Unsuspend = "unsuspend",
        /// Cancels the job immediately. If the job is running, its token is refused from now on.
        Terminate = "terminate",
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeRefusal {
    #[error("there is no job {0}")]
    Unknown(JobId),
    #[error("job {0} has finished")]
    Finished(JobId),
    #[error("cannot {} job {job}: it is {state}", .change.as_str())]
    WrongState { job: JobId, change: JobChange, state: JobState },
}

impl JobOp for ChangeJob {
    /// The new state.
    type Reply = Result<JobState, ChangeRefusal>;

    fn describe(&self) -> String {
        format!("{} job {}", self.change.as_str(), self.job)
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        use JobState::{Available, Retryable, Scheduled, Suspended};
        let Self { job, change } = *self;
        let missing = if jobs.was_submitted(job) { ChangeRefusal::Finished(job) } else { ChangeRefusal::Unknown(job) };
        let (transition, event): (fn(&mut Job, At), _) = match (change, jobs.live.get(&job).ok_or(missing)?.state) {
            (JobChange::Suspend, Scheduled | Available | Retryable) => (Job::suspend, JobEvent::Suspended { job }),
            (JobChange::Unsuspend, Suspended) => (Job::unsuspend, JobEvent::Unsuspended { job }),
            (JobChange::Terminate, _) => (Job::terminate, JobEvent::Cancelled { job }),
            (_, state) => return Err(ChangeRefusal::WrongState { job, change, state }),
        };
        events.push(event);
        Ok(jobs.change(job, at, |job| transition(job, at)).state)
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    #[test]
    fn a_suspended_job_does_not_run_when_its_time_comes() {
        let mut log = TestLog::new();
        let job = log.submit(NewJob { delay_ms: Millis(10), ..job() }).id;
        log.apply(Op::ChangeJob(ChangeJob { job, change: JobChange::Suspend }));
        assert_eq!(log.wait(20).tick(), 0);
        assert_eq!(log.claim_from(&[], &["h"], 1), []);
        log.apply(Op::ChangeJob(ChangeJob { job, change: JobChange::Unsuspend }));
        assert_eq!(log.claim().job, job);
    }

    #[test]
    fn the_worker_of_a_terminated_job_cannot_complete_it() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        log.apply(Op::ChangeJob(ChangeJob { job: lease.job, change: JobChange::Terminate }));
        assert_eq!(log.ack(lease, "").unwrap_err().to_string(), "stale lease: job 1 is cancelled");
    }
}
