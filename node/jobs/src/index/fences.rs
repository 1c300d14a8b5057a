//! The newest fencing token of each lock that a submit has named.

use raftdeck_machine::Table;
use raftdeck_types::Name;

use crate::ops::submit_checked::LockReading;

#[derive(Clone, Debug)]
pub(crate) struct LockTable;

impl Table for LockTable {
    const NAME: &'static str = "lock_readings";
    type Key = Name;
    type Value = LockReading;
}
