//! Skipped time: by how much log time has run ahead of the time that has certainly passed.
//!
//! Log time follows the wall clocks, so it steps when they do, and after a restart nobody knows whether they did. What must last
//! for a duration, such as a lease, therefore runs by *steady time*: log time without what was skipped. Its deadline is stored in
//! steady time, so a step changes one number, however many leases there are. Clients are shown log time.

use serde::{Deserialize, Serialize};

use crate::Table;

/// The milliseconds of log time that were skipped so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped(pub u64);

impl Skipped {
    #[must_use]
    pub fn to_steady(self, log_ms: u64) -> u64 {
        log_ms.saturating_sub(self.0)
    }

    /// The log time at which a steady time comes, unless more is skipped.
    #[must_use]
    pub fn to_log(self, steady_ms: u64) -> u64 {
        steady_ms.saturating_add(self.0)
    }
}

/// Has one row from the first command with [`Command::elapsed_ms`](crate::Command::elapsed_ms) on.
#[derive(Clone, Debug)]
pub(crate) struct SkippedTable;

pub(crate) const ROW: u64 = 1;

impl Table for SkippedTable {
    const NAME: &'static str = "skipped_time";
    type Key = u64;
    type Value = Skipped;
}
