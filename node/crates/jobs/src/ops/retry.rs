//! Retry: makes a waiting job available now. To retry a finished job, the leader adds the job's record and parents.

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::{JobId, JobState, LeaseToken, not_started};
use serde::{Deserialize, Serialize};

use super::{Requeue, Resume, job_op::JobOp};
use crate::{
    job::{event::JobEvent, inputs::MissingResult, options::JobOption},
    state::Jobs,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retry {
    pub job: JobId,
    /// The job's record, if the job has finished.
    pub record: Option<Requeue>,
    /// The state of the finished job's parents. If `None`, the job's conditions are dropped, as in release 0.2.0.
    pub resume: Option<Resume>,
}

impl Retry {
    pub fn of(job: JobId) -> Retry {
        Retry { job, record: None, resume: None }
    }
}

impl From<Requeue> for Retry {
    fn from(record: Requeue) -> Retry {
        Retry { job: record.job.id, record: Some(record), resume: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetryOutcome {
    /// The job is now available.
    Available,
    /// The job was already available, and nothing changed.
    AlreadyAvailable,
    /// The job had finished, and is now waiting for its conditions again.
    Blocked,
    /// The job is now available, even though some of its conditions were not met.
    Overrode,
}

impl RetryOutcome {
    pub fn has_changed(self) -> bool {
        self != Self::AlreadyAvailable
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RetryRefusal {
    #[error("there is no job {job}")]
    UnknownJob { job: JobId },
    #[error("job {job} is already running (token {token})")]
    Running { job: JobId, token: LeaseToken },
    /// The state is `None` if the job finished so long ago that only the state database has it.
    #[error("job {job} {}", finished(*.state))]
    Finished { job: JobId, state: Option<JobState> },
    /// The leader has to read the finished job again.
    #[error("job {job} has changed meanwhile")]
    Outdated { job: JobId },
    /// The state is `None` if the parent was deleted.
    #[error("job {job} depends on job {parent}, which {}", failed(*.state))]
    ParentFailed { job: JobId, parent: JobId, state: Option<JobState> },
    #[error(
        "job {job} depends on a batch that did not end as it requires; retry the jobs of the batch first, or force this one"
    )]
    BatchFailed { job: JobId },
    #[error("job {holder} has the unique key of job {job}; wait for it, or force the retry")]
    NotUnique { job: JobId, holder: JobId },
    #[error("job {job} is {}", not_started(.job.0, .missing))]
    LacksResult { job: JobId, missing: MissingResult },
    #[error("job {job} reads the result of job {parent}, which has not finished; wait for it, or force the retry")]
    AwaitsResult { job: JobId, parent: JobId },
}

impl RetryRefusal {
    /// Returns whether the retry was refused because of another job.
    pub fn holds_back(self) -> bool {
        !matches!(self, Self::UnknownJob { .. } | Self::Running { .. } | Self::Finished { .. } | Self::Outdated { .. })
    }
}

/// Describes a parent's outcome for [`RetryRefusal::ParentFailed`], and says what the user can do.
fn failed(state: Option<JobState>) -> String {
    match state {
        None => "was deleted; force the retry to run without it".into(),
        Some(JobState::Completed) => "did not fail; force the retry to run all the same".into(),
        Some(state) => format!("is {state}; retry that job first, or force this one"),
    }
}

fn finished(state: Option<JobState>) -> String {
    state.map_or_else(|| "finished long ago".into(), |state| format!("is {state}"))
}

impl JobOp for Retry {
    type Reply = Result<RetryOutcome, RetryRefusal>;

    fn describe(&self) -> String {
        format!("retry {}job {}", if self.record.is_some() { "finished " } else { "" }, self.job)
    }

    fn weight_bytes(&self) -> usize {
        let record_bytes = |Requeue { job, .. }: &Requeue| 512 + job.payload_bytes() + job.end.result.len();
        self.record.as_ref().map_or(0, record_bytes)
            + self.resume.as_ref().map_or(0, |resume| resume.parents.weight_bytes())
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let outcome = match (&self.record, &self.resume) {
            (None, _) => jobs.retry(self.job, at),
            (Some(record), None) => jobs.requeue(&record.job, record.read, at),
            (Some(record), Some(resume)) => jobs.resume(record, resume, at),
        };
        if outcome.is_ok_and(RetryOutcome::has_changed) {
            events.push(JobEvent::Retried { job: self.job });
        }
        outcome
    }
}

impl Jobs {
    /// Retries a live job. A finished job is always refused here, because its record may already have been evicted and
    /// the reply must not depend on that.
    pub(super) fn retry(&mut self, id: JobId, at: At) -> Result<RetryOutcome, RetryRefusal> {
        let Some(live) = self.live.get(&id) else {
            if !self.was_submitted(id) {
                return Err(RetryRefusal::UnknownJob { job: id });
            }
            return Err(RetryRefusal::Finished { job: id, state: self.recents.get(id).map(|recent| recent.state) });
        };
        if let Some(lease) = &live.lease {
            return Err(RetryRefusal::Running { job: id, token: lease.token });
        }
        if live.state == JobState::Available {
            return Ok(RetryOutcome::AlreadyAvailable);
        }
        if self.format.has(Feature::RequiredInputs) {
            let needed = live.options.needed_parents();
            let mut awaited = live.options.iter().filter_map(JobOption::awaited_parent);
            if let Some(parent) = awaited.find(|parent| needed.contains(parent)) {
                return Err(RetryRefusal::AwaitsResult { job: id, parent });
            }
        }
        // Retrying a blocked job drops its conditions. Older log formats do not report that in the reply.
        let overrides = live.state == JobState::Blocked && self.format.has(Feature::ParentResults);
        self.change(id, at, |job| job.retry(at));
        Ok(if overrides { RetryOutcome::Overrode } else { RetryOutcome::Available })
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use crate::tests::*;

    #[test]
    fn a_waiting_job_becomes_available_at_once() {
        let mut log = TestLog::new();
        let scheduled = log.submit(NewJob { delay_ms: Millis(60_000), ..job() }).id;
        let retryable = log.running(job());
        log.fail(retryable).unwrap();
        for id in [scheduled, retryable.job] {
            assert_eq!(log.wait(10).retry(id), Ok(RetryOutcome::Available));
            let now = log.machine.now();
            assert_eq!((log.state(id), log.job(id).run_at_ms), (JobState::Available, now));
            assert_eq!(log.retry(id), Ok(RetryOutcome::AlreadyAvailable), "a second retry changes nothing");
        }
        assert_eq!(log.jobs().next_due_ms(), None);
        assert_eq!(log.history_of(scheduled), ["submitted", "retried"]);
        assert_eq!(log.history_of(retryable.job), ["submitted", "claimed", "failed", "retried"]);
        let claimed: Vec<_> = log.claim_from(&[], &["h"], 9).into_iter().map(|job| (job.id, job.attempt)).collect();
        assert_eq!(claimed, [(scheduled, 1), (retryable.job, 2)], "a retry does not reset the number of attempts");
    }

    #[test]
    fn a_retry_does_not_move_a_job_that_is_due() {
        let mut log = TestLog::new();
        let due = log.submit(NewJob { delay_ms: Millis(100), ..job() }).id;
        let later = log.wait(200).submit(job()).id;
        assert_eq!(log.wait(100).retry(due), Ok(RetryOutcome::Available));
        let order: Vec<_> = log.claim_from(&[], &["h"], 9).into_iter().map(|job| job.id).collect();
        assert_eq!(order, [due, later]);
    }

    #[test]
    fn a_retry_of_a_running_finished_or_unknown_job_is_refused() {
        let mut log = TestLog::with_bounds(|bounds| bounds.recent_max = 1);
        let lease = log.running(job());
        let refusal = log.retry(lease.job).unwrap_err();
        assert_eq!(refusal.to_string(), "job 1 is already running (token 2)");
        log.ack(lease, "").unwrap();
        let finished = RetryRefusal::Finished { job: lease.job, state: Some(JobState::Completed) };
        assert_eq!(log.retry(lease.job), Err(finished));
        assert_eq!(finished.to_string(), "job 1 is completed");
        log.write_all();
        assert_eq!(log.retry(lease.job), Err(finished), "the reply does not depend on jobs in memory");
        let other = log.running(job());
        log.ack(other, "").unwrap();
        assert_eq!(log.retry(lease.job).unwrap_err().to_string(), "job 1 finished long ago");
        assert_eq!(log.retry(JobId(9)).unwrap_err().to_string(), "there is no job 9");
    }
}
