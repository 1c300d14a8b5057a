//! Skipped time: how far log time has run ahead of the time that is known to have passed.
//!
//! Log time follows the nodes' wall clocks, so it jumps when they do, and after a restart we cannot tell whether they
//! did. Durations such as leases therefore use *steady time*, which is log time minus skipped time. Deadlines are
//! stored in steady time, so a clock jump updates a single number rather than every lease. Clients always see log time.

use serde::{Deserialize, Serialize};

use crate::Table;

/// The total log time skipped so far, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped(pub u64);

impl Skipped {
    #[must_use]
    pub fn to_steady(self, log_ms: u64) -> u64 {
        log_ms.saturating_sub(self.0)
    }

    /// Converts steady time to log time, assuming that no more time is skipped.
    #[must_use]
    pub fn to_log(self, steady_ms: u64) -> u64 {
        steady_ms.saturating_add(self.0)
    }
}

/// Has a single row, created by the first command with [`Command::elapsed_ms`](crate::Command::elapsed_ms).
#[derive(Clone, Debug)]
pub(crate) struct SkippedTable;

pub(crate) const ROW: u64 = 1;

impl Table for SkippedTable {
    const NAME: &'static str = "skipped_time";
    type Key = u64;
    type Value = Skipped;
}
