//! Detects large steps of the node's clock.
//!
//! A step is over as soon as it has happened, so it is never an active problem. It only enters the journal, where it
//! explains early or late jobs.

use raftdeck_shared::wire::{JournalRecord, Problem};
use raftdeck_types::{Millis, Uptime, WallTime};

use crate::{Kind, Tracker, queues::cause::format_duration};

const STEP_MS_MIN: Millis = Millis::MINUTE;

/// The last reading of the wall clock and of the monotonic one.
#[derive(Clone, Copy, Debug)]
pub struct ClockSteps {
    wall_ms: WallTime,
    uptime_ms: Uptime,
}

impl ClockSteps {
    /// `log_ahead_ms` is how far the last entry of the node's log lies in the future, if the clock was set back while
    /// the node was down.
    #[must_use]
    pub fn new(now: WallTime, uptime_ms: Uptime, log_ahead_ms: Millis) -> ClockSteps {
        ClockSteps { wall_ms: now + log_ahead_ms, uptime_ms }
    }

    /// Takes a reading, and returns the journal records of a step since the last one.
    pub fn read(&mut self, node: u64, now: WallTime, uptime_ms: Uptime) -> Vec<JournalRecord> {
        let expected_ms = self.wall_ms + (uptime_ms - self.uptime_ms);
        *self = ClockSteps { wall_ms: now, uptime_ms };
        let step_ms = now.abs_diff(expected_ms);
        if step_ms < STEP_MS_MIN {
            return Vec::new();
        }
        let length = format_duration(step_ms);
        let detail = if now < expected_ms {
            format!("clock went back by {length}")
        } else {
            format!("clock went forwards by {length}, or the machine slept")
        };
        let problem = Problem { since_ms: now.0, ..Kind::ClockStepped.problem(node, detail) };
        [false, true].map(|ended| Tracker::record(problem.clone(), ended, now)).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime(1_800_000_000_000);

    fn details(records: Vec<JournalRecord>) -> Vec<String> {
        records.into_iter().map(|record| record.problem.unwrap().problem.unwrap().detail).collect()
    }

    #[test]
    fn only_a_large_step_is_recorded_and_only_once() {
        let mut steps = ClockSteps::new(NOW, Uptime(0), Millis::HOUR);
        assert!(details(steps.read(1, NOW, Uptime(0)))[0].starts_with("clock went back by "));
        assert!(steps.read(1, NOW + Millis::DAY + Millis(59_000), Uptime(Millis::DAY.0)).is_empty());
        let later = NOW + Millis::DAY.times(2);
        assert!(details(steps.read(1, later, Uptime(Millis::DAY.0)))[1].starts_with("clock went forwards by "));
        assert!(steps.read(1, later, Uptime(Millis::DAY.0)).is_empty());
    }
}
