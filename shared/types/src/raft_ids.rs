//! Newtypes for Raft's numbers, so that a term cannot be mixed up with an index.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A member of the cluster. An id is never reused for another machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

/// A Raft group. The groups of a cluster are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupId(pub u64);

impl GroupId {
    /// The group that holds cluster-wide state.
    pub const FIRST: GroupId = GroupId(1);

    /// Iterates over the ids of a cluster with `count` groups.
    pub fn all(count: usize) -> impl Iterator<Item = GroupId> + Clone {
        (1..=count as u64).map(GroupId)
    }

    /// Returns the group's zero-based position in a list of all groups. The invalid id 0 is always out of bounds.
    #[must_use]
    pub fn position(self) -> usize {
        usize::try_from(self.0.wrapping_sub(1)).unwrap_or(usize::MAX)
    }
}

/// A period with at most one leader (Raft paper, 5.1). Terms only increase, and are 0 before the first election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Term(pub u64);

impl Term {
    #[must_use]
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

/// The index of a log entry. The first entry has index 1; 0 is before the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Index(pub u64);

impl Index {
    #[must_use]
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// Returns the previous index, saturating at 0.
    #[must_use]
    pub fn prev(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.0)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}", self.0)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
