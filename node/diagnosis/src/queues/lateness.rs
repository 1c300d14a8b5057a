//! The one rule for due work: it is late if it stands still, grows too fast, or is older than the maximum wait and does not drain.

use raftdeck_jobs::Setback;

use super::{
    SEVERAL,
    cause::Cause,
    runs::Symptom,
    trend::Trend,
    work::{DueWork, Skipped},
};
use crate::{
    Severity,
    waiting::{Demand, IDLE_MS, Leave, Obstacle},
};

/// Work that was seen draining is calm for at least this long, for example while another bulk arrives.
const CALM_MS_MIN: u64 = 120_000;

/// Work may stand still for this part of its maximum wait, and paused work for that part.
pub(super) const STANDSTILL_DIVISOR: u64 = 3;
const PAUSED_DIVISOR: u64 = 20;

/// A single run may just be a long one, so it gets this many times the maximum wait.
const LONE_RUN_FACTOR: u64 = 4;

#[derive(Clone, Copy, Default)]
pub(super) struct Situation {
    pub(super) now_ms: u64,
    pub(super) max_wait_ms: u64,
    /// The age of the oldest job.
    pub(super) age_ms: u64,
    pub(super) overdue: Option<Severity>,
    /// Nothing has moved for longer than its cause accounts for.
    pub(super) stands_still: bool,
    /// How long completions may be apart while it drains.
    pub(super) interval_ms: u64,
    /// Starts per second, if a rate limit holds it back.
    pub(super) rate_limit: Option<f64>,
    pub(super) is_known: bool,
}

#[derive(Debug)]
pub(super) struct Watch {
    pub(super) trend: Trend,
    /// Until then, its age alone makes it no problem.
    pub(super) calm_until_ms: u64,
}

impl Watch {
    pub(super) fn of(work: &DueWork<'_>) -> Watch {
        let now_ms = work.inspection.now_ms;
        // An old backlog that a new leader finds may be draining. After a restart, not even its last start is known.
        let moved_ms = work.last_start_ms().unwrap_or(now_ms);
        let calm_until_ms = moved_ms.saturating_add(work.max_wait_ms().min(CALM_MS_MIN * 2));
        Watch {
            trend: Trend::new(work.sample(), now_ms - work.backlog_age_ms()),
            calm_until_ms: if work.backlog_age_ms() >= IDLE_MS { calm_until_ms } else { 0 },
        }
    }

    pub(super) fn judge(&mut self, situation: Situation) -> Option<Severity> {
        let Situation { now_ms, max_wait_ms, age_ms, overdue, stands_still, interval_ms, rate_limit, is_known } =
            situation;
        let severity = overdue.unwrap_or(Severity::Warning);
        if stands_still {
            return Some(severity);
        }
        if max_wait_ms == u64::MAX {
            return None;
        }
        let is_passed_over = age_ms >= max_wait_ms / STANDSTILL_DIVISOR && self.trend.piles_up(age_ms);
        if is_passed_over || self.trend.will_exceed(max_wait_ms, rate_limit) {
            return Some(severity);
        }
        if self.trend.drains() {
            self.calm_until_ms = now_ms.saturating_add(CALM_MS_MIN.max(interval_ms.saturating_mul(2)));
            // An outage lasts until its work has caught up.
            return is_known.then_some(Severity::Warning);
        }
        let is_late = match overdue {
            Some(_) => is_known || now_ms >= self.calm_until_ms,
            None => is_known && !self.trend.is_level(),
        };
        is_late.then_some(severity)
    }
}

impl Situation {
    pub(super) fn of(work: &DueWork<'_>, cause: &Cause<'_>, is_known: bool) -> Situation {
        let mut situation = Situation {
            now_ms: work.inspection.now_ms,
            max_wait_ms: work.max_wait_ms(),
            age_ms: work.backlog_age_ms().max(work.oldest_retried().first().map_or(0, |retried| retried.age_ms)),
            overdue: overdue(work),
            stands_still: stands_still(work, cause),
            interval_ms: work.activity.and_then(|activity| activity.longest_run_ms).unwrap_or(0),
            rate_limit: None,
            is_known,
        };
        if let Cause::Waiting(_, Obstacle::RateLimit(rate)) = cause {
            situation.interval_ms = situation.interval_ms.max(rate.period_ms);
            situation.rate_limit = Some(1000.0 * f64::from(rate.jobs) / rate.period_ms as f64);
        }
        situation
    }
}

/// How bad the work is that is older than the maximum wait. A few stragglers, and runs that may yet complete, are only a warning.
fn overdue(work: &DueWork<'_>) -> Option<Severity> {
    let inspection = work.inspection;
    let max_wait_ms = work.max_wait_ms();
    let retried = work.oldest_retried();
    let overdue_retries = retried.iter().filter(|retried| retried.age_ms >= max_wait_ms).count() as u64;
    // A handler that completes other jobs may mean to postpone these for long.
    let may_be_meant = retried.iter().all(|retried| retried.job.setback() == Some(Setback::Snoozed))
        && inspection.age_ms(work.last_completion_ms()) < max_wait_ms;
    let oldest_runs = || work.stuck.iter().take(SEVERAL as usize);
    let begun = retried
        .iter()
        .map(|retried| &*retried.job)
        .chain(oldest_runs().filter(|run| run.symptom != Symptom::Overruns).map(|run| run.job));
    let skipped_ms = begun.filter_map(|job| Some(inspection.age_ms(Skipped::behind(job, inspection)?.first_ms))).max();
    if work.backlog_age_ms().max(skipped_ms.unwrap_or(0)) >= max_wait_ms
        || (overdue_retries >= SEVERAL && !may_be_meant)
    {
        return Some(Severity::Critical);
    }
    let runs_beyond = |ms: u64| oldest_runs().filter(|run| inspection.age_ms(run.since_ms) >= ms).count() as u64;
    let has_overdue_runs = oldest_runs().any(|run| run.symptom == Symptom::Overruns)
        || runs_beyond(max_wait_ms) >= SEVERAL
        || runs_beyond(max_wait_ms.saturating_mul(LONE_RUN_FACTOR)) > 0;
    (overdue_retries > 0 || has_overdue_runs).then_some(Severity::Warning)
}

/// Work that nobody can run stands still as soon as it is judged. Other work gets a part of its maximum wait.
fn stands_still(work: &DueWork<'_>, cause: &Cause<'_>) -> bool {
    let inspection = work.inspection;
    let allowed_ms = work.max_wait_ms() / STANDSTILL_DIVISOR;
    let without_completion_ms = |since_ms: u64| inspection.age_ms(since_ms.max(work.last_completion_ms()));
    let blocks_schedule = |job, age_ms: u64| age_ms >= allowed_ms && Skipped::behind(job, inspection).is_some();
    match cause {
        Cause::Waiting(backlog, obstacle) => {
            let untouched_ms = inspection.age_ms(work.untouched_since_ms(*backlog));
            match obstacle {
                Obstacle::QuietWorker(_) | Obstacle::Unavailable(_) => true,
                Obstacle::NoWorker { .. } | Obstacle::OtherQueues(_) => {
                    match inspection.leave(Demand::of(*backlog, &backlog.labels()), backlog.oldest_ms) {
                        None => true,
                        Some(Leave::Stopped) => untouched_ms >= allowed_ms,
                        Some(Leave::UntilNextBatch) => untouched_ms >= work.max_wait_ms(),
                    }
                }
                Obstacle::Paused => untouched_ms >= work.max_wait_ms() / PAUSED_DIVISOR,
                Obstacle::BusyWorkers { with: Some(_) } => untouched_ms >= allowed_ms,
                Obstacle::BusyWorkers { with: None } | Obstacle::RunningLimit(_) | Obstacle::RateLimit(_) => false,
            }
        }
        Cause::Retried(retried) => {
            let in_a_row = work.activity.map_or(0, |activity| activity.setbacks_in_a_row);
            let limit_ms = if retried.job.setback() == Some(Setback::Snoozed) { allowed_ms } else { IDLE_MS };
            let affects_all = in_a_row.min(work.jobs()) >= SEVERAL;
            (affects_all && without_completion_ms(retried.since_ms) >= limit_ms)
                || blocks_schedule(&retried.job, retried.age_ms)
        }
        Cause::Stuck(run) => {
            let affects_others = work.backlog_age_ms() >= IDLE_MS || work.jobs() >= SEVERAL;
            run.symptom == Symptom::IgnoresCancel
                || (affects_others && without_completion_ms(run.since_ms) >= allowed_ms)
                || blocks_schedule(run.job, inspection.age_ms(run.since_ms))
        }
    }
}
