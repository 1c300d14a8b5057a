//! The numbers that only the core and its host use. Those of nodes, groups, terms and entries are in `raftdeck_types`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A data directory. A new one is drawn at random whenever a node starts on an empty disk, so that a node which lost
/// its disk is not taken for the one that voted and acknowledged (KIP-853 has the same idea).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StorageId(pub u128);

/// Names a write to this node's disk. Writes are numbered from 1 in each run of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteSeq(pub u64);

/// Names a read that a client asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// Names a round of heartbeats by which a leader makes sure that it still leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadRound(pub u64);

impl fmt::Display for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
