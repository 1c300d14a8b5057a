//! Keeps ids, tokens and revisions unique across restores and recoveries.
//!
//! An old state cannot tell which numbers were issued after it, or how often it was restored before. The time can: each new beginning
//! is an *epoch*, whose numbers start at a multiple of the stamp of its first entry. So founders that were restored apart agree on it.

use serde::{Deserialize, Serialize};

use crate::Table;

/// More numbers than a group issues on average, and few enough for its job ids to last a century.
const NUMBERS_PER_MS: u64 = 20;

/// A clock that is centuries ahead must not take job ids into the range of the next group.
const FIRST_NUMBER_MAX: u64 = 90_000_000_000_000;

/// The only row of the table.
pub(crate) const ROW: u64 = 1;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Epoch {
    /// The wrapping difference between a token and the index of its entry.
    pub(crate) token_offset: u64,
    /// The indexes that were left out for an epoch whose first entry is still to come.
    pub(crate) pending_indexes: Option<u64>,
}

impl Table for Epoch {
    const NAME: &'static str = "epoch";
    type Key = u64;
    type Value = Epoch;
}

/// Where the numbers of a new epoch begin.
#[derive(Clone, Copy, Debug)]
pub struct EpochStart {
    first: u64,
    skipped: u64,
}

impl EpochStart {
    pub(crate) fn at(unix_ms: u64, skipped: u64) -> EpochStart {
        EpochStart { first: unix_ms.saturating_mul(NUMBERS_PER_MS).min(FIRST_NUMBER_MAX), skipped }
    }

    /// By how much a counter rises. One that is ahead of the time leaves out as many numbers as the log has.
    #[must_use]
    pub fn distance_from(self, counter: u64) -> u64 {
        if counter < self.first { self.first - counter } else { self.skipped }
    }
}
