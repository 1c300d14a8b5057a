//! Counts the answers during one repetition.
//!
//! The *window* is the measured period after the warm-up. The rate counts the answers that arrive within the window.
//! The latencies cover the requests that start within it, whenever they finish. This makes the rate exact at both ends,
//! and includes even requests that outlast the window.

use std::{
    ops::Range,
    sync::Mutex,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;

/// Longer latencies are capped at this value.
const LATENCY_MAX_US: u64 = 600_000_000;

/// The precision of recorded latencies, in significant digits.
const DIGITS: u8 = 3;

/// The counters that all clients share. The clients run on one thread, so the lock is never contended.
#[derive(Debug)]
pub(crate) struct Tally {
    window: Range<Instant>,
    counts: Mutex<Counts>,
}

#[derive(Clone, Debug)]
pub(crate) struct Counts {
    /// Jobs answered since the start, including those outside the window.
    pub(crate) answered: u64,
    /// Jobs answered in the window.
    pub(crate) in_window: u64,
    /// Failed calls since the start, including those outside the window.
    pub(crate) errors: u64,
    pub(crate) last_error: Option<String>,
    /// In microseconds.
    pub(crate) latency: Histogram<u64>,
    /// Times of all answers, if recorded.
    pub(crate) answers: Option<Vec<Instant>>,
}

impl Tally {
    pub(crate) fn new(window: Range<Instant>) -> Tally {
        let latency = Histogram::new_with_bounds(1, LATENCY_MAX_US, DIGITS).expect("valid bounds");
        let counts = Counts { answered: 0, in_window: 0, errors: 0, last_error: None, latency, answers: None };
        Tally { window, counts: Mutex::new(counts) }
    }

    /// Creates a tally that also records the time of each answer.
    pub(crate) fn with_answers(window: Range<Instant>) -> Tally {
        let mut tally = Tally::new(window);
        tally.counts.get_mut().expect("no holder panics").answers = Some(Vec::new());
        tally
    }

    pub(crate) fn window(&self) -> &Range<Instant> {
        &self.window
    }

    /// Counts an answer for this many jobs, whose request started at `started_at`.
    pub(crate) fn record_answer(&self, started_at: Instant, jobs: u64) {
        let mut counts = self.counts.lock().expect("no holder panics");
        // Read the clock while we hold the lock, so that the answer times are in order.
        let now = Instant::now();
        counts.add(&self.window, started_at, now, jobs);
        if let Some(answers) = &mut counts.answers {
            answers.push(now);
        }
    }

    /// Records the requests that were due but still unsent when the window ended, and returns their number. Their
    /// latency is recorded as the time they had waited by then.
    pub(crate) fn record_unsent(&self, due: impl Iterator<Item = Instant>) -> u64 {
        let mut counts = self.counts.lock().expect("no holder panics");
        let mut unsent = 0;
        for due in due.filter(|due| self.window.contains(due)) {
            counts.record(self.window.end - due);
            unsent += 1;
        }
        unsent
    }

    pub(crate) fn record_error(&self, why: String) {
        let mut counts = self.counts.lock().expect("no holder panics");
        counts.errors += 1;
        counts.last_error = Some(why);
    }

    /// Returns the number of answered jobs and of errors so far.
    pub(crate) fn totals(&self) -> (u64, u64) {
        let counts = self.counts.lock().expect("no holder panics");
        (counts.answered, counts.errors)
    }

    pub(crate) fn last_answer(&self) -> Option<Instant> {
        self.counts.lock().expect("no holder panics").answers.as_ref()?.last().copied()
    }

    pub(crate) fn counts(&self) -> Counts {
        self.counts.lock().expect("no holder panics").clone()
    }
}

impl Counts {
    fn add(&mut self, window: &Range<Instant>, started_at: Instant, now: Instant, jobs: u64) {
        self.answered += jobs;
        if window.contains(&now) {
            self.in_window += jobs;
        }
        if window.contains(&started_at) {
            self.record(now - started_at);
        }
    }

    fn record(&mut self, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.latency.saturating_record(us.max(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_counts_answers_and_latency_counts_starts_in_the_window() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let window = at(1000)..at(2000);
        let mut counts = Tally::new(window.clone()).counts();
        for (started_at, now) in [(0, 500), (900, 1100), (1100, 1200), (1900, 2400), (2000, 2001)] {
            counts.add(&window, at(started_at), at(now), 2);
        }
        assert_eq!((counts.answered, counts.in_window), (10, 4));
        assert_eq!(counts.latency.len(), 2, "started at 1100 and at 1900");
        assert!(counts.latency.equivalent(counts.latency.min(), 100_000), "{}", counts.latency.min());
        assert!(counts.latency.equivalent(counts.latency.max(), 500_000), "{}", counts.latency.max());
    }

    #[test]
    fn unsent_requests_count_with_the_time_they_waited() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let tally = Tally::new(at(1000)..at(2000));
        assert_eq!(tally.record_unsent([at(999), at(1000), at(1750), at(2000)].into_iter()), 2);
        let latency = tally.counts().latency;
        assert_eq!(latency.len(), 2);
        assert!(latency.equivalent(latency.min(), 250_000) && latency.equivalent(latency.max(), 1_000_000));
    }
}
