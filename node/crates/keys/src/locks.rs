//! The convention by which clients build locks from keys.
//!
//! A client that holds or waits for the lock `NAME` has a key under `NAME/`, attached to its lease. The oldest key
//! holds the lock, and its creation revision is the fencing token. If a lock allows several holders, each value ends
//! with that limit. A *fence* is a lock name and token on a job submit, which only succeeds if the token holds the
//! lock.

use std::collections::BTreeMap;

use raftdeck_types::keys::lock_limit;

use crate::{Keys, LeaseId, Span};

/// Maximum number of holders and waiters that a fence check examines. With more, the check fails.
const QUEUE_MAX: usize = 10_000;

/// Maximum number of results cached in [`Fences`].
const FENCES_MAX: usize = 1_000;

/// A cache of the fence checks at one revision. It is not part of the replicated state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fences {
    revision: i64,
    /// Whether each (lock, token) pair holds its lock.
    checked: BTreeMap<(String, i64), bool>,
}

impl Keys {
    /// Like [`Keys::holds_lock`], but cached, so that many submits with the same fence read the lock's keys only once.
    pub fn passes_fence(&mut self, lock: &str, token: i64) -> bool {
        if self.fences.revision != self.revision() || self.fences.checked.len() >= FENCES_MAX {
            self.fences = Fences { revision: self.revision(), ..Fences::default() };
        }
        let fence = (lock.to_owned(), token);
        let holds = self.fences.checked.get(&fence).copied().unwrap_or_else(|| self.holds_lock(lock, token));
        self.fences.checked.insert(fence, holds);
        holds
    }

    /// Returns whether the client with this fencing token holds the lock, rather than just waiting for it.
    pub fn holds_lock(&self, lock: &str, token: i64) -> bool {
        self.oldest_holder(lock, token).is_some()
    }

    /// If the client with `token` holds the lock, returns the token of the lock's oldest holder.
    pub fn oldest_holder(&self, lock: &str, token: i64) -> Option<i64> {
        let queue = self.page(&Span::prefix(format!("{lock}/")), self.revision(), QUEUE_MAX + 1).unwrap_or_default();
        // The client holds the lock if its key has a lease, and fewer clients are ahead of it than the lock admits.
        let ahead = queue.iter().filter(|key| key.created < token).count();
        let own = queue.iter().find(|key| key.created == token && key.lease != LeaseId::NONE)?;
        if queue.len() > QUEUE_MAX || ahead >= lock_limit(&own.value) {
            return None;
        }
        queue.iter().map(|key| key.created).min()
    }
}
