//! The last starts and failures of each handler, worker and schedule, from which problems are diagnosed.
//!
//! Like the statistics that hold them, they are no part of the state. Followers keep them too, so they outlast a failover.

use std::collections::BTreeSet;

use raftdeck_machine::{Map, footprint};
use raftdeck_types::{JobId, JobState, Name};

use super::losses::{Losses, Poison, Series};
use crate::{
    job::{HistoryKind, Job},
    limits::{SCHEDULES_MAX, WORKERS_MAX},
};

const OUTCOMES_KEPT: u32 = 20;

/// One expired lease is no fault of its job.
const POISON_FROM: u32 = 2;

/// A worker that waits for jobs starts one within this time.
pub(super) const NEW_MS: u64 = 2_000;

/// Of the jobs of one queue and handler.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    pub last_start: Option<WorkerEvent>,
    pub last_start_needed_labels: bool,
    /// When a job last started that no idle worker had been waiting for.
    pub last_late_start_ms: u64,
    /// When an attempt last ended.
    pub last_end_ms: u64,
    pub totals: Totals,
    pub losses: Losses,
    /// The last lease that expired.
    pub last_loss: Option<WorkerEvent>,
    pub has_completed_since_loss: bool,
    /// Of the attempts that have completed.
    pub longest_run_ms: Option<u64>,
    pub outcomes: Outcomes,
    pub failures: Option<FailureSeries>,
}

/// The attempts since this replica began to count.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub started: u64,
    pub completed: u64,
    pub ended: u64,
    /// The sum of the run times of those that have ended.
    pub run_ms: u64,
}

#[derive(Clone, Debug)]
pub struct WorkerEvent {
    pub worker: Name,
    pub at_ms: u64,
}

/// The latest series of failed attempts.
#[derive(Clone, Copy, Debug)]
pub struct FailureSeries {
    pub first_ms: u64,
    pub last_ms: u64,
    pub last_job: JobId,
}

/// The failed attempts of a schedule since its last completed job.
#[derive(Clone, Copy, Debug)]
pub struct ScheduleFailures {
    pub first_ms: u64,
    pub attempts: u64,
    pub has_discarded: bool,
    pub last_job: JobId,
}

footprint!(flat: ScheduleFailures);

/// How the last attempts have ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcomes {
    /// A set bit is a failure, and the lowest bit is the newest attempt.
    bits: u32,
    attempts: u32,
}

impl Outcomes {
    pub fn push(&mut self, has_failed: bool) {
        self.bits = (self.bits << 1 | u32::from(has_failed)) % (1 << OUTCOMES_KEPT);
        self.attempts = OUTCOMES_KEPT.min(self.attempts + 1);
    }

    pub fn attempts(self) -> u32 {
        self.attempts
    }

    pub fn failed(self) -> u32 {
        self.bits.count_ones()
    }

    pub fn successes_in_a_row(self) -> u32 {
        self.bits.trailing_zeros().min(self.attempts)
    }
}

/// The last job that a worker has started.
#[derive(Clone, Debug)]
pub struct LastStart {
    pub at_ms: u64,
    pub queue: Name,
    /// How long the job had been available.
    pub(super) waited_ms: u64,
    pub(super) priority: u8,
    /// As of the end of its registration.
    pub(super) presence: Presence,
}

/// What a worker has last said about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Unregistered,
    Registered,
    Left,
}

/// What is kept across queues and handlers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overall {
    /// The last start of each worker.
    pub(super) starts: Map<Name, LastStart>,
    /// The last failed job of each [`Activity`], until an operator cancels or deletes it.
    pub(super) failed_jobs: BTreeSet<JobId>,
    pub(super) schedules: Map<Name, ScheduleFailures>,
}

footprint!(LastStart { queue }, fixed { at_ms, waited_ms, priority, presence });
footprint!(Overall { starts, failed_jobs, schedules });

impl Overall {
    pub(super) fn started(&mut self, worker: &Name, job: &Job, now_ms: u64) {
        let start = LastStart {
            at_ms: now_ms,
            queue: job.queue.clone(),
            presence: Presence::Unregistered,
            waited_ms: now_ms.saturating_sub(job.run_at_ms),
            priority: job.priority,
        };
        if let Some(mut last) = self.starts.get_mut(worker) {
            *last = start;
            return;
        }
        // Names may be used only once. The workers that are alive enter again with their next job.
        if self.starts.len() >= 2 * WORKERS_MAX {
            self.starts = Map::default();
        }
        self.starts.insert(worker.clone(), start);
    }

    pub(super) fn attempt_ended(&mut self, job: &Job, now_ms: u64) {
        let Some((name, _)) = job.options.scheduled() else { return };
        let first = ScheduleFailures { first_ms: now_ms, attempts: 0, has_discarded: false, last_job: job.id };
        match job.state {
            JobState::Completed => _ = self.schedules.insert(name.clone(), first),
            JobState::Retryable | JobState::Discarded => {
                let mut failures = self.schedules.or_insert_with(name.clone(), || first);
                if failures.attempts == 0 {
                    failures.first_ms = now_ms;
                }
                failures.attempts += 1;
                failures.has_discarded |= job.state == JobState::Discarded;
                failures.last_job = job.id;
            }
            _ => {}
        }
        if self.schedules.len() > SCHEDULES_MAX {
            self.schedules.pop_first();
        }
    }
}

impl Activity {
    pub(super) fn completed(&mut self, job: JobId, worker: &Name, run_ms: u64) {
        self.totals.completed += 1;
        self.losses.completed(job, worker);
        self.outcomes.push(false);
        self.has_completed_since_loss = true;
        self.longest_run_ms = self.longest_run_ms.max(Some(run_ms));
    }

    /// Without an attempt, the job has expired while it waited.
    pub(super) fn failed(&mut self, job: &Job, attempt: Option<&WorkerEvent>, now_ms: u64, overall: &mut Overall) {
        let mut first_ms = now_ms;
        if let Some(before) = self.failures {
            if !overall.failed_jobs.remove(&before.last_job) {
                // An operator has dealt with the failures before this one.
                self.outcomes = Outcomes::default();
                self.losses = Losses::default();
            } else if 4 * self.outcomes.failed() > self.outcomes.attempts() || self.outcomes.successes_in_a_row() == 0 {
                // Occasional failures are no series: it would seem to have begun long ago.
                first_ms = before.first_ms;
            }
        }
        self.failures = Some(FailureSeries { first_ms, last_ms: now_ms, last_job: job.id });
        overall.failed_jobs.insert(job.id);

        let event = Series::of(job.id, attempt.map(|attempt| attempt.worker.clone()), self.totals.completed, now_ms);
        if job.state == JobState::Discarded {
            self.losses.discarded(event.clone());
        }
        let Some(attempt) = attempt else { return };
        let mut since_claim = job.history.iter().rev().take_while(|event| event.what != HistoryKind::Claimed);
        let is_lost = since_claim.any(|event| event.what == HistoryKind::LeaseExpired);
        // The jobs that ran together count once: a dead machine is no fault of their handler.
        if !is_lost || self.last_loss.as_ref().is_none_or(|loss| loss.at_ms <= attempt.at_ms) {
            self.outcomes.push(true);
            self.losses.failed(event);
        }
        if is_lost {
            self.lost(job, &attempt.worker, now_ms);
        }
    }

    fn lost(&mut self, job: &Job, worker: &Name, now_ms: u64) {
        self.last_loss = Some(WorkerEvent { worker: worker.clone(), at_ms: now_ms });
        self.has_completed_since_loss = false;
        let in_a_row = job
            .history
            .iter()
            .rev()
            .take_while(|event| !matches!(event.what, HistoryKind::Failed | HistoryKind::TimedOut));
        let mut poison = Poison { job: job.id, lost_attempts: 0, first_ms: now_ms, last_ms: now_ms };
        for expiry in in_a_row.filter(|event| event.what == HistoryKind::LeaseExpired) {
            poison.lost_attempts += 1;
            poison.first_ms = expiry.at_ms;
        }
        if poison.lost_attempts >= POISON_FROM {
            self.losses.poison = Some(poison);
        }
    }
}
