//! The limits that make the leader refuse an operation temporarily. A *share* is a user's quota, see `shares.rs`.

use raftdeck_types::{Name, size};

use crate::state::ledger::{ResourceKind, Usage};

/// A limit that has been reached, with the current or requested amount and the maximum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    #[error("{live} jobs are not finished, the limit is {limit}")]
    LiveJobs { live: usize, limit: usize },
    #[error("{} jobs would wait in queue {queue}, the limit is {limit}", .waiting + 1)]
    WaitingJobs { queue: Name, waiting: u64, limit: u64 },
    #[error("{kept} events wait for groups that are down, the limit is {limit}")]
    LateEvents { kept: usize, limit: usize },
    #[error("user {user} would have {jobs} unfinished jobs, its share is {share}")]
    ShareOfJobs { user: Name, jobs: u64, share: u64 },
    #[error("{}, its share is {}", .usage.describe(.user), size::format(*.share))]
    ShareOfMemory { user: Name, usage: Box<Usage>, share: u64 },
    #[error(
        "user {user} holds {} and needs {} for results of parents, its share is {}",
        size::format(*.held), size::format(*.needed), size::format(*.share)
    )]
    ShareForResults { user: Name, held: u64, needed: u64, share: u64 },
    #[error("user {user} would have {rows} {}, its share is {share}", .holding.as_str())]
    ShareOfRows { user: Name, holding: ResourceKind, rows: usize, share: usize },
    #[error("{}, the limit for the keys of a user without a share is {}", .usage.describe(.user), size::format(*.limit))]
    KeysWithoutShare { user: Name, usage: Box<Usage>, limit: u64 },
}

impl Limit {
    /// Returns the user, if this limit is only that user's.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Limit::LiveJobs { .. } | Limit::WaitingJobs { .. } | Limit::LateEvents { .. } => None,
            Limit::ShareOfJobs { user, .. }
            | Limit::ShareOfMemory { user, .. }
            | Limit::ShareForResults { user, .. }
            | Limit::ShareOfRows { user, .. }
            | Limit::KeysWithoutShare { user, .. } => Some(user.as_str()),
        }
    }
}
