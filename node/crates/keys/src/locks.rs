//! The convention by which clients build locks from keys.
//!
//! A client that holds the lock `NAME`, or waits for it, has a key below `NAME/` with its lease. The oldest key holds, and the
//! revision that created it is its fencing token. A lock for several holders has their number at the end of each value.

use std::collections::BTreeMap;

use raftdeck_types::keys::lock_limit;

use crate::{Keys, LeaseId, Span};

/// Most holders and waiters of a lock that a fence can check.
const QUEUE_MAX: usize = 10_000;

/// Most answers that [`Fences`] keeps.
const FENCES_MAX: usize = 1_000;

/// The fences that were checked at one revision. They are no part of the replicated state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fences {
    revision: i64,
    checked: BTreeMap<(String, i64), bool>,
}

impl Keys {
    /// Like [`Keys::holds_lock`]. Many submits with the same fence read the queue of its lock only once.
    pub fn passes_fence(&mut self, lock: &str, token: i64) -> bool {
        if self.fences.revision != self.revision() || self.fences.checked.len() >= FENCES_MAX {
            self.fences = Fences { revision: self.revision(), ..Fences::default() };
        }
        let fence = (lock.to_owned(), token);
        let holds = self.fences.checked.get(&fence).copied().unwrap_or_else(|| self.holds_lock(lock, token));
        self.fences.checked.insert(fence, holds);
        holds
    }

    /// Whether the client with a fencing token holds a lock. A client that only waits for it does not.
    pub fn holds_lock(&self, lock: &str, token: i64) -> bool {
        self.oldest_holder(lock, token).is_some()
    }

    /// The token of the oldest holder of a lock, if the client with `token` holds it.
    pub fn oldest_holder(&self, lock: &str, token: i64) -> Option<i64> {
        let queue = self.page(&Span::prefix(format!("{lock}/")), self.revision(), QUEUE_MAX + 1).unwrap_or_default();
        let ahead = queue.iter().filter(|key| key.created < token).count();
        let own = queue.iter().find(|key| key.created == token && key.lease != LeaseId::NONE);
        let holds = queue.len() <= QUEUE_MAX && own.is_some_and(|own| ahead < lock_limit(&own.value));
        queue.iter().map(|key| key.created).min().filter(|_| holds)
    }
}
