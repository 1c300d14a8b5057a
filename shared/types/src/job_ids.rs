//! Job ids, lease tokens and names. Ids and tokens are derived from the log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The name of a queue, handler or worker, or another short string. Up to 24 bytes are stored without allocating.
pub type Name = compact_str::CompactString;

/// Joins an outer and an inner name with a space, such as a queue and a key. `outer` must not contain a space.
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
    /// The size of each group's id range. With a power of ten, people can read the group off an id. All ids stay below
    /// 2^53, so they are safe in JSON.
    pub const PER_GROUP: u64 = 100_000_000_000_000;

    /// Returns the Raft group that holds the job.
    pub fn group(self) -> u64 {
        (self.0 / Self::PER_GROUP).max(1)
    }
}

/// The fencing token of an attempt, derived from the log index of the claim. Later claims have greater tokens, which
/// distinguishes a worker whose lease has expired from the worker that holds the job now.
///
/// One claim may lease many jobs under the same token, so a lease is identified by both job and token.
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
