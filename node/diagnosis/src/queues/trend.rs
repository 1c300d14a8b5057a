//! How unfinished work develops: arrivals against completions, over the last five minutes.

use std::collections::VecDeque;

use raftdeck_jobs::Totals;

const SAMPLE_MS: u64 = 5_000;

/// A backlog grows if it has risen in each third of one of these windows. So a burst is no growth.
const GROWTH_WINDOWS_MS: [u64; 3] = [45_000, 90_000, KEPT_MS];
const DRAIN_WINDOWS_MS: [u64; 4] = [15_000, 40_000, 90_000, KEPT_MS];
const KEPT_MS: u64 = 300_000;

/// Growth is expected to go on for so many times as long as it was watched. That of the shortest window may be an import that is
/// about to end, so only its present size counts.
const HORIZON: f64 = 20.0;

/// A count of random events varies by about its square root. A change is real if it is so many times as large.
const GROWTH_DEVIATIONS: f64 = 2.5;
const DRAIN_DEVIATIONS: f64 = 5.0;

/// A backlog that needs longer does not count as draining.
const DRAIN_MS_MAX: f64 = 86_400_000.0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) at_ms: u64,
    pub(crate) unfinished: u64,
    pub(crate) totals: Totals,
}

/// What has happened between two samples.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interval {
    pub(crate) seconds: f64,
    pub(crate) rise: f64,
    pub(crate) completions: f64,
    has_starts: bool,
    pub(crate) mean_run_ms: Option<u64>,
}

impl Interval {
    fn between(from: &Sample, to: &Sample) -> Interval {
        let ended = to.totals.ended.saturating_sub(from.totals.ended);
        Interval {
            seconds: to.at_ms.saturating_sub(from.at_ms).max(1) as f64 / 1000.0,
            rise: to.unfinished as f64 - from.unfinished as f64,
            completions: to.totals.completed.saturating_sub(from.totals.completed) as f64,
            has_starts: to.totals.started > from.totals.started,
            mean_run_ms: to.totals.run_ms.saturating_sub(from.totals.run_ms).checked_div(ended),
        }
    }

    #[allow(clippy::cast_sign_loss, reason = "neither is negative")]
    pub(crate) fn ms_between_completions(&self) -> u64 {
        (1000.0 * self.seconds / self.completions) as u64
    }

    /// A rate limit lets jobs start in bursts. This spreads them evenly.
    fn at_rate(self, limit: Option<f64>) -> Interval {
        let Some(per_second) = limit else { return self };
        let completions = per_second * self.seconds;
        Interval { rise: self.arrivals() - completions, completions, has_starts: true, ..self }
    }

    pub(crate) fn arrivals(&self) -> f64 {
        (self.rise + self.completions).max(0.0)
    }
}

#[derive(Debug)]
pub(crate) struct Trend {
    /// The oldest first. There is at least one.
    samples: VecDeque<Sample>,
    now: Sample,
    /// When the backlog began, or last shrank.
    pub(crate) since_ms: u64,
}

impl Trend {
    pub(crate) fn new(first: Sample, since_ms: u64) -> Trend {
        Trend { samples: [first].into(), now: first, since_ms }
    }

    pub(crate) fn add(&mut self, sample: Sample) {
        self.now = sample;
        if self.samples.back().is_none_or(|last| sample.at_ms.abs_diff(last.at_ms) >= SAMPLE_MS) {
            self.samples.push_back(sample);
        }
        while self.samples.get(1).is_some_and(|second| sample.at_ms.abs_diff(second.at_ms) >= KEPT_MS) {
            self.samples.pop_front();
        }
        if self.drains_in(DRAIN_WINDOWS_MS[0]) {
            self.since_ms = sample.at_ms;
        }
    }

    /// The newest sample of at least this age.
    fn ago(&self, ms: u64) -> Option<&Sample> {
        self.samples.iter().rfind(|sample| self.now.at_ms.saturating_sub(sample.at_ms) >= ms)
    }

    fn last(&self, ms: u64) -> Interval {
        Interval::between(self.ago(ms).unwrap_or(&self.samples[0]), &self.now)
    }

    pub(crate) fn latest(&self) -> Interval {
        self.last(DRAIN_WINDOWS_MS[1])
    }

    pub(crate) fn recent(&self) -> Interval {
        self.last(GROWTH_WINDOWS_MS[1])
    }

    /// Whether it grows so fast that jobs will wait for longer than this. Without steady starts or a `limit` of starts per second,
    /// there is no rate to go by.
    pub(crate) fn will_exceed(&self, wait_ms: u64, limit: Option<f64>) -> bool {
        GROWTH_WINDOWS_MS
            .into_iter()
            .filter_map(|window_ms| self.expected_wait_ms(window_ms, limit))
            .any(|ms| ms >= wait_ms as f64)
    }

    fn expected_wait_ms(&self, window_ms: u64, limit: Option<f64>) -> Option<f64> {
        let bounds = [self.ago(window_ms)?, self.ago(window_ms / 3 * 2)?, self.ago(window_ms / 3)?, &self.now];
        let whole = Interval::between(bounds[0], &self.now).at_rate(limit);
        let mut thirds = bounds.windows(2).map(|pair| Interval::between(pair[0], pair[1]).at_rate(limit));
        let is_steady = thirds.all(|third| third.has_starts && third.rise > whole.rise / 10.0);
        // Jobs that take long have no rate until the first ones end.
        let has_ended_runs = limit.is_some() || (bounds[1].totals.ended > 0 && whole.mean_run_ms.is_some());
        let is_real = whole.rise > GROWTH_DEVIATIONS * (whole.arrivals() + whole.completions).sqrt();
        let horizon = if window_ms > GROWTH_WINDOWS_MS[0] { HORIZON } else { 0.0 };
        let expected = self.now.unfinished as f64 + horizon * whole.rise;
        (is_steady && is_real && has_ended_runs).then(|| 1000.0 * expected * whole.seconds / whole.completions.max(1.0))
    }

    /// Whether work piles up behind a job of this age while other jobs complete. That age shows that even a slow rise is no chance.
    pub(crate) fn piles_up(&self, age_ms: u64) -> bool {
        let window_ms = GROWTH_WINDOWS_MS[1];
        let Some((start, middle)) = self.ago(window_ms).zip(self.ago(window_ms / 2)) else { return false };
        let halves = [Interval::between(start, middle), Interval::between(middle, &self.now)];
        let has_doubled = self.now.unfinished >= 2 * start.unfinished + super::SEVERAL;
        age_ms >= window_ms && has_doubled && halves.iter().all(|half| half.rise > 0.0 && half.completions > half.rise)
    }

    pub(crate) fn drains(&self) -> bool {
        DRAIN_WINDOWS_MS.into_iter().any(|window_ms| self.drains_in(window_ms))
    }

    fn drains_in(&self, window_ms: u64) -> bool {
        let interval = self.last(window_ms);
        let fall = -interval.rise;
        // Jobs that expire or are discarded leave without completing. A few seconds without arrivals prove nothing.
        interval.completions > 0.0
            && self.ago(DRAIN_WINDOWS_MS[0]).is_some()
            && fall > DRAIN_DEVIATIONS * self.usual_arrivals(&interval).sqrt()
            && 1000.0 * self.now.unfinished as f64 * interval.seconds / fall < DRAIN_MS_MAX
    }

    /// In a slow queue, a short interval may have no arrival by chance.
    fn usual_arrivals(&self, interval: &Interval) -> f64 {
        interval.arrivals().max(self.latest().arrivals().min(1.0))
    }

    /// Whether jobs complete as fast as they arrive.
    pub(crate) fn is_level(&self) -> bool {
        let recent = self.recent();
        self.ago(GROWTH_WINDOWS_MS[1]).is_some() && recent.completions > 0.0 && recent.rise <= 0.0
    }
}
