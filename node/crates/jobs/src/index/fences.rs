//! Tracks the latest fencing token for each lock that a submit has named.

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

/// What the leader saw when it read a lock from the key-value store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockReading {
    /// The token of the lock's oldest holder. All smaller tokens have lost the lock.
    pub oldest: i64,
    /// A log index of this Raft group. In a request, it is the last entry that was applied before the lock was read. In
    /// the table, it is the entry that carried the reading.
    pub index: u64,
}
