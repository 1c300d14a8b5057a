//! Report: a worker records steps, progress and log lines under its lease.

use raftdeck_state_machine::At;
use raftdeck_types::{
    Progress, Subject,
    validation::{Invalid, at_most, name},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::{event::JobEvent, options::JobOption},
    limits::{LOG_LINE_BYTES_MAX, LOG_LINES_MAX, STEP_BYTES_MAX, STEPS_MAX},
    state::{
        Jobs,
        lease::{Check, Lease, LeaseRefusal},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub lease: Lease,
    /// The progress made since the last report.
    pub progress: Box<Progress>,
}

/// Why a report was refused. No part of a refused report is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ReportRefusal {
    #[error(transparent)]
    Lease(#[from] LeaseRefusal),
    #[error("the job would have {steps} steps of {bytes} bytes, the limits are {STEPS_MAX} and {STEP_BYTES_MAX}")]
    TooLarge { steps: usize, bytes: usize },
}

pub(crate) fn validate_progress(progress: &Progress) -> Result<(), Invalid> {
    let Progress { steps, done, total, log } = progress;
    at_most(Subject::ListOfSteps, steps.len(), STEPS_MAX, " steps")?;
    steps.keys().try_for_each(|step| name(Subject::StepName, step))?;
    at_most(Subject::SumOfSteps, progress.step_bytes(), STEP_BYTES_MAX, " bytes")?;
    at_most(Subject::Progress, done, total, "")?;
    at_most(Subject::Log, log.len(), LOG_LINES_MAX, " lines")?;
    log.iter().try_for_each(|line| at_most(Subject::LogLine, line.len(), LOG_LINE_BYTES_MAX, " bytes"))
}

impl JobOp for Report {
    type Reply = Result<(), ReportRefusal>;

    fn describe(&self) -> String {
        format!("record the progress of job {}", self.lease.job)
    }

    fn validate(&self) -> Result<(), Invalid> {
        validate_progress(&self.progress)
    }

    fn weight_bytes(&self) -> usize {
        32 + self.progress.bytes()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        let Check::Live = jobs.check(self.lease)? else { return Err(jobs.stale(self.lease).into()) };
        let mut progress = jobs.live.expect(self.lease.job).options.progress().cloned().unwrap_or_default();
        progress.add((*self.progress).clone());
        let (steps, bytes) = (progress.steps.len(), progress.step_bytes());
        if steps > STEPS_MAX || bytes > STEP_BYTES_MAX {
            return Err(ReportRefusal::TooLarge { steps, bytes });
        }
        jobs.change(self.lease.job, at, |job| {
            // The log is bounded, so adding lines may have dropped the oldest ones. Record how many.
            job.count_dropped_lines(job.log().len() + self.progress.log.len() - progress.log.len());
            job.options.set(JobOption::Progress(Box::new(progress)));
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::*;

    fn step(log: &mut TestLog, lease: Lease, name: &str, value: impl Into<Bytes>) -> Option<String> {
        let progress = Box::new(Progress { steps: [(name.into(), value.into())].into(), ..Progress::default() });
        log.apply(Op::Report(Report { lease, progress })).refusal()
    }

    #[test]
    fn the_next_attempt_gets_the_steps_that_were_recorded_under_a_lease() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(step(&mut log, lease, "fetch", "17"), None);
        log.wait(30_000).tick();
        assert_eq!(step(&mut log, lease, "late", "").unwrap(), "stale lease: job 1 is retryable");
        log.wait(5_000).tick();
        assert_eq!(log.claim_from(&[], &["h"], 1)[0].steps, [("fetch".into(), "17".into())].into());
    }

    #[test]
    fn the_steps_of_a_job_are_limited_together() {
        let mut log = TestLog::new();
        let lease = log.running(job());
        assert_eq!(step(&mut log, lease, "a", vec![0; STEP_BYTES_MAX - 1]), None);
        let refusal = step(&mut log, lease, "b", "");
        assert_eq!(refusal.unwrap(), "the job would have 2 steps of 65537 bytes, the limits are 100 and 65536");
    }
}
