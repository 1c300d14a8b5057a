//! How many jobs end in a second, measured from what the nodes report.
//!
//! The number of ended jobs is replicated, so the highest that any node reports is the newest. If no node reports for
//! `WINDOW_MS`, the throughput is 0.

use std::collections::VecDeque;

/// The time over which the throughput is measured.
const WINDOW_MS: u64 = 5_000;

/// Shortest time that gives a figure.
const SHORTEST_MS: u64 = 1_000;

/// Numbers of ended jobs, each with the time when it was first reported. At most one is older than the window.
#[derive(Clone, Debug, Default)]
pub struct Throughput {
    counts: VecDeque<(u64, u64)>,
    /// When a number was last reported, new or not.
    last_report_ms: u64,
}

impl Throughput {
    pub fn add(&mut self, run_ms: u64, ended: u64) {
        self.last_report_ms = run_ms;
        if self.counts.back().is_none_or(|(_, before)| ended > *before) {
            self.counts.push_back((run_ms, ended));
        }
        let old = run_ms.saturating_sub(WINDOW_MS);
        while self.counts.get(1).is_some_and(|(at, _)| *at <= old) {
            self.counts.pop_front();
        }
    }

    /// Jobs a second, rounded, once two reports are far enough apart.
    pub fn jobs_per_s(&self, run_ms: u64) -> Option<u64> {
        let from_ms = run_ms.saturating_sub(WINDOW_MS);
        let (first_ms, _) = *self.counts.front()?;
        let (_, now) = *self.counts.back()?;
        let (_, before) = *self.counts.iter().rev().find(|(at, _)| *at <= from_ms).or(self.counts.front())?;
        let over_ms = run_ms.saturating_sub(first_ms.max(from_ms));
        (over_ms >= SHORTEST_MS && self.last_report_ms > first_ms)
            .then(|| now.saturating_sub(before).saturating_mul(1000).saturating_add(over_ms / 2) / over_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_is_measured_over_the_last_seconds() {
        let mut throughput = Throughput::default();
        assert_eq!(throughput.jobs_per_s(9_000), None);
        for at in 0..=100 {
            throughput.add(at * 100, 9_000 + at * 2);
        }
        assert_eq!(throughput.jobs_per_s(10_000), Some(20));
        assert!(throughput.counts.len() <= 52);
        throughput.add(10_100, 9_190);
        assert_eq!(throughput.jobs_per_s(12_500), Some(10), "a lower count is ignored, and time passes");
        assert_eq!(throughput.jobs_per_s(15_000), Some(0));
        throughput.add(80_000, 9_250);
        assert_eq!(throughput.jobs_per_s(80_000), Some(10), "the count is taken as constant while no status arrives");
    }

    #[test]
    fn throughput_needs_two_counts_and_some_time() {
        let mut throughput = Throughput::default();
        throughput.add(100, 5);
        assert_eq!(throughput.jobs_per_s(9_000), None, "one count gives no rate");
        throughput.add(1_000, 9);
        assert_eq!(throughput.jobs_per_s(1_000), None);
        assert_eq!(throughput.jobs_per_s(2_100), Some(2));
    }
}
