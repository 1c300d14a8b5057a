//! Ids and names. All ids are derived from the log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The name of a queue, a handler or a worker, or another short word. Up to 24 bytes need no allocation.
pub type Name = compact_str::CompactString;

/// Joins a name and one within it, such as a queue and a key, with a space. The first has no space.
pub fn scoped(outer: &str, inner: &str) -> Name {
    let mut name = Name::new(outer);
    name.push(' ');
    name.push_str(inner);
    name
}

/// The id of a job: sequential from 1, in the order in which jobs entered the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JobId(pub u64);

impl JobId {
    /// The ids of each group. A power of ten lets people read the group in an id, and all ids stay below 2^53, which JSON can hold.
    pub const PER_GROUP: u64 = 100_000_000_000_000;

    /// The Raft group that has the job.
    pub fn group(self) -> u64 {
        (self.0 / Self::PER_GROUP).max(1)
    }
}

/// The fencing token of an attempt: it follows from the log index of the claim. A later claim has a greater token,
/// so a worker whose lease expired can be distinguished from the one that has the job now.
///
/// One claim may lease many jobs under one token; a lease is named by job and token together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseToken(pub u64);

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for LeaseToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
