//! The newest fencing token of each lock that a submit has named.

use raftdeck_state_machine::Table;
use raftdeck_types::Name;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug)]
pub(crate) struct LockTable;

impl Table for LockTable {
    const NAME: &'static str = "lock_readings";
    type Key = Name;
    type Value = LockReading;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockReading {
    /// The token of the oldest holder. All smaller ones have lost the lock.
    pub oldest: i64,
    /// In a request, the last entry of this group that was applied before the reading. In the table, the entry that had it.
    pub index: u64,
}
