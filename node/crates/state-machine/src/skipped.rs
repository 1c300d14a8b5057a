//! How log time differs from the time that is known to have passed.
//!
//! Log time follows the nodes' wall clocks, so it jumps when they do, and after a restart we cannot tell whether they
//! did. Durations such as leases therefore use *steady time*, which is log time minus skipped time. Deadlines are
//! stored in steady time, so a clock jump updates a single number rather than every lease. Clients always see log time.
//!
//! The stamps of entries never decrease. To follow clocks that were set back, a leader raises the *stamp offset*, which
//! is subtracted from each stamp to get log time. A leader that has not applied that entry yet thus cannot undo it.

use raftdeck_types::{LogTime, Millis, SteadyTime};
use serde::{Deserialize, Serialize};

use crate::Table;

/// How far log time has jumped in all, in milliseconds. Jumps backwards count as negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped(pub i64);

impl Skipped {
    #[must_use]
    pub fn to_steady(self, log_ms: LogTime) -> SteadyTime {
        SteadyTime(log_ms.0.saturating_sub_signed(self.0))
    }

    /// Converts steady time to log time, assuming that no more time is skipped.
    #[must_use]
    pub fn to_log(self, steady_ms: SteadyTime) -> LogTime {
        LogTime(steady_ms.0.saturating_add_signed(self.0))
    }

    /// Returns the skipped time after a jump forwards.
    #[must_use]
    pub fn plus(self, ms: Millis) -> Skipped {
        Skipped(self.0.saturating_add_unsigned(ms.0))
    }

    /// Returns how far log time has jumped forwards since `earlier`, or 0 if it has not.
    #[must_use]
    pub fn ahead_of(self, earlier: Skipped) -> Millis {
        Millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

/// A step of log time backwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewind {
    /// The first entry that has the earlier time.
    pub index: u64,
    /// The log time after the step.
    pub to_ms: LogTime,
    pub by_ms: Millis,
    /// The skipped time after the step.
    pub skipped: Skipped,
}

impl Rewind {
    /// Returns the log time before the step.
    #[must_use]
    pub fn left_at_ms(&self) -> LogTime {
        self.to_ms + self.by_ms
    }
}

/// The total jumps of log time in each direction, in milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct SkippedTable;

/// The jumps forwards. The first command with [`Command::elapsed_ms`](crate::Command::elapsed_ms) creates this row.
pub(crate) const ROW: u64 = 1;

/// The stamp offset. The first step back creates this row.
pub(crate) const OFFSET_ROW: u64 = 2;

impl Table for SkippedTable {
    const NAME: &'static str = "skipped_time";
    type Key = u64;
    type Value = Millis;
}
