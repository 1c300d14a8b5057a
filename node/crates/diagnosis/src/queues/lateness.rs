//! Decides whether due work is late. It is late if it has stalled, if it is falling behind, or if it is older than the
//! queue's maximum wait and not draining. A *run* is a running attempt at a job.
//!
//! A worker that has not registered cannot announce that it is stopping, so it counts as stopped unless one of its
//! leases expires.

use raftdeck_jobs::{Rate, Setback};
use raftdeck_types::{LogTime, Millis};

use super::{
    SIGNIFICANT_COUNT,
    cause::Cause,
    runs::Symptom,
    trend::Trend,
    work::{DueWork, SkippedRuns},
};
use crate::{
    Severity,
    waiting::{IDLE_MS, Obstacle, Requirements},
};

/// Stalled work is reported after the maximum wait divided by this number.
pub(super) const STALL_DIVISOR: u64 = 3;
/// Paused work is reported after the maximum wait divided by this number.
const PAUSED_DIVISOR: u64 = 20;

/// A few runs that make no progress but hold up no other jobs are reported after this multiple of the maximum wait.
const LONE_RUN_FACTOR: u64 = 4;

#[derive(Clone, Copy, Default)]
pub(super) struct LatenessInput {
    pub(super) now: LogTime,
    pub(super) max_wait_ms: Millis,
    /// The age of the oldest job.
    pub(super) age_ms: Millis,
    /// The severity, if any of the work is older than the maximum wait.
    pub(super) overdue: Option<Severity>,
    pub(super) is_stalled: bool,
    /// The rate limit that holds the work back.
    pub(super) rate_limit: Option<Rate>,
    pub(super) is_reported: bool,
}

/// What we remember about some work between samples.
#[derive(Debug)]
pub(super) struct LatenessTracker {
    pub(super) trend: Trend,
    /// When the work was last draining. For one maximum wait after that, we ignore the work's age, as more batches of
    /// jobs may arrive.
    pub(super) drained_ms: LogTime,
}

impl LatenessTracker {
    pub(super) fn new(work: &DueWork<'_>) -> LatenessTracker {
        let now = work.inspection.now;
        // An old backlog that a new leader finds may be draining. After a restart, we don't even know its last start.
        let is_old = work.backlog_age_ms() >= IDLE_MS;
        LatenessTracker {
            trend: Trend::new(work.sample(), now - work.backlog_age_ms()),
            drained_ms: if is_old { work.last_start_ms().unwrap_or(now) } else { LogTime::ZERO },
        }
    }

    /// Returns the severity if the work is late, and `None` otherwise.
    pub(super) fn evaluate(&mut self, input: LatenessInput) -> Option<Severity> {
        let LatenessInput { now, max_wait_ms, age_ms, overdue, is_stalled, rate_limit, is_reported } = input;
        let severity = overdue.unwrap_or(Severity::Warning);
        if is_stalled {
            return Some(severity);
        }
        if max_wait_ms == Millis::MAX {
            return None;
        }
        if self.trend.falls_behind(age_ms, max_wait_ms, rate_limit) {
            return Some(severity);
        }
        if self.trend.drains(rate_limit) || (!is_reported && self.trend.may_drain(rate_limit)) {
            self.drained_ms = now;
            // Keep a reported problem open, as a warning, until the work has caught up.
            return is_reported.then_some(Severity::Warning);
        }
        // The work is not draining. Overdue work is late unless it was draining recently. If nothing is overdue, a
        // reported problem stays open until completions keep up with arrivals.
        let is_late = match overdue {
            Some(_) => is_reported || now - self.drained_ms >= max_wait_ms,
            None => is_reported && !self.trend.keeps_up(),
        };
        is_late.then_some(severity)
    }
}

impl LatenessInput {
    pub(super) fn new(work: &DueWork<'_>, cause: &Cause<'_>, trend: &Trend, is_reported: bool) -> LatenessInput {
        let retried_ms = work.oldest_retried().first().map_or(Millis::ZERO, |retried| retried.age_ms);
        let silent_ms = work.overdue_runs().next().map_or(Millis::ZERO, |run| work.inspection.age_ms(run.since_ms));
        LatenessInput {
            now: work.inspection.now,
            max_wait_ms: work.max_wait_ms(),
            age_ms: work.backlog_age_ms().max(retried_ms).max(silent_ms),
            overdue: overdue(work),
            is_stalled: is_stalled(work, cause, trend),
            rate_limit: cause.rate_limit(),
            is_reported,
        }
    }
}

/// Returns the severity of any work that is older than the maximum wait. A few stragglers, or runs that may still
/// complete, only cause a warning.
fn overdue(work: &DueWork<'_>) -> Option<Severity> {
    let inspection = work.inspection;
    let max_wait_ms = work.max_wait_ms();
    let retried = work.oldest_retried();
    let overdue_retries = retried.iter().filter(|retried| retried.age_ms >= max_wait_ms).count() as u64;
    // Jobs that snooze while others complete are less urgent than failing jobs.
    let only_snooze = retried.iter().all(|retried| retried.job.setback() == Some(Setback::Snoozed))
        && inspection.age_ms(work.last_completion_ms()) < max_wait_ms;
    // Find out for how long a retried or stuck job has made its schedule skip runs.
    let runs = &work.runs[..work.runs.len().min(SIGNIFICANT_COUNT as usize)];
    let silent_jobs = runs.iter().filter(|run| run.symptom != Symptom::Overruns).map(|run| run.job);
    let blocking_jobs = retried.iter().map(|retried| &*retried.job).chain(silent_jobs);
    let skipped_ms = blocking_jobs
        .filter_map(|job| Some(inspection.age_ms(SkippedRuns::blocked_by(job, inspection)?.first_ms)))
        .max();
    let has_waited_too_long = work.backlog_age_ms().max(skipped_ms.unwrap_or(Millis::ZERO)) >= max_wait_ms;
    let many_keep_failing = overdue_retries >= SIGNIFICANT_COUNT && !only_snooze;
    if has_waited_too_long || many_keep_failing {
        return Some(Severity::Critical);
    }
    let lone_run_ms = LONE_RUN_FACTOR * max_wait_ms;
    let has_long_run = work.overdue_runs().count() as u64 >= SIGNIFICANT_COUNT
        || runs.iter().any(|run| run.symptom == Symptom::Overruns || inspection.age_ms(run.since_ms) >= lone_run_ms);
    (overdue_retries > 0 || has_long_run).then_some(Severity::Warning)
}

/// Returns whether the work has stalled. We allow part of the maximum wait, unless nobody can run the work.
fn is_stalled(work: &DueWork<'_>, cause: &Cause<'_>, trend: &Trend) -> bool {
    let inspection = work.inspection;
    let max_wait_ms = work.max_wait_ms();
    let allowed_ms = max_wait_ms / STALL_DIVISOR;
    let without_completion_ms = |since_ms: LogTime| inspection.age_ms(since_ms.max(work.last_completion_ms()));
    match cause {
        Cause::Waiting(backlog, obstacle) => {
            let stalled_ms = inspection.age_ms(work.stalled_since_ms(*backlog));
            match obstacle {
                Obstacle::QuietWorker(_) | Obstacle::Unavailable(_) => true,
                // Workers that stopped cleanly may return in time, so only warn in the last third of the maximum wait.
                Obstacle::NoWorker { .. } | Obstacle::OtherQueues(_) | Obstacle::OtherQueueOfTask(_) => {
                    let have_stopped = inspection.have_workers_stopped(Requirements::of(*backlog, &backlog.labels()));
                    stalled_ms >= if have_stopped { max_wait_ms - allowed_ms } else { IDLE_MS }
                }
                Obstacle::Paused => stalled_ms >= max_wait_ms / PAUSED_DIVISOR,
                Obstacle::BusyWorkers { with: Some(_) } => stalled_ms >= allowed_ms,
                Obstacle::BusyWorkers { with: None } | Obstacle::RunningLimit(_) | Obstacle::RateLimit(_) => false,
            }
        }
        Cause::Retried(retried) => {
            let limit_ms = if retried.job.setback() == Some(Setback::Snoozed) { allowed_ms } else { IDLE_MS };
            // Retries count as a stall if every attempt fails and nothing completes, or if they block a schedule.
            let affects_all = work.all_attempts_fail() && work.jobs() + work.held() >= SIGNIFICANT_COUNT;
            let blocks_schedule =
                retried.age_ms >= allowed_ms && SkippedRuns::blocked_by(&retried.job, inspection).is_some();
            (affects_all && without_completion_ms(retried.since_ms) >= limit_ms) || blocks_schedule
        }
        Cause::Stuck(run) => {
            // If jobs arrive this fast, the runs cannot keep up even if they are meant to take long.
            let is_flooded = work.waiting() >= SIGNIFICANT_COUNT * work.runs.len() as u64 && trend.grows();
            let limit_ms = if is_flooded { allowed_ms } else { max_wait_ms };
            let holds_up_jobs = work.backlog_age_ms() >= IDLE_MS || work.held() > 0;
            (holds_up_jobs && without_completion_ms(run.since_ms) >= limit_ms) || run.symptom == Symptom::IgnoresCancel
        }
    }
}
