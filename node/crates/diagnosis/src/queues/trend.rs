//! Tracks how the number of unfinished jobs has changed over the last five minutes.

use std::collections::VecDeque;

use raftdeck_jobs::Rate;
use raftdeck_types::{LogTime, Millis};

use super::SIGNIFICANT_COUNT;

const SAMPLE_MS: Millis = Millis(5_000);

/// The windows over which we measure changes. The longer ones are for queues with few jobs.
const SHORT_MS: Millis = Millis(45_000);
const MEDIUM_MS: Millis = Millis(90_000);
const LONG_MS: Millis = Millis(300_000);

/// A count of random arrivals varies by about its square root. A change is significant if it is this many times larger.
const GROWTH_DEVIATIONS: f64 = 2.5;
const DRAIN_DEVIATIONS: f64 = 5.0;

/// A backlog that would take longer than this to clear does not count as draining.
const DRAIN_SECONDS_MAX: f64 = 86_400.0;

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) at_ms: LogTime,
    pub(super) unfinished: u64,
    /// The number of jobs that have completed so far.
    pub(super) completed: u64,
}

/// What happened between two samples.
#[derive(Clone, Copy, Debug)]
pub(super) struct Interval {
    pub(super) seconds: f64,
    /// The change in the number of unfinished jobs. Negative if the backlog shrank.
    pub(super) rise: f64,
    pub(super) completions: f64,
}

impl Interval {
    fn between(from: &Sample, to: &Sample) -> Interval {
        Interval {
            seconds: (to.at_ms - from.at_ms).max(Millis(1)).0 as f64 / 1000.0,
            rise: to.unfinished as f64 - from.unfinished as f64,
            completions: to.completed.saturating_sub(from.completed) as f64,
        }
    }

    /// Recomputes the interval as if jobs completed evenly at the rate limit, if there is one. In reality they start in
    /// bursts, which may be hours apart.
    fn at_rate(self, limit: Option<Rate>) -> Interval {
        let Some(rate) = limit else { return self };
        let completions = f64::from(rate.jobs) * 1000.0 * self.seconds / rate.period_ms.0 as f64;
        Interval { rise: self.arrivals() - completions, completions, ..self }
    }

    pub(super) fn arrivals(&self) -> f64 {
        (self.rise + self.completions).max(0.0)
    }
}

#[derive(Debug)]
pub(super) struct Trend {
    /// Oldest first, and never empty.
    samples: VecDeque<Sample>,
    now: Sample,
    /// When the backlog began, or last shrank.
    pub(super) since_ms: LogTime,
}

impl Trend {
    pub(super) fn new(first: Sample, since_ms: LogTime) -> Trend {
        Trend { samples: [first].into(), now: first, since_ms }
    }

    pub(super) fn add(&mut self, sample: Sample) {
        self.now = sample;
        if self.samples.back().is_none_or(|last| sample.at_ms.abs_diff(last.at_ms) >= SAMPLE_MS) {
            self.samples.push_back(sample);
        }
        while self.samples.get(1).is_some_and(|second| sample.at_ms.abs_diff(second.at_ms) >= LONG_MS) {
            self.samples.pop_front();
        }
        if self.has_shrunk(SHORT_MS / 3) {
            self.since_ms = sample.at_ms;
        }
    }

    /// Returns the newest sample that is at least `ms` old.
    fn sample_ago(&self, ms: Millis) -> Option<&Sample> {
        self.samples.iter().rfind(|sample| self.now.at_ms - sample.at_ms >= ms)
    }

    /// Returns the interval covering the last `ms`, or all samples if they do not reach back that far.
    fn last(&self, ms: Millis) -> Interval {
        Interval::between(self.sample_ago(ms).unwrap_or(&self.samples[0]), &self.now)
    }

    pub(super) fn latest(&self) -> Interval {
        self.last(SHORT_MS)
    }

    /// Splits the last `span_ms` into three intervals. Returns `None` if the samples do not reach back that far.
    fn thirds(&self, span_ms: Millis, limit: Option<Rate>) -> Option<[Interval; 3]> {
        let bounds =
            [self.sample_ago(span_ms)?, self.sample_ago(2 * (span_ms / 3))?, self.sample_ago(span_ms / 3)?, &self.now];
        Some([0, 1, 2].map(|third| Interval::between(bounds[third], bounds[third + 1]).at_rate(limit)))
    }

    /// Returns the whole window if the backlog rose in each third of it, so that a single bulk submit does not count as
    /// growth. Each third must account for over a tenth of the rise. With `needs_completions`, jobs must also have
    /// completed in each third.
    fn growth(&self, span_ms: Millis, limit: Option<Rate>, needs_completions: bool) -> Option<Interval> {
        let window = self.last(span_ms).at_rate(limit);
        let rises = |third: &Interval| {
            third.rise > window.rise.max(0.0) / 10.0 && (third.completions > 0.0 || !needs_completions)
        };
        self.thirds(span_ms, limit)?.iter().all(rises).then_some(window)
    }

    pub(super) fn grows(&self) -> bool {
        self.growth(MEDIUM_MS, None, false).is_some()
    }

    /// Returns whether jobs keep arriving faster than they complete, to a degree that threatens the maximum wait.
    /// `age_ms` is the age of the oldest job.
    pub(super) fn falls_behind(&self, age_ms: Millis, max_wait_ms: Millis, limit: Option<Rate>) -> bool {
        [SHORT_MS, MEDIUM_MS, LONG_MS].into_iter().any(|span_ms| {
            let Some(window) = self.growth(span_ms, limit, true) else { return false };
            let unfinished = self.now.unfinished as f64;
            let is_significant = window.rise > GROWTH_DEVIATIONS * (window.arrivals() + window.completions).sqrt();
            // At this completion rate, clearing the backlog would take at least the maximum wait.
            let needs_too_long = 1000.0 * unfinished * window.seconds / window.completions >= max_wait_ms.0 as f64;
            if span_ms == SHORT_MS {
                // This may be an import that is about to end, so only judge the backlog's current size.
                return is_significant && needs_too_long;
            }
            // Also catch a slow pile-up, which is not statistically significant next to the many completions.
            let has_doubled = 2.0 * window.rise >= unfinished + SIGNIFICANT_COUNT as f64;
            let piles_up = has_doubled && age_ms >= span_ms.max(max_wait_ms / 3) && window.completions > window.rise;
            let threatens_max_wait = needs_too_long || age_ms >= max_wait_ms / 20;
            piles_up || (is_significant && threatens_max_wait)
        })
    }

    /// Returns whether the backlog will be gone within a day. With a rate limit, we can compute that once we know the
    /// arrival rate. Otherwise we have to see the backlog shrink.
    pub(super) fn drains(&self, limit: Option<Rate>) -> bool {
        let thirds = if limit.is_some() { self.thirds(LONG_MS, limit) } else { None };
        let Some(mut thirds) = thirds else {
            return [SHORT_MS / 3, SHORT_MS, MEDIUM_MS, LONG_MS].into_iter().any(|span_ms| self.has_shrunk(span_ms));
        };
        // Use the median of the three, which ignores the bulk that created the backlog.
        thirds.sort_by(|one, other| one.rise.total_cmp(&other.rise));
        self.drains_in_time(thirds[1])
    }

    /// Returns whether we don't know the arrival rate yet, but the rate limit would drain the current backlog in time.
    pub(super) fn may_drain(&self, limit: Option<Rate>) -> bool {
        let without_arrivals = Interval { seconds: 1.0, rise: 0.0, completions: 0.0 }.at_rate(limit);
        self.sample_ago(LONG_MS).is_none() && self.drains_in_time(without_arrivals)
    }

    /// Returns whether the backlog shrank significantly over the last `span_ms`, and fast enough to be gone in a day.
    fn has_shrunk(&self, span_ms: Millis) -> bool {
        let interval = self.last(span_ms);
        // In a quiet queue, a short interval may happen to have no arrivals.
        let arrivals = interval.arrivals().max(self.latest().arrivals().min(1.0));
        // Require completions, because a backlog also shrinks when jobs expire or are discarded.
        interval.completions > 0.0
            && self.sample_ago(SHORT_MS / 3).is_some()
            && -interval.rise > DRAIN_DEVIATIONS * arrivals.sqrt()
            && self.drains_in_time(interval)
    }

    /// Returns whether the backlog would be gone within `DRAIN_SECONDS_MAX` if it kept changing as in `interval`.
    fn drains_in_time(&self, interval: Interval) -> bool {
        self.now.unfinished as f64 * interval.seconds < -interval.rise * DRAIN_SECONDS_MAX
    }

    /// Returns whether jobs complete at least as fast as they arrive.
    pub(super) fn keeps_up(&self) -> bool {
        let recent = self.last(MEDIUM_MS);
        self.sample_ago(MEDIUM_MS).is_some() && recent.completions > 0.0 && recent.rise <= 0.0
    }
}
