//! Ids used only by the core and its driver. Node ids, group ids, terms and indexes are in `raftdeck_types`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a data directory. A node draws a random id whenever it starts on an empty disk, so that a node that has
/// lost its disk is not credited with its earlier votes and acknowledgements (KIP-853 uses the same idea).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StorageId(pub u128);

/// The sequence number of a write to this node's disk. Restarts at 1 with each run of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteSeq(pub u64);

/// Identifies a client's read request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// Identifies a round of heartbeats with which a leader confirms that it still leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadRound(pub u64);

impl fmt::Display for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
