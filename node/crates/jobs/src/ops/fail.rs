//! Fail: a worker reports failed attempts. Each job is retried after its backoff, or discarded.

use raftdeck_state_machine::At;
use raftdeck_types::{
    Millis, Subject,
    validation::{Invalid, at_most},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::{
        end::{Failure, Outcome},
        event::JobEvent,
    },
    limits::{ERROR_BYTES_MAX, LEASES_MAX, RETRY_MS_MAX},
    state::{
        Jobs,
        lease::{Check, Lease, LeaseRefusal, Settled, settled_span},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    pub failures: Vec<Failure>,
}

impl JobOp for Failures {
    type Reply = Vec<Result<Settled, LeaseRefusal>>;

    fn describe(&self) -> String {
        format!("fail {}", super::counted(self.failures.len(), "job"))
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_most(Subject::BatchOfFailures, self.failures.len(), LEASES_MAX, " failures")?;
        for failure in &self.failures {
            at_most(Subject::Error, failure.error.len(), ERROR_BYTES_MAX, " bytes")?;
            at_most(Subject::RetryAfter, failure.retry_after_ms.unwrap_or(Millis::ZERO), RETRY_MS_MAX, " ms")?;
        }
        Ok(())
    }

    fn weight_bytes(&self) -> usize {
        self.failures.iter().map(|failure| 24 + failure.error.len()).sum()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let settled: Vec<_> = self.failures.iter().map(|failure| jobs.fail(failure, at)).collect();
        let failed = settled_span(self.failures.iter().map(|failure| failure.job), &settled);
        events.extend(failed.map(|jobs| JobEvent::Failed { jobs }));
        settled
    }
}

impl Jobs {
    fn fail(&mut self, failure: &Failure, at: At) -> Result<Settled, LeaseRefusal> {
        let lease = Lease { job: failure.job, token: failure.token };
        match self.check(lease)? {
            Check::Live => {
                let state = self.change(failure.job, at, |job| job.fail(failure, at)).state;
                Ok(Settled { state, repeated: false })
            }
            Check::Settled(first) => first.repeat(lease, Outcome::Fail, failure.digest()),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::LogTime;

    use crate::tests::*;

    #[test]
    fn a_repeated_fail_gets_the_same_answer_even_after_the_next_claim() {
        let mut log = TestLog::new();
        let old = log.running(job());
        assert_eq!(log.fail(old), settled(JobState::Retryable, false));
        assert_eq!(log.fail(old), settled(JobState::Retryable, REPEATED));
        assert_eq!(log.job(old.job).attempt, 1);
        log.wait(5000).tick();
        let new = log.claim();
        assert_eq!(log.fail(old), settled(JobState::Retryable, REPEATED));
        assert_eq!(log.state(old.job), JobState::Running);
        log.ack(new, "").unwrap();
        assert_eq!(log.fail(old).unwrap_err().to_string(), "stale lease: job 1 is completed");
    }

    #[test]
    fn a_failed_job_is_available_after_its_backoff() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(log.fail(lease), settled(JobState::Retryable, false));
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(6000)));
        log.wait(5000).tick();
        assert_eq!(log.state(lease.job), JobState::Available);
        assert_eq!(log.claim_from(&[], &["h"], 1)[0].attempt, 2);
        assert_eq!(log.history_of(lease.job), ["submitted", "claimed", "failed", "available", "claimed"]);
    }

    #[test]
    fn a_fail_can_set_the_time_of_the_retry() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        log.fail_with(lease, Some(77), false).unwrap();
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(1077)));
    }

    #[test]
    fn a_fail_without_attempts_left_discards_as_exhausted() {
        let mut log = TestLog::new();
        let lease = log.running(NewJob { max_attempts: 1, ..job() });
        assert_eq!(log.fail_with(lease, Some(1), false), settled(JobState::Discarded, false));
        assert_eq!(log.job(lease.job).history.last().unwrap().note, "exhausted");
        assert_eq!(log.job(lease.job).end.error.as_deref(), Some("boom"));
        assert_eq!(log.job(lease.job).completed_token(), Some(lease.token));
    }

    #[test]
    fn a_non_retryable_fail_discards_at_once() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(log.fail_with(lease, None, true), settled(JobState::Discarded, false));
        assert_eq!(log.job(lease.job).history.last().unwrap().note, "non_retryable");
    }
}
