//! The measure of a flow: its jobs that have been due and are unfinished, in whatever state.

use std::sync::Arc;

use raftdeck_jobs::{Activity, Backlog, Fire, FlowId, FlowSetbacks, Job, Name};

use super::{
    SEVERAL,
    runs::{StuckRun, StuckRuns},
    trend::Sample,
};
use crate::waiting::Inspection;

/// Available jobs are a backlog once the oldest has this age.
pub(super) const BACKLOG_FROM_MS: u64 = 2_000;

/// The maximum of a flow's sets of labels that are measured.
const BACKLOGS_MAX: usize = 32;

pub(super) struct DueWork<'a> {
    pub(super) inspection: Inspection<'a>,
    pub(super) flow: &'a FlowId,
    pub(super) activity: Option<&'a Activity>,
    /// The jobs that wait for a worker.
    pub(super) backlogs: Vec<Backlog<'a>>,
    /// The jobs that have failed or were snoozed.
    pub(super) setbacks: Option<&'a FlowSetbacks>,
    /// The oldest first.
    pub(super) stuck: &'a [StuckRun<'a>],
}

/// A job that has had a setback.
pub(super) struct Retried {
    pub(super) job: Arc<Job>,
    pub(super) since_ms: u64,
    /// An attempt that is running counts only once it has failed.
    pub(super) age_ms: u64,
}

/// The runs of a schedule that were skipped, because one of its jobs has not finished.
pub(super) struct Skipped {
    pub(super) schedule: Name,
    pub(super) runs: u64,
    pub(super) first_ms: u64,
}

impl Skipped {
    pub(super) fn behind(job: &Job, inspection: Inspection<'_>) -> Option<Skipped> {
        let (schedule, at_ms) = job.options.scheduled()?;
        let (_, state) = inspection.jobs.schedule(schedule)?;
        if state.last_job != Some(job.id) || state.paused.is_some() {
            return None;
        }
        let history = inspection.jobs.schedule_history(schedule);
        let mut skipped =
            history.filter(|(ms, fire)| *ms > at_ms && matches!(fire, Fire::Overlapped | Fire::Duplicate));
        let (first_ms, _) = skipped.next()?;
        let runs = 1 + skipped.count() as u64;
        // The history of a frequent schedule does not reach back to the job.
        let is_whole = inspection.jobs.schedule_history(schedule).next().is_some_and(|(ms, _)| ms <= at_ms);
        Some(Skipped { schedule: schedule.clone(), runs, first_ms: if is_whole { first_ms } else { at_ms } })
    }
}

impl<'a> DueWork<'a> {
    pub(super) fn of(inspection: Inspection<'a>, flow: &'a FlowId, stuck: &'a StuckRuns<'a>) -> DueWork<'a> {
        let jobs = inspection.jobs;
        DueWork {
            inspection,
            flow,
            activity: jobs.activity(&flow.queue, &flow.handler),
            backlogs: jobs.backlogs_of(flow).take(BACKLOGS_MAX).collect(),
            setbacks: jobs.setbacks_of(flow),
            stuck: stuck.get(flow).map_or(&[], Vec::as_slice),
        }
    }

    pub(super) fn jobs(&self) -> u64 {
        let available: u64 = self.backlogs.iter().map(|backlog| backlog.jobs).sum();
        let set_back = self.setbacks.map_or(0, |setbacks| setbacks.jobs() - setbacks.available());
        available + set_back + self.stuck.iter().filter(|run| run.job.setback().is_none()).count() as u64
    }

    pub(super) fn set_back(&self) -> u64 {
        self.setbacks.map_or(0, FlowSetbacks::jobs)
    }

    pub(super) fn sample(&self) -> Sample {
        let totals = self.activity.map(|activity| activity.totals).unwrap_or_default();
        Sample { at_ms: self.inspection.now_ms, unfinished: self.jobs(), totals }
    }

    pub(super) fn backlog_age_ms(&self) -> u64 {
        self.backlogs.iter().map(|backlog| self.inspection.age_ms(backlog.oldest_ms)).max().unwrap_or(0)
    }

    /// Of the jobs with a setback, the few that have been due for longest.
    pub(super) fn oldest_retried(&self) -> Vec<Retried> {
        let oldest = self.setbacks.into_iter().flat_map(FlowSetbacks::oldest_first).take(SEVERAL as usize);
        let retried = oldest.filter_map(|(since_ms, id)| {
            let job = self.inspection.jobs.job(id)?;
            let until_ms = job.lease.as_ref().map_or(self.inspection.now_ms, |lease| lease.claimed_at_ms);
            Some(Retried { job, since_ms, age_ms: until_ms.saturating_sub(since_ms) })
        });
        retried.collect()
    }

    pub(super) fn max_wait_ms(&self) -> u64 {
        self.inspection.max_wait_ms(&self.flow.queue)
    }

    pub(super) fn last_start_ms(&self) -> Option<u64> {
        Some(self.activity?.last_start.as_ref()?.at_ms)
    }

    pub(super) fn last_completion_ms(&self) -> u64 {
        self.activity.map_or(0, |activity| activity.last_completion_ms)
    }

    /// Since when a backlog has had no start.
    pub(super) fn untouched_since_ms(&self, backlog: Backlog<'_>) -> u64 {
        // The starts of the flow may be those of jobs with other labels.
        if backlog.labels().is_empty() {
            backlog.oldest_ms.max(self.last_start_ms().unwrap_or(0))
        } else {
            backlog.oldest_ms
        }
    }
}
