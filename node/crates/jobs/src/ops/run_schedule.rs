//! Run a schedule now, even if it is paused. The run follows the overlap policy and is recorded in the history. It does
//! not affect the schedule's regular times.
//!
//! If the schedule's last job is waiting out its backoff and would block the run, we retry that job instead.

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::{
    JobId, JobState, LogTime, Millis, Name, Subject,
    validation::{Invalid, name},
};
use serde::{Deserialize, Serialize};

use super::{Reply, SubmitRefusal, job_op::JobOp};
use crate::{
    JobOption, Overlap, Schedule, Until,
    job::event::{JobEvent, JobSpan},
    state::{
        Jobs,
        firing::{RunPlan, Trigger},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSchedule {
    pub name: Name,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOutcome {
    pub job: JobId,
    /// When the schedule fires next. `None` if it is paused or has ended.
    pub next_ms: Option<LogTime>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RunRefusal {
    #[error("there is no schedule {name}")]
    Unknown { name: Name },
    #[error("the schedule allows no overlap, and its job {job} is {state}: wait for that job, or cancel it")]
    Overlapped { job: JobId, state: JobState },
    #[error("another job holds the unique key of the schedule")]
    Duplicate,
    #[error("the backlog is full, or the user who set the schedule has reached its share")]
    Full,
    #[error("{0}")]
    Submit(SubmitRefusal),
}

impl JobOp for RunSchedule {
    type Reply = Reply;

    fn describe(&self) -> String {
        format!("run schedule {}", self.name)
    }

    fn validate(&self) -> Result<(), Invalid> {
        name(Subject::ScheduleName, &self.name)
    }

    fn weight_bytes(&self) -> usize {
        16 + self.name.len()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        if let Some(job) = jobs.job_retried_by_run(&self.name) {
            jobs.change(job, at, |job| job.retry(at));
            events.push(JobEvent::Retried { job });
            let next_ms = jobs.schedule(&self.name).and_then(|(_, state)| state.next_ms);
            return Reply::ScheduleRetried(RunOutcome { job, next_ms });
        }
        let outcome = jobs.run_schedule(&self.name, at);
        match &outcome {
            Ok(run) => events.extend(JobSpan::of([run.job]).map(|jobs| JobEvent::Submitted { jobs })),
            Err(refusal) => events.push(JobEvent::Refused { reason: refusal.to_string() }),
        }
        Reply::ScheduleRan(outcome)
    }
}

impl Jobs {
    /// Returns the job that a manual run would retry instead of submitting a new one. That is the schedule's last job,
    /// if it is waiting out its backoff and would block the run.
    ///
    /// If the schedule was replaced since that job was submitted, we do not retry it, because the run supersedes it.
    pub fn job_retried_by_run(&self, name: &str) -> Option<JobId> {
        let (schedule, state) = self.schedule(name)?;
        if !self.format.has(Feature::RunRetries) || state.is_last_job_outdated {
            return None;
        }
        let last = self.live.get(&state.last_job?)?;
        let holds_unique_key = last.options.unique().is_some_and(|unique| unique.until == Until::Finished);
        // Even if overlap is allowed, the last job blocks the run if it holds a unique key or an ordering key.
        let blocks = match schedule.overlap {
            Overlap::Skip => true,
            Overlap::Allow => holds_unique_key || last.options.key().is_some(),
            Overlap::Cancel => false,
        };
        (blocks && last.state == JobState::Retryable).then_some(last.id)
    }

    fn run_schedule(&mut self, name: &Name, at: At) -> Result<RunOutcome, RunRefusal> {
        let unknown = || RunRefusal::Unknown { name: name.clone() };
        let (schedule, state) = self.schedule(name).ok_or_else(unknown)?;
        let next_ms = state.next_ms;
        // Find an unused time, since the history has one row per time. Whole seconds are reserved for regular runs.
        let mut time_ms = at.now;
        while time_ms.0.is_multiple_of(1000) || self.schedules.fire_at(name, time_ms).is_some() {
            time_ms += Millis(1);
        }
        let plan = self.plan_run(name, time_ms, Trigger::Manual, at).ok_or_else(unknown)?;
        self.check_run(schedule, plan, at)?;
        let job = self.fire(name, time_ms, Trigger::Manual, at).ok_or(RunRefusal::Duplicate)?;
        Ok(RunOutcome { job, next_ms })
    }

    /// Refuses a run that would not submit a job. We must check this before the run cancels or replaces another job.
    pub(crate) fn check_run(&self, schedule: &Schedule, plan: RunPlan, at: At) -> Result<(), RunRefusal> {
        let cancelled = match plan {
            RunPlan::Full => return Err(RunRefusal::Full),
            RunPlan::Overlapped(job) => return Err(RunRefusal::Overlapped { job, state: self.live.expect(job).state }),
            RunPlan::CancelAndSubmit(job) | RunPlan::Supersede(job) => self.live.get(&job),
            RunPlan::Submit | RunPlan::SubmitAfter(_) => None,
        };
        // The job that the run cancels is no obstacle if that frees its unique key. In an older log format, a
        // running job keeps the key until it stops, and a time-limited key outlasts its job, unless it is superseded.
        let freeing_its_key = cancelled.filter(|job| {
            let has_period = job.options.unique().is_some_and(|unique| matches!(unique.until, Until::Time { .. }));
            self.format.has(raftdeck_state_machine::Feature::KeysOfHandlers)
                || matches!(plan, RunPlan::Supersede(_))
                || (job.state != JobState::Running && !has_period)
        });
        let queue = &schedule.job.queue;
        let options = &schedule.extras.options;
        for option in options {
            if let JobOption::Unique(unique) = option
                && let Some(holder) = self.holder_for(&schedule.job, options, unique, at.now)
                && freeing_its_key.as_ref().is_none_or(|job| job.id != holder.id)
            {
                return Err(RunRefusal::Duplicate);
            }
        }
        self.check_awaited_batches(queue, options, &mut Vec::new()).map_err(RunRefusal::Submit)
    }
}
