//! The time range of the graphs.

use crate::world::figures::{DAY_MS, HOUR_MS, MINUTE_MS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) ms: u64,
    pub(crate) name: &'static str,
}

const RANGES: [Range; 5] = [
    Range { ms: MINUTE_MS, name: "1m" },
    Range { ms: 10 * MINUTE_MS, name: "10m" },
    Range { ms: HOUR_MS, name: "1h" },
    Range { ms: 6 * HOUR_MS, name: "6h" },
    Range { ms: DAY_MS, name: "24h" },
];

impl Default for Range {
    fn default() -> Range {
        RANGES[1]
    }
}

impl Range {
    /// Returns the next longer range, and after the longest the shortest.
    pub(crate) fn next(self) -> Range {
        RANGES.into_iter().find(|range| range.ms > self.ms).unwrap_or(RANGES[0])
    }
}
