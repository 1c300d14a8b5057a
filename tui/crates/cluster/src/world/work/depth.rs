//! Tracks the recent history of the number of waiting jobs in the whole cluster.

use std::collections::VecDeque;

/// How many seconds of history we keep.
const KEPT_S: u64 = 600;

#[derive(Clone, Copy, Debug)]
struct Sample {
    second: u64,
    maximum: u64,
    last: u64,
}

/// One sample for each second in which the number of waiting jobs changed.
#[derive(Clone, Debug, Default)]
pub struct Depth(VecDeque<Sample>);

impl Depth {
    pub fn add(&mut self, run_ms: u64, waiting: u64) {
        let second = run_ms / 1000;
        match self.0.back_mut() {
            Some(sample) if sample.last == waiting => {}
            Some(sample) if sample.second >= second => {
                sample.maximum = sample.maximum.max(waiting);
                sample.last = waiting;
            }
            _ => self.0.push_back(Sample { second, maximum: waiting, last: waiting }),
        }
        // Keep one expired entry, because its value still holds at the start of the window.
        while self.0.get(1).is_some_and(|sample| sample.second.saturating_add(KEPT_S) < second) {
            self.0.pop_front();
        }
    }

    /// Returns the maximum between two times, or `None` if we have no data for them. Times count from the console's
    /// start.
    pub(crate) fn peak(&self, from_ms: u64, until_ms: u64) -> Option<u64> {
        let first = self.0.partition_point(|sample| sample.second < from_ms / 1000);
        let before = self.0.range(..first).next_back().map(|sample| sample.last);
        let inside = self.0.range(first..).take_while(|sample| sample.second <= until_ms / 1000);
        inside.map(|sample| sample.maximum).max().max(before)
    }

    /// Returns true if the number changed recently enough that its graph is still moving.
    pub fn has_changed(&self, run_ms: u64) -> bool {
        self.0.len() > 1 && self.0.back().is_some_and(|sample| sample.second.saturating_add(KEPT_S) > run_ms / 1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_has_its_greatest_number_and_the_next_ones_the_last() {
        let mut depth = Depth::default();
        for (run_ms, waiting) in [(1_000, 2), (3_100, 9), (3_900, 4)] {
            depth.add(run_ms, waiting);
        }
        let peaks = [0, 1_000, 2_000, 3_000, 4_000].map(|ms| depth.peak(ms, ms));
        assert_eq!(peaks, [None, Some(2), Some(2), Some(9), Some(4)]);
    }
}
