//! How a backlog develops: arrivals against starts, over the last five minutes.

use std::collections::VecDeque;

use raftdeck_jobs::Totals;

const SAMPLE_MS: u64 = 5_000;

/// A backlog grows if it has risen in each third of one of these windows. So a burst is no growth.
const GROWTH_WINDOWS_MS: [u64; 3] = [45_000, 90_000, KEPT_MS];
const DRAIN_WINDOWS_MS: [u64; 4] = [15_000, 40_000, 90_000, KEPT_MS];
const KEPT_MS: u64 = 300_000;

/// Growth is expected to go on for so many times as long as it was watched.
const HORIZON: f64 = 20.0;

/// A count of random events varies by about its square root. A change is real if it is so many times as large.
const GROWTH_DEVIATIONS: f64 = 2.5;
const DRAIN_DEVIATIONS: f64 = 5.0;

/// A backlog that needs longer does not count as draining.
const DRAIN_MS_MAX: f64 = 86_400_000.0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) at_ms: u64,
    pub(crate) waiting: u64,
    pub(crate) totals: Totals,
}

/// What has happened between two samples.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interval {
    pub(crate) seconds: f64,
    pub(crate) rise: f64,
    pub(crate) starts: f64,
    pub(crate) mean_run_ms: Option<u64>,
}

impl Interval {
    fn between(from: &Sample, to: &Sample) -> Interval {
        let ended = to.totals.ended.saturating_sub(from.totals.ended);
        Interval {
            seconds: to.at_ms.saturating_sub(from.at_ms).max(1) as f64 / 1000.0,
            rise: to.waiting as f64 - from.waiting as f64,
            starts: to.totals.started.saturating_sub(from.totals.started) as f64,
            mean_run_ms: to.totals.run_ms.saturating_sub(from.totals.run_ms).checked_div(ended),
        }
    }

    #[allow(clippy::cast_sign_loss, reason = "neither is negative")]
    pub(crate) fn ms_between_starts(&self) -> u64 {
        (1000.0 * self.seconds / self.starts) as u64
    }

    /// A rate limit lets jobs start in bursts. This spreads them evenly.
    fn at_rate(self, limit: Option<f64>) -> Interval {
        let Some(per_second) = limit else { return self };
        let starts = per_second * self.seconds;
        Interval { rise: self.arrivals() - starts, starts, ..self }
    }

    pub(crate) fn arrivals(&self) -> f64 {
        (self.rise + self.starts).max(0.0)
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
        let is_steady = thirds.all(|third| third.starts > 0.0 && third.rise > whole.rise / 10.0);
        let is_real = whole.rise > GROWTH_DEVIATIONS * (whole.arrivals() + whole.starts).sqrt();
        let expected = self.now.waiting as f64 + HORIZON * whole.rise;
        (is_steady && is_real).then(|| 1000.0 * expected * whole.seconds / whole.starts)
    }

    pub(crate) fn drains(&self) -> bool {
        DRAIN_WINDOWS_MS.into_iter().any(|window_ms| self.drains_in(window_ms))
    }

    fn drains_in(&self, window_ms: u64) -> bool {
        let interval = self.last(window_ms);
        let fall = -interval.rise;
        // Jobs that expire leave without a start. A few seconds without arrivals prove nothing.
        interval.starts > 0.0
            && self.ago(DRAIN_WINDOWS_MS[0]).is_some()
            && fall > DRAIN_DEVIATIONS * self.usual_arrivals(&interval).sqrt()
            && 1000.0 * self.now.waiting as f64 * interval.seconds / fall < DRAIN_MS_MAX
    }

    /// In a slow queue, a short interval may have no arrival by chance.
    fn usual_arrivals(&self, interval: &Interval) -> f64 {
        interval.arrivals().max(self.latest().arrivals().min(1.0))
    }

    /// Whether jobs start as fast as they arrive.
    pub(crate) fn is_level(&self) -> bool {
        let recent = self.recent();
        self.ago(GROWTH_WINDOWS_MS[1]).is_some() && recent.starts > 0.0 && recent.rise <= 0.0
    }
}
