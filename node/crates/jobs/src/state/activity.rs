//! Recent starts and failures of each handler, worker and schedule, which the diagnosis uses to detect problems.
//!
//! Like all statistics, this is not part of the replicated state. Followers track it too, so it survives a failover.

use std::collections::BTreeSet;

use raftdeck_state_machine::{Map, footprint};
use raftdeck_types::{JobId, JobState, LogTime, Millis, Name};

use super::losses::{Losses, Series};
use crate::{
    index::setbacks::Setback,
    job::{HistoryKind, Job},
    limits::{SCHEDULES_MAX, WORKERS_MAX},
};

/// The number of attempts in the [`Outcomes`] window.
const OUTCOME_WINDOW: u32 = 20;

/// A job that starts within this time has barely waited, so its worker must have been idle.
pub(super) const SHORT_WAIT_MS: Millis = Millis(2_000);

/// Recent activity of one flow (queue and handler).
#[derive(Clone, Debug, Default)]
pub struct Activity {
    pub last_start: Option<WorkerEvent>,
    pub last_start_needed_labels: bool,
    pub last_completion_ms: LogTime,
    /// The number of failed or snoozed attempts since the last completion.
    pub setbacks_in_a_row: u64,
    pub last_setback: Option<Setback>,
    /// The number of jobs completed since this replica started counting.
    pub completed: u64,
    pub last_run_ms: Option<Millis>,
    pub losses: Losses,
    pub outcomes: Outcomes,
}

#[derive(Clone, Debug)]
pub struct WorkerEvent {
    pub worker: Name,
    pub at_ms: LogTime,
}

/// Tracks a schedule's discarded jobs since its last completed job.
#[derive(Clone, Copy, Debug)]
pub struct LostRuns {
    pub first_ms: LogTime,
    pub last_job: JobId,
}

footprint!(flat: LostRuns);

/// A sliding window over the outcomes of the last attempts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcomes {
    /// A set bit is a failure, and the lowest bit is the newest attempt.
    bits: u32,
    attempts: u32,
}

impl Outcomes {
    pub fn push(&mut self, has_failed: bool) {
        // Shift in the new outcome, and drop any that has left the window.
        self.bits = (self.bits << 1 | u32::from(has_failed)) % (1 << OUTCOME_WINDOW);
        self.attempts = OUTCOME_WINDOW.min(self.attempts + 1);
    }

    pub fn attempts(self) -> u32 {
        self.attempts
    }

    pub fn failed(self) -> u32 {
        self.bits.count_ones()
    }

    /// Returns whether more than half of the recent attempts have failed, and at least two.
    pub fn mostly_fail(self) -> bool {
        self.failed() > 1 && 2 * self.failed() > self.attempts
    }
}

/// The last job that a worker has started.
#[derive(Clone, Debug)]
pub struct LastStart {
    pub at_ms: LogTime,
    pub queue: Name,
    /// How long the job had been available.
    pub(super) waited_ms: Millis,
    pub(super) priority: u8,
    /// The worker's presence at the time its registration expired.
    pub(super) presence: Presence,
}

/// Whether a worker has registered, or has announced that it is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Unregistered,
    Registered,
    Left,
}

/// Activity that is not specific to one flow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overall {
    /// The last start of each worker.
    pub(super) starts: Map<Name, LastStart>,
    /// The running jobs whose retry was submitted as a new job.
    pub(super) continued: BTreeSet<JobId>,
    /// The lost runs of each schedule. `None` if its last finished job completed.
    pub(super) schedules: Map<Name, Option<LostRuns>>,
}

footprint!(LastStart { queue }, fixed { at_ms, waited_ms, priority, presence });
footprint!(Overall { starts, continued, schedules });

impl Overall {
    /// Records a job as the last one that a worker has started.
    pub(super) fn started(&mut self, worker: &Name, job: &Job, now: LogTime) {
        let start = LastStart {
            at_ms: now,
            queue: job.queue.clone(),
            presence: Presence::Unregistered,
            waited_ms: now - job.available_since_ms(),
            priority: job.priority,
        };
        if let Some(mut last) = self.starts.get_mut(worker) {
            *last = start;
            return;
        }
        // Worker names may be single-use, so clear the map when it is full. Active workers return with their next job.
        if self.starts.len() >= 2 * WORKERS_MAX {
            self.starts = Map::default();
        }
        self.starts.insert(worker.clone(), start);
    }

    /// Records a finished job of a schedule. If the job ends a series of lost runs, returns that series.
    pub(super) fn finished(&mut self, job: &Job, now: LogTime) -> Option<LostRuns> {
        let (name, _) = job.options.scheduled()?;
        let mut recovered = None;
        match job.state {
            JobState::Completed => {
                recovered = self.schedules.get(name).copied().flatten();
                self.schedules.insert(name.clone(), None);
            }
            JobState::Discarded => {
                let first_ms = self.schedules.get(name).copied().flatten().map_or(now, |lost| lost.first_ms);
                self.schedules.insert(name.clone(), Some(LostRuns { first_ms, last_job: job.id }));
            }
            _ => {}
        }
        if self.schedules.len() > SCHEDULES_MAX {
            self.schedules.pop_first();
        }
        recovered
    }
}

impl Activity {
    pub(super) fn started(&mut self, job: &Job, worker: &Name, now: LogTime) {
        self.last_start_needed_labels = job.options.needs().next().is_some();
        self.last_start = Some(WorkerEvent { worker: worker.clone(), at_ms: now });
    }

    pub(super) fn completed(&mut self, job: &Job, attempt: &WorkerEvent, now: LogTime) {
        self.completed += 1;
        self.last_completion_ms = now;
        self.setbacks_in_a_row = 0;
        self.losses.completed(job, &attempt.worker);
        self.outcomes.push(false);
        self.last_run_ms = Some(now - attempt.at_ms);
    }

    /// Records a failed attempt. `attempt` has its worker and start time.
    pub(super) fn failed(&mut self, job: &Job, attempt: &WorkerEvent, now: LogTime) {
        let event = Series::of(job.id, Some(attempt.worker.clone()), self.completed, now);
        let mut since_claim = job.history.iter().rev().take_while(|event| event.what != HistoryKind::Claimed);
        if since_claim.any(|event| event.what == HistoryKind::LeaseExpired) {
            // Count jobs that lost their leases together only once. A dead machine is not the handler's fault.
            if self.losses.workers.as_ref().is_some_and(|lost| lost.last_ms > attempt.at_ms) {
                return;
            }
            self.losses.lost_worker(event.clone());
        }
        self.setbacks_in_a_row += 1;
        self.last_setback = job.setback();
        self.outcomes.push(true);
        self.losses.failed(event);
    }

    pub(super) fn discarded(&mut self, job: &Job, tolerated_ppm: Option<u32>, now: LogTime) {
        let event = Series::of(job.id, None, self.completed, now);
        self.losses.discarded(event, job, tolerated_ppm);
    }
}
