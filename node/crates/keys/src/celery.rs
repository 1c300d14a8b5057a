//! The quota for the keys in which the Python package stores Celery's results and chords.
//!
//! Unread results could fill the store and block every other program's locks, so they are limited to a part of it. The
//! leader checks the quota before proposing a write. Applying an entry does not check it.

use crate::{Action, KeyValue, Keys, Op, Put, limits::PINNED_VALUE_BYTES_MAX};

const DIRECTORY: &[u8] = b"celery/";

/// These directories are exempt because workers need them for startup and remote control. They have only one key per
/// exchange or binding.
const EXEMPT_DIRECTORIES: [&[u8]; 2] = [b"broadcasts", b"bindings"];

/// The first byte of a *notice*, a value that tells a caller that its result was refused.
const NOTICE: u8 = b'!';

/// 1/`RESERVE_SHARE` of the quota is reserved for notices.
const RESERVE_SHARE: u64 = 8;

/// The space used by Celery's current keys. Their history does not count, because it is compacted when space runs low.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CeleryUse {
    /// How much the keys count towards the store's size limit.
    pub store_bytes: u64,
    /// The same, but without the parts of values that can be evicted from memory.
    pub memory_bytes: u64,
}

impl CeleryUse {
    /// Returns the part of this quota that results may use.
    #[must_use]
    pub fn for_results(self) -> CeleryUse {
        let without_reserve = |quota: u64| quota - quota / RESERVE_SHARE;
        CeleryUse { store_bytes: without_reserve(self.store_bytes), memory_bytes: without_reserve(self.memory_bytes) }
    }

    /// Returns the space that one version of a key uses. Deletions and keys outside the quota use none.
    fn for_change(change: &KeyValue) -> CeleryUse {
        if change.is_deleted() || !is_counted(&change.key) {
            return CeleryUse::default();
        }
        let on_disk = change.value_bytes().saturating_sub(PINNED_VALUE_BYTES_MAX) as u64;
        CeleryUse { store_bytes: change.bytes(), memory_bytes: change.bytes() - on_disk }
    }

    /// Updates the usage when `change` replaces the key's previous version.
    pub(crate) fn replace(&mut self, before: Option<&KeyValue>, change: &KeyValue) {
        let old = before.map(CeleryUse::for_change).unwrap_or_default();
        let new = CeleryUse::for_change(change);
        self.store_bytes = self.store_bytes + new.store_bytes - old.store_bytes;
        self.memory_bytes = self.memory_bytes + new.memory_bytes - old.memory_bytes;
    }
}

impl Keys {
    pub fn celery_use(&self) -> CeleryUse {
        self.history.celery
    }

    /// Returns why an operation that [adds to Celery's keys](Op::adds_to_celery) exceeds this quota, if it does.
    pub fn celery_refusal(&self, op: &Op, quota: CeleryUse) -> Option<String> {
        // Only a write that contains no results, such as a notice, may use the reserve.
        let has_result = op.has_put(&|put| put.value.first().is_some_and(|mark| *mark != NOTICE));
        let quota = if has_result { quota.for_results() } else { quota };
        let check = |what: &str, used: u64, limit: u64| {
            (used >= limit)
                .then(|| format!("Celery's results take {used} bytes of {what}, the limit is {limit} (celery_percent)"))
        };
        let used = self.celery_use();
        check("the store", used.store_bytes, quota.store_bytes)
            .or_else(|| check("memory", used.memory_bytes, quota.memory_bytes))
    }
}

impl Op {
    /// Returns whether the operation may put a key that counts towards Celery's quota.
    pub fn adds_to_celery(&self) -> bool {
        self.has_put(&|put| is_counted(&put.key))
    }

    /// Returns whether any put in the operation, in any branch, satisfies `matches`.
    fn has_put(&self, matches: &impl Fn(&Put) -> bool) -> bool {
        matches!(self.split().1, Op::Do(action) | Op::Large(action) if has_put(action, matches))
    }
}

fn has_put(action: &Action, matches: &impl Fn(&Put) -> bool) -> bool {
    match action {
        Action::Put(put) => matches(put),
        Action::Txn(txn) => txn.actions().any(|inner| has_put(inner, matches)),
        Action::Range(_) | Action::Delete(_) => false,
    }
}

/// Returns whether a key counts towards the quota. Celery's keys have the form `celery/KIND/..`,
/// `celery/apps/NAME/KIND/..` or `celery/queues/NAME/KIND/..`.
fn is_counted(key: &[u8]) -> bool {
    let Some(path) = key.strip_prefix(DIRECTORY) else { return false };
    let mut directories = path.split(|byte| *byte == b'/');
    let kind = match directories.next() {
        Some(b"apps" | b"queues") => directories.nth(1),
        kind => kind,
    };
    !kind.is_some_and(|kind| EXEMPT_DIRECTORIES.contains(&kind))
}
