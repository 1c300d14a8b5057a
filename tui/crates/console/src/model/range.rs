//! The time range of the graphs.

use raftdeck_cluster::world::{
    World,
    figures::{DAY_MS, HOUR_MS, MINUTE_MS},
};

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

/// The overview's range while there is very little data.
const FIRST_RANGE: Range = Range { ms: 40_000, name: "40s" };

impl Default for Range {
    fn default() -> Range {
        RANGES[1]
    }
}

impl Range {
    /// Returns the overview's range: ten minutes, or less at first so that a new cluster's graph fills quickly.
    pub(crate) fn of_overview(world: &World) -> Range {
        // We have data since the journal's oldest sample or since the console started, whichever is earlier.
        let journal_ms = world.figures.oldest_ms().map_or(0, |oldest_ms| world.now.unix_ms.saturating_sub(oldest_ms));
        match journal_ms.max(world.now.run_ms) {
            known_ms if known_ms <= FIRST_RANGE.ms => FIRST_RANGE,
            // In a demo, a failover should stay wider than one column.
            known_ms if known_ms <= 4 * MINUTE_MS || world.is_throwaway() => RANGES[0],
            _ => RANGES[1],
        }
    }

    /// Returns the next longer range, wrapping around to the shortest.
    pub(crate) fn next(self) -> Range {
        RANGES.into_iter().find(|range| range.ms > self.ms).unwrap_or(RANGES[0])
    }
}
