//! Checks the jobs that are *held* behind an earlier job with the same ordering key. We count them per queue, and
//! decide whether they are late with the same rules as other work (see `lateness`).

use std::collections::BTreeMap;

use raftdeck_jobs::{JobState, Name, Rate};
use raftdeck_shared::wire::Problem;
use raftdeck_types::LogTime;

use super::{
    WATCHED_MAX,
    lateness::{LatenessInput, LatenessTracker, STALL_DIVISOR},
    report::{VISITED_MAX, queue_problem},
    trend::{Sample, Trend},
};
use crate::{
    Kind, Severity,
    waiting::{Inspection, Obstacle},
};

/// It is normal for fewer jobs than this to wait behind keys. If the job ahead of them is late, that job is reported.
const HELD_JOBS_MIN: u64 = 20;

/// The trend of the held jobs in each queue that has many.
#[derive(Debug, Default)]
pub(super) struct HeldJobs(BTreeMap<Name, LatenessTracker>);

impl HeldJobs {
    /// Samples each queue's held jobs, and returns the problems. `known` has the problems reported so far.
    pub(super) fn examine(&mut self, inspection: Inspection<'_>, known: &[Problem]) -> Vec<Problem> {
        let Inspection { jobs, now, .. } = inspection;
        let mut before = std::mem::take(&mut self.0);
        let mut problems = Vec::new();
        let all = jobs.held_by_keys().take(VISITED_MAX).filter(|(_, held)| *held >= HELD_JOBS_MIN);
        for (queue, held) in all.take(WATCHED_MAX) {
            // Count all finished jobs as progress, since any outcome lets the key's next job start.
            let sample = Sample { at_ms: now, unfinished: held, completed: jobs.queue_counts(queue).finished() };
            let known = known.iter().find(|known| *queue == known.queue && Kind::of(known) == Kind::HeldByKeys);
            let since_ms = known.map_or(now, |known| LogTime(known.since_ms));
            let new = || LatenessTracker { trend: Trend::new(sample, since_ms), drained_ms: LogTime::ZERO };
            let mut tracker = before.remove(queue).unwrap_or_else(new);
            tracker.trend.add(sample);

            let input =
                LatenessInput { is_reported: known.is_some(), ..input(inspection, queue, held, &tracker.trend) };
            let throttled = if input.rate_limit.is_some() { ", throttled by a rate limit" } else { "" };
            let detail = format!("{held} jobs wait behind their ordering keys{throttled}");
            problems.extend(tracker.evaluate(input).map(|severity| Problem {
                since_ms: tracker.trend.since_ms.0,
                critical: Some(severity == Severity::Critical),
                ..queue_problem(Kind::HeldByKeys, queue, "", detail)
            }));
            self.0.insert(queue.clone(), tracker);
        }
        problems
    }
}

/// Returns the rate at which a queue's jobs can start, if the queue or some of its keys are at a rate limit.
fn rate_limit(inspection: Inspection<'_>, queue: &str) -> Option<Rate> {
    if let Some(Obstacle::RateLimit(rate)) = inspection.reached_limit(queue) {
        return Some(rate);
    }
    // Each key that is at its rate limit drains at that rate.
    let rate = inspection.jobs.queue_limits(queue).rate_per_key?;
    let keys = inspection.jobs.lines_of(queue).take(VISITED_MAX).filter(|line| line.waits_for_rate()).count() as u32;
    (keys > 0).then(|| Rate { jobs: rate.jobs.saturating_mul(keys), ..rate })
}

/// Summarises the state of a queue's `held` jobs for `LatenessTracker::evaluate`.
fn input(inspection: Inspection<'_>, queue: &str, held: u64, trend: &Trend) -> LatenessInput {
    let jobs = inspection.jobs;
    let counts = jobs.queue_counts(queue);
    let rate_limit = rate_limit(inspection, queue);
    let latest = trend.latest();
    let max_wait_ms = inspection.max_wait_ms(queue);
    let waited_ms = inspection.age_ms(trend.since_ms);
    // At the recent completion rate, clearing the held jobs would take at least the maximum wait.
    let needs_too_long = 1000.0 * held as f64 * latest.seconds >= max_wait_ms.0 as f64 * latest.completions;
    // Nothing finishes or runs, no rate limit explains that, and every available job is held.
    let is_blocked = latest.completions == 0.0
        && rate_limit.is_none()
        && counts.get(JobState::Running) == 0
        && counts.get(JobState::Available) == held;
    LatenessInput {
        now: inspection.now,
        max_wait_ms,
        age_ms: waited_ms,
        overdue: (waited_ms >= max_wait_ms && needs_too_long).then_some(Severity::Critical),
        is_stalled: is_blocked && waited_ms >= max_wait_ms / STALL_DIVISOR,
        rate_limit,
        is_reported: false,
    }
}
