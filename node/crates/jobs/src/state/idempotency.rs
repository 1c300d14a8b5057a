//! Idempotency keys: a submit that arrives twice makes one job.
//!
//! A client that got no answer submits again under the same key and gets the first answer. A key is kept for a day of
//! steady time. When there are too many, the leader accepts no new ones, and no key is dropped before its time. Only the log
//! decides when a key expires, so that all replicas agree on what is a duplicate. The same key with another request is an
//! error of the client, and refused.
//!
//! With TLS, each user has keys of its own, and at most half of all.

use raftdeck_state_machine::{Set, Table, Tracked, footprint};
use raftdeck_types::{JobId, JobState, Name};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    ledger::{Holding, Ledger},
    limit_reached::Limit,
};
use crate::limits::Bounds;

/// So many keys take a part of a small memory budget. They are dropped soon after they expire, also without a submit.
const MANY_KEYS: usize = 500;
const DROP_TIMEOUT_MS: u64 = 60_000;

/// The request that was submitted under a key, as a digest, and its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyEntry {
    /// The digest of the request, without its key.
    pub request_digest: u64,
    pub job: JobId,
    /// The first state of the job.
    pub state: JobState,
    /// The log entry of the submit.
    pub index: u64,
    /// In steady time.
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

/// Separates a user from its key. The key of a request has no control characters.
const SEPARATOR: char = '\t';

/// The key under which the key of a user is stored.
pub(crate) fn of_user(user: &str, key: &str) -> String {
    format!("{user}{SEPARATOR}{key}")
}

/// The key as its client sent it.
pub(crate) fn without_user(key: &str) -> &str {
    key.split_once(SEPARATOR).map_or(key, |(_, key)| key)
}

fn user_of(key: &str) -> Option<&str> {
    key.split_once(SEPARATOR).map(|(user, _)| user)
}

fn count(key: &str, change: i64, ledger: &mut Ledger) {
    if let Some(user) = user_of(key) {
        ledger.count(user, Holding::IdempotencyKeys, key.len(), change);
    }
}

fn user_max(bounds: &Bounds) -> usize {
    bounds.keys_max / 2
}

impl super::Jobs {
    /// How many keys a user or the whole group has, and may have.
    pub fn idempotency_keys(&self, user: Option<&str>) -> (u64, u64) {
        match user {
            Some(user) => (self.usage(user).of(Holding::IdempotencyKeys).count, user_max(&self.bounds) as u64),
            None => (self.keys.table.len() as u64, self.bounds.keys_max as u64),
        }
    }
}

/// The keys that are kept.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdempotencyKeys {
    pub(crate) table: Tracked<KeyTable>,
    /// The keys by age. Several may have led to one job, if it is unique.
    by_age: Set<(u64, JobId, Name)>,
}

footprint!(IdempotencyKeys { table, by_age });

impl Jobs {
    /// The entry of a key that has not expired at this log time.
    pub(crate) fn known_key(&self, key: &str, now_ms: u64) -> Option<&IdempotencyEntry> {
        self.keys.get(key, self.skipped.to_steady(now_ms), &self.bounds)
    }
}

impl IdempotencyKeys {
    /// Completes a table that has been loaded.
    pub(crate) fn restore(&mut self, ledger: &mut Ledger) {
        self.by_age = self.table.iter().map(|(key, entry)| (entry.at_ms, entry.job, key.clone())).collect();
        self.table.iter().for_each(|(key, _)| count(key, 1, ledger));
    }

    /// The entry of a key that has not expired.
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

    /// Why a submit with this key is refused, if there is no room for another one.
    pub(crate) fn refusal(&self, key: &str, bounds: &Bounds, ledger: &Ledger) -> Option<Limit> {
        let of_user = user_of(key).map(|user| (user, ledger.usage(user).of(Holding::IdempotencyKeys).count as usize));
        let (user, kept, limit) = match of_user {
            Some((user, kept)) if kept >= user_max(bounds) => (Some(user.into()), kept, user_max(bounds)),
            _ => (None, self.table.len(), bounds.keys_max),
        };
        let is_refused = kept >= limit && self.table.get(key).is_none();
        is_refused.then_some(Limit::IdempotencyKeys { user, kept, limit })
    }

    /// When a tick should drop expired keys. Submits do that, too, but are refused while the keys take all room or memory.
    pub(crate) fn due_ms(&self, bounds: &Bounds, ledger: &Ledger) -> Option<u64> {
        let is_full = self.table.len() >= bounds.keys_max;
        let may_fill_quota = !ledger.accounts.is_empty() && self.table.len() >= user_max(bounds);
        let may_refuse = is_full || may_fill_quota || self.table.len() >= MANY_KEYS || !ledger.shares.is_empty();
        let (_, _, oldest) = self.by_age.first().filter(|_| may_refuse)?;
        self.table.get(oldest).map(|entry| entry.expires_at_ms(bounds) + if is_full { 0 } else { DROP_TIMEOUT_MS })
    }

    /// Drops expired keys, the oldest first. A limited number, because a day may end with millions.
    pub(crate) fn drop_expired(&mut self, now_ms: u64, maximum: u32, bounds: &Bounds, ledger: &mut Ledger) {
        for _ in 0..maximum {
            let Some((_, _, oldest)) = self.by_age.first() else { return };
            if self.table.get(oldest).is_some_and(|entry| entry.expires_at_ms(bounds) > now_ms) {
                return;
            }
            self.forget(&oldest.clone(), ledger);
        }
    }

    /// Drops keys of a user before their time. Returns how many it were.
    pub(crate) fn drop_of(&mut self, user: &str, maximum: usize, ledger: &mut Ledger) -> usize {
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
