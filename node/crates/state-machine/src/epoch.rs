//! Keeps ids, tokens and revisions unique across restores and recoveries.
//!
//! A restored state cannot know which numbers were issued after it was saved, or how often it has been restored before.
//! We therefore derive the numbers from the time. Each restore or recovery starts an *epoch*, whose numbers begin at a
//! multiple of its first entry's timestamp. That timestamp is in the log, so even replicas that were restored
//! separately agree on it.

use raftdeck_types::LogTime;
use serde::{Deserialize, Serialize};

use crate::Table;

/// The numbers reserved per millisecond. This is more than a group issues on average, yet low enough for a group's
/// range of job ids to last a century.
const NUMBERS_PER_MS: u64 = 20;

/// Caps the start of an epoch, so that a clock that is centuries ahead cannot push job ids into the next group's range.
const FIRST_NUMBER_MAX: u64 = 90_000_000_000_000;

/// The only row of the table.
pub(crate) const ROW: u64 = 1;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Epoch {
    /// The (wrapping) offset to add to an entry's index to get its token.
    pub(crate) token_offset: u64,
    /// Set while we await the first entry of a new epoch: the number of log indexes that were skipped for it.
    pub(crate) pending_indexes: Option<u64>,
}

impl Table for Epoch {
    const NAME: &'static str = "epoch";
    type Key = u64;
    type Value = Epoch;
}

/// The point at which a new epoch's numbers begin.
#[derive(Clone, Copy, Debug)]
pub struct EpochStart {
    /// The epoch's first number, derived from the time.
    first: u64,
    /// The number of log indexes that the restore or recovery skipped.
    skipped: u64,
}

impl EpochStart {
    pub(crate) fn at(unix_ms: LogTime, skipped: u64) -> EpochStart {
        EpochStart { first: unix_ms.0.saturating_mul(NUMBERS_PER_MS).min(FIRST_NUMBER_MAX), skipped }
    }

    /// Returns how far to advance `counter` to reach the epoch's first number. If the counter is already there or
    /// beyond, it instead advances by the number of skipped log indexes.
    #[must_use]
    pub fn distance_from(self, counter: u64) -> u64 {
        if counter < self.first { self.first - counter } else { self.skipped }
    }
}
