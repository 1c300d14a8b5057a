//! Idempotency keys, which ensure that a submit that arrives twice creates only one job.
//!
//! A client that got no reply submits again with the same key, and receives the original reply. Reusing a key for a
//! different request is a client error, and is refused.
//!
//! A key is kept for one day of steady time. Expiry depends only on the log, so all replicas agree on what is a
//! duplicate. When memory is full, the leader refuses submits rather than evicting old keys early. With TLS, each user
//! has a separate key space, and the keys count towards the user's share.

use raftdeck_state_machine::footprint;
use raftdeck_types::{JobId, JobState, LogTime, Millis, Name, SteadyTime};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    idempotency_table::KeyTable,
    ledger::{Ledger, ResourceKind},
};
use crate::limits::Bounds;

/// From this many keys on, their memory matters on a small node. Ticks then drop expired keys without waiting for a
/// submit.
const MANY_KEYS: usize = 500;
/// How long a tick waits after a key has expired. This lets one tick drop many keys.
const DROP_DELAY_MS: Millis = Millis(60_000);

/// The digest of the request that was submitted with a key, and its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyEntry {
    /// The digest of the request, without its key.
    pub request_digest: u64,
    pub job: JobId,
    /// The job's initial state.
    pub state: JobState,
    /// The log index of the submit.
    pub index: u64,
    /// When the key was first used, in steady time.
    pub at_ms: SteadyTime,
}

/// Separates the user from the key. This is unambiguous, because keys in requests cannot contain control characters.
const SEPARATOR: char = '\t';

/// Prefixes a key with its user, which is how the key is stored.
pub(crate) fn of_user(user: &str, key: &str) -> String {
    format!("{user}{SEPARATOR}{key}")
}

/// Strips the user, returning the key as the client sent it.
pub(crate) fn without_user(key: &str) -> &str {
    key.split_once(SEPARATOR).map_or(key, |(_, key)| key)
}

fn user_of(key: &str) -> Option<&str> {
    key.split_once(SEPARATOR).map(|(user, _)| user)
}

/// Charges a key to its user, if it has one. A negative `change` refunds it.
fn count(key: &str, change: i64, ledger: &mut Ledger) {
    if let Some(user) = user_of(key) {
        ledger.count(user, ResourceKind::IdempotencyKeys, key.len(), change);
    }
}

/// Returns when a key that was first used at `at_ms` expires.
fn expires_at_ms(at_ms: SteadyTime, bounds: &Bounds) -> SteadyTime {
    at_ms + bounds.key_ttl_ms
}

#[derive(Clone, Debug, Default)]
pub(crate) struct IdempotencyKeys {
    pub(crate) table: KeyTable,
}

footprint!(IdempotencyKeys { table });

impl Jobs {
    /// Returns a key's entry, unless it has expired by log time `now`.
    pub(crate) fn known_key(&self, key: &str, now: LogTime) -> Option<IdempotencyEntry> {
        self.keys.get(key, self.skipped.to_steady(now), &self.bounds)
    }
}

impl IdempotencyKeys {
    /// Rebuilds the users' counts after the table has been loaded.
    pub(crate) fn restore(&self, ledger: &mut Ledger) {
        self.table.keys_from("").for_each(|key| count(key, 1, ledger));
    }

    /// Returns a key's entry, unless it has expired by steady time `now`.
    pub(crate) fn get(&self, key: &str, now: SteadyTime, bounds: &Bounds) -> Option<IdempotencyEntry> {
        self.table.get(key).filter(|entry| expires_at_ms(entry.at_ms, bounds) > now)
    }

    /// Adds a key, or replaces an expired one.
    pub(crate) fn insert(&mut self, key: &str, entry: IdempotencyEntry, ledger: &mut Ledger) {
        let is_new = self.table.insert(key, entry);
        if is_new {
            count(key, 1, ledger);
        }
    }

    /// Returns when a tick should drop expired keys. Submits normally do that, but they are refused while the keys fill
    /// the memory or a share.
    pub(crate) fn due_ms(&self, bounds: &Bounds, ledger: &Ledger) -> Option<SteadyTime> {
        let may_refuse = self.table.len() >= MANY_KEYS || !ledger.shares.is_empty();
        if !may_refuse {
            return None;
        }
        Some(expires_at_ms(self.table.oldest_ms()?, bounds) + DROP_DELAY_MS)
    }

    /// Drops up to `maximum` expired keys, oldest first. We need a limit because millions may expire at once.
    pub(crate) fn drop_expired(&mut self, now: SteadyTime, maximum: u32, bounds: &Bounds, ledger: &mut Ledger) {
        for _ in 0..maximum {
            if self.table.oldest_ms().is_none_or(|at_ms| expires_at_ms(at_ms, bounds) > now) {
                return;
            }
            let oldest = Name::from(self.table.oldest_key().expect("the table is not empty"));
            self.forget(&oldest, ledger);
        }
    }

    /// Drops up to `maximum` of a user's keys, even if they have not expired. Returns the number dropped.
    pub(crate) fn drop_for_user(&mut self, user: &str, maximum: usize, ledger: &mut Ledger) -> usize {
        let prefix = of_user(user, "");
        let keys = self.table.keys_from(&prefix).skip_while(|key| *key == prefix);
        let keys = Vec::from_iter(keys.take_while(|key| user_of(key) == Some(user)).take(maximum).map(Name::from));
        keys.iter().for_each(|key| self.forget(key, ledger));
        keys.len()
    }

    fn forget(&mut self, key: &str, ledger: &mut Ledger) {
        let is_removed = self.table.remove(key);
        if is_removed {
            count(key, -1, ledger);
        }
    }
}
