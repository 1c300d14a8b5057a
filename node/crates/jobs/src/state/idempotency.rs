//! Idempotency keys, which ensure that a submit that arrives twice creates only one job.
//!
//! A client that got no reply submits again with the same key, and receives the original reply. Reusing a key for a
//! different request is a client error, and is refused.
//!
//! A key is kept for one day of steady time. Expiry depends only on the log, so all replicas agree on what is a
//! duplicate. When the table is full, the leader refuses new keys rather than evicting old ones early. With TLS, each
//! user has a separate key space and may use at most half of the table.

use raftdeck_state_machine::{Set, Table, Tracked, footprint};
use raftdeck_types::{JobId, JobState, Name};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    ledger::{Ledger, ResourceKind},
    limit_reached::Limit,
};
use crate::limits::Bounds;

/// From this many keys on, their memory matters on a small node. Ticks then drop expired keys without waiting for a
/// submit.
const MANY_KEYS: usize = 500;
/// How long a tick waits after a key has expired, unless the table is full. This lets one tick drop many keys.
const DROP_DELAY_MS: u64 = 60_000;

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
    pub at_ms: u64,
}

impl IdempotencyEntry {
    fn expires_at_ms(&self, bounds: &Bounds) -> u64 {
        self.at_ms.saturating_add(bounds.key_ttl_ms)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct KeyTable;

impl Table for KeyTable {
    const NAME: &'static str = "keys";
    const IS_LARGE: bool = true;
    type Key = Name;
    type Value = IdempotencyEntry;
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

/// Returns the maximum number of keys for one user.
fn user_max(bounds: &Bounds) -> usize {
    bounds.keys_max / 2
}

impl super::Jobs {
    /// Returns the current and the maximum number of keys, for a user or for the whole group.
    pub fn idempotency_keys(&self, user: Option<&str>) -> (u64, u64) {
        match user {
            Some(user) => (self.usage(user).of(ResourceKind::IdempotencyKeys).count, user_max(&self.bounds) as u64),
            None => (self.keys.table.len() as u64, self.bounds.keys_max as u64),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct IdempotencyKeys {
    pub(crate) table: Tracked<KeyTable>,
    /// The keys, oldest first. Several keys can refer to the same job if that job is unique.
    by_age: Set<(u64, JobId, Name)>,
}

footprint!(IdempotencyKeys { table, by_age });

impl Jobs {
    /// Returns a key's entry, unless it has expired by log time `now_ms`.
    pub(crate) fn known_key(&self, key: &str, now_ms: u64) -> Option<&IdempotencyEntry> {
        self.keys.get(key, self.skipped.to_steady(now_ms), &self.bounds)
    }
}

impl IdempotencyKeys {
    /// Rebuilds the index and the users' counts after the table has been loaded.
    pub(crate) fn restore(&mut self, ledger: &mut Ledger) {
        self.by_age = self.table.iter().map(|(key, entry)| (entry.at_ms, entry.job, key.clone())).collect();
        self.table.iter().for_each(|(key, _)| count(key, 1, ledger));
    }

    /// Returns a key's entry, unless it has expired by steady time `now_ms`.
    pub(crate) fn get(&self, key: &str, now_ms: u64, bounds: &Bounds) -> Option<&IdempotencyEntry> {
        self.table.get(key).filter(|entry| entry.expires_at_ms(bounds) > now_ms)
    }

    /// Adds a key, or replaces an expired one.
    pub(crate) fn insert(&mut self, key: &str, entry: IdempotencyEntry, ledger: &mut Ledger) {
        if let Some(expired) = self.table.get(key) {
            self.by_age.remove(&(expired.at_ms, expired.job, key.into()));
        } else {
            count(key, 1, ledger);
        }
        self.by_age.insert((entry.at_ms, entry.job, key.into()));
        self.table.insert(key.into(), entry);
    }

    /// Returns the limit that a submit with this key would exceed, if the key is new and there is no room for it.
    pub(crate) fn refusal(&self, key: &str, bounds: &Bounds, ledger: &Ledger) -> Option<Limit> {
        let of_user =
            user_of(key).map(|user| (user, ledger.usage(user).of(ResourceKind::IdempotencyKeys).count as usize));
        // Report the user's limit if the user has reached it, and otherwise check the limit of the whole table.
        let (user, kept, limit) = match of_user {
            Some((user, kept)) if kept >= user_max(bounds) => (Some(user.into()), kept, user_max(bounds)),
            _ => (None, self.table.len(), bounds.keys_max),
        };
        let is_refused = kept >= limit && self.table.get(key).is_none();
        is_refused.then_some(Limit::IdempotencyKeys { user, kept, limit })
    }

    /// Returns when a tick should drop expired keys. Submits normally do that, but they are refused while the keys fill
    /// the table or the memory.
    pub(crate) fn due_ms(&self, bounds: &Bounds, ledger: &Ledger) -> Option<u64> {
        let is_full = self.table.len() >= bounds.keys_max;
        let may_fill_quota = !ledger.accounts.is_empty() && self.table.len() >= user_max(bounds);
        // Only ask for a tick if expired keys could cause a refusal, by filling the table, a quota or the memory.
        let may_refuse = is_full || may_fill_quota || self.table.len() >= MANY_KEYS || !ledger.shares.is_empty();
        if !may_refuse {
            return None;
        }
        let (_, _, oldest) = self.by_age.first()?;
        self.table.get(oldest).map(|entry| entry.expires_at_ms(bounds) + if is_full { 0 } else { DROP_DELAY_MS })
    }

    /// Drops up to `maximum` expired keys, oldest first. We need a limit because millions may expire at once.
    pub(crate) fn drop_expired(&mut self, now_ms: u64, maximum: u32, bounds: &Bounds, ledger: &mut Ledger) {
        for _ in 0..maximum {
            let Some((_, _, oldest)) = self.by_age.first() else { return };
            if self.table.get(oldest).is_some_and(|entry| entry.expires_at_ms(bounds) > now_ms) {
                return;
            }
            self.forget(&oldest.clone(), ledger);
        }
    }

    /// Drops up to `maximum` of a user's keys, even if they have not expired. Returns the number dropped.
    pub(crate) fn drop_for_user(&mut self, user: &str, maximum: usize, ledger: &mut Ledger) -> usize {
        let keys = self.table.after(of_user(user, "").as_str()).map(|(key, _)| key);
        let keys = Vec::from_iter(keys.take_while(|key| user_of(key) == Some(user)).take(maximum).cloned());
        keys.iter().for_each(|key| self.forget(key, ledger));
        keys.len()
    }

    fn forget(&mut self, key: &Name, ledger: &mut Ledger) {
        if let Some(entry) = self.table.remove(key) {
            self.by_age.remove(&(entry.at_ms, entry.job, key.clone()));
            count(key, -1, ledger);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_take_the_room_of_all_others() {
        let (mut keys, bounds) = (IdempotencyKeys::default(), Bounds { keys_max: 4, ..Bounds::STANDARD });
        let entry =
            IdempotencyEntry { request_digest: 0, job: JobId(1), state: JobState::Available, index: 1, at_ms: 0 };
        let mut ledger = Ledger::default();
        for key in ["a", "b"] {
            keys.insert(&of_user("eve", key), entry, &mut ledger);
        }
        let refusal = keys.refusal(&of_user("eve", "c"), &bounds, &ledger);
        assert_eq!(
            refusal.unwrap().to_string(),
            "2 idempotency keys of user eve are kept for 24 h each, the limit is 2"
        );
        assert_eq!(keys.refusal(&of_user("eve", "a"), &bounds, &ledger), None);
        assert_eq!(keys.refusal(&of_user("alice", "c"), &bounds, &ledger), None);
        keys.drop_expired(keys.due_ms(&bounds, &ledger).unwrap(), 2, &bounds, &mut ledger);
        assert_eq!(keys.refusal(&of_user("eve", "c"), &bounds, &ledger), None);
    }
}
