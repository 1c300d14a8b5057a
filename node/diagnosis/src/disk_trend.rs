//! The rule that warns of a filling disk before the node refuses writes.

use std::collections::VecDeque;

use raftdeck_shared::wire::Problem;

use crate::{Kind, node::NodeSample};

const MINUTE_MS: u64 = 60_000;
const INTERVAL_MINUTES: u64 = 10;
const INTERVALS: usize = 3;
const HORIZON_MINUTES: u64 = 240;

#[derive(Debug, Default)]
pub struct DiskTrend {
    /// The free bytes at the bounds of the last intervals, the oldest first.
    free_bytes: VecDeque<u64>,
    next_ms: u64,
}

impl DiskTrend {
    pub fn problem(&mut self, sample: &NodeSample, uptime_ms: u64) -> Option<Problem> {
        let space = sample.disk_space;
        if uptime_ms >= self.next_ms {
            self.next_ms = uptime_ms + INTERVAL_MINUTES * MINUTE_MS;
            if self.free_bytes.len() > INTERVALS {
                self.free_bytes.pop_front();
            }
            self.free_bytes.push_back(space.free_bytes);
        }
        if self.free_bytes.len() <= INTERVALS || space.is_low() {
            return None;
        }
        // The slowest interval counts, so that one large file is no trend.
        let intervals = self.free_bytes.iter().zip(self.free_bytes.iter().skip(1));
        let fall = intervals.map(|(before, after)| before.saturating_sub(*after)).min()?;
        let minutes = (space.free_bytes - space.limit_bytes).saturating_mul(INTERVAL_MINUTES).checked_div(fall)?;
        (minutes < HORIZON_MINUTES).then(|| {
            Kind::DiskFilling.problem(sample.node, format!("disk reaches its limit in about {minutes} min: {space}"))
        })
    }
}
