//! Measures a flow's due work: the jobs that have come due and are still unfinished, in any state.
//!
//! A *flow* is the jobs of one queue and handler. A *setback* is an attempt that failed, snoozed its job, or lost its
//! worker.

use std::sync::Arc;

use raftdeck_jobs::{Activity, Backlog, Fire, FlowId, FlowSetbacks, Job, Name, Setback};
use raftdeck_types::{LogTime, Millis};

use super::{
    SIGNIFICANT_COUNT,
    runs::{LongRun, LongRuns},
    trend::Sample,
};
use crate::waiting::Inspection;

/// Available jobs count as a backlog once the oldest has waited this long.
pub(super) const BACKLOG_FROM_MS: Millis = Millis(2_000);

/// Maximum number of backlogs (one per set of labels) that we measure for a flow.
const BACKLOGS_MAX: usize = 32;

pub(super) struct DueWork<'a> {
    pub(super) inspection: Inspection<'a>,
    pub(super) flow: &'a FlowId,
    pub(super) activity: Option<&'a Activity>,
    /// The jobs that wait for a worker.
    pub(super) backlogs: Vec<Backlog<'a>>,
    /// The jobs that have failed or were snoozed.
    pub(super) setbacks: Option<&'a FlowSetbacks>,
    /// The flow's long runs, oldest first.
    pub(super) runs: &'a [LongRun<'a>],
    /// When a limit last held these jobs back.
    pub(super) limited_ms: LogTime,
    /// Whether the flow was late in the last step, or under the previous leader.
    pub(super) was_late: bool,
}

pub(super) struct RetriedJob {
    pub(super) job: Arc<Job>,
    pub(super) since_ms: LogTime,
    /// How long the job has been due. A running attempt is not counted until it has failed. Time spent waiting for a
    /// rate limit is not counted either, unless all attempts fail.
    pub(super) age_ms: Millis,
}

/// The runs that a schedule has skipped because its last job has not finished.
pub(super) struct SkippedRuns {
    pub(super) schedule: Name,
    pub(super) runs: u64,
    pub(super) first_ms: LogTime,
}

impl SkippedRuns {
    /// Returns the runs that were skipped because of this job. `None` if there are none, or the schedule is paused.
    pub(super) fn blocked_by(job: &Job, inspection: Inspection<'_>) -> Option<SkippedRuns> {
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
        // The history of a frequent schedule may no longer reach back to the job.
        let history_is_complete = inspection.jobs.schedule_history(schedule).next().is_some_and(|(ms, _)| ms <= at_ms);
        Some(SkippedRuns {
            schedule: schedule.clone(),
            runs,
            first_ms: if history_is_complete { first_ms } else { at_ms },
        })
    }
}

impl<'a> DueWork<'a> {
    pub(super) fn measure(inspection: Inspection<'a>, flow: &'a FlowId, runs: &'a LongRuns<'a>) -> DueWork<'a> {
        let jobs = inspection.jobs;
        DueWork {
            inspection,
            flow,
            activity: jobs.activity(&flow.queue, &flow.handler),
            backlogs: jobs.backlogs_of(flow).take(BACKLOGS_MAX).collect(),
            setbacks: jobs.setbacks_of(flow),
            runs: runs.get(flow).map_or(&[], Vec::as_slice),
            limited_ms: LogTime::ZERO,
            was_late: false,
        }
    }

    pub(super) fn waiting(&self) -> u64 {
        self.backlogs.iter().map(|backlog| backlog.jobs).sum()
    }

    /// Returns the number of the queue's jobs that wait behind their ordering keys.
    pub(super) fn held(&self) -> u64 {
        self.inspection.jobs.held_in(&self.flow.queue)
    }

    /// Returns the number of due jobs: those that wait, have had a setback, or have been running for too long. We
    /// subtract the overlaps, so that each job counts once.
    pub(super) fn jobs(&self) -> u64 {
        let retrying = self.setbacks.map_or(0, |setbacks| setbacks.jobs() - setbacks.available());
        self.waiting() + retrying + self.overdue_runs().filter(|run| run.job.setback().is_none()).count() as u64
    }

    /// Iterates over the long runs that have lasted for at least the maximum wait.
    pub(super) fn overdue_runs(&self) -> impl Iterator<Item = &'a LongRun<'a>> {
        let max_wait_ms = self.max_wait_ms();
        self.runs.iter().take_while(move |run| self.inspection.age_ms(run.since_ms) >= max_wait_ms)
    }

    pub(super) fn sample(&self) -> Sample {
        let completed = self.activity.map_or(0, |activity| activity.completed);
        // Include held jobs. Each completion admits the key's next job, so the flow alone would never seem to drain.
        Sample { at_ms: self.inspection.now, unfinished: self.jobs() + self.held(), completed }
    }

    pub(super) fn backlog_age_ms(&self) -> Millis {
        self.backlogs.iter().map(|backlog| self.inspection.age_ms(backlog.oldest_ms)).max().unwrap_or(Millis::ZERO)
    }

    /// Returns the few jobs with setbacks that have been due for the longest.
    pub(super) fn oldest_retried(&self) -> Vec<RetriedJob> {
        let oldest = self.setbacks.into_iter().flat_map(FlowSetbacks::oldest_first).take(SIGNIFICANT_COUNT as usize);
        let retried = oldest.filter_map(|(since_ms, id)| {
            let job = self.inspection.jobs.job(id)?;
            // Once another worker runs the job, a single lost worker needs no further action.
            if job.lease.is_some() && job.setback() == Some(Setback::LostWorker) && job.lost_attempts() == 1 {
                return None;
            }
            let mut until_ms = job.lease.as_ref().map_or(self.inspection.now, |lease| lease.claimed_at_ms);
            if self.inspection.jobs.queue_limits(&job.queue).has_rate() && !self.all_attempts_fail() {
                until_ms = until_ms.min(job.run_at_ms);
            }
            Some(RetriedJob { job, since_ms, age_ms: until_ms - since_ms })
        });
        retried.collect()
    }

    /// Returns whether the flow's last several attempts have all had setbacks.
    pub(super) fn all_attempts_fail(&self) -> bool {
        let (in_a_row, completed) =
            self.activity.map_or((0, 0), |activity| (activity.setbacks_in_a_row, activity.completed));
        // A restart forgets the failures, so assume that they continue until we see a completion.
        in_a_row >= SIGNIFICANT_COUNT || (self.was_late && completed == 0)
    }

    /// Returns whether the queue has a per-key rate limit. Jobs then only enter the flow once that limit lets them
    /// start, and may already be old at that point.
    pub(super) fn has_key_rate(&self) -> bool {
        self.inspection.jobs.queue_limits(&self.flow.queue).rate_per_key.is_some()
    }

    pub(super) fn max_wait_ms(&self) -> Millis {
        self.inspection.max_wait_ms(&self.flow.queue)
    }

    pub(super) fn last_start_ms(&self) -> Option<LogTime> {
        Some(self.activity?.last_start.as_ref()?.at_ms)
    }

    pub(super) fn last_completion_ms(&self) -> LogTime {
        self.activity.map_or(LogTime::ZERO, |activity| activity.last_completion_ms)
    }

    /// Returns since when none of a backlog's jobs has started, even though the queue's limits allowed it.
    pub(super) fn stalled_since_ms(&self, backlog: Backlog<'_>) -> LogTime {
        // Ignore the flow's last start if the backlog needs labels. That job may have needed different ones.
        let last_start_ms = if backlog.labels().is_empty() { self.last_start_ms() } else { None };
        backlog.oldest_ms.max(self.limited_ms).max(last_start_ms.unwrap_or(LogTime::ZERO))
    }
}
