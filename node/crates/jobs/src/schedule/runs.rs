//! The times for which each schedule has run, so that none runs again after log time has gone back.
//!
//! A schedule's history cannot tell, since it drops entries. We keep *stretches* of consecutive scheduled times. A new
//! one begins wherever times were missed, as during a pause or a jump of the clocks.

use raftdeck_state_machine::Table;
use raftdeck_types::{LogTime, Name};
use serde::{Deserialize, Serialize};

use super::Schedules;

/// With more stretches, the shortest gap between two of them counts as run.
const STRETCHES_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stretch {
    first_ms: LogTime,
    last_ms: LogTime,
}

/// The stretches of each schedule, earliest first.
#[derive(Clone, Debug)]
pub(crate) struct RunTable;

impl Table for RunTable {
    const NAME: &'static str = "schedule_runs";
    type Key = Name;
    type Value = Vec<Stretch>;
}

impl Schedules {
    /// Returns the end of the stretch that has this time, if it has run.
    pub(crate) fn has_run_until(&self, name: &Name, time_ms: LogTime) -> Option<LogTime> {
        let mut stretches = self.runs.get(name)?.iter();
        stretches.find(|stretch| (stretch.first_ms..=stretch.last_ms).contains(&time_ms)).map(|found| found.last_ms)
    }

    /// Records the run of a time that is in no stretch.
    pub(crate) fn record_run(&mut self, name: &Name, time_ms: LogTime) {
        let mut stretches = self.runs.get(name).cloned().unwrap_or_default();
        let place = stretches.partition_point(|stretch| stretch.last_ms < time_ms);
        match stretches[..place].last_mut() {
            Some(before) if self.next_after(name, before.last_ms) == Some(time_ms) => before.last_ms = time_ms,
            _ => stretches.insert(place, Stretch { first_ms: time_ms, last_ms: time_ms }),
        }
        if stretches.len() > STRETCHES_MAX {
            // The gap after the new stretch is the schedule's future, so it must stay.
            let gaps = (0..STRETCHES_MAX).filter(|before| *before != place);
            let shortest = gaps.min_by_key(|before| stretches[before + 1].first_ms - stretches[*before].last_ms);
            let before = shortest.expect("there are several gaps");
            stretches[before].last_ms = stretches.remove(before + 1).last_ms;
        }
        self.runs.insert(name.clone(), stretches);
    }
}
