//! Summarises locks, keys, leases and watches for the console. The work is bounded, because it blocks the replica.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_keys::{KeyValue, Keys, LeaseRef, Span, lock_limit};
use raftdeck_shared::{
    etcd::REGISTER_KEY,
    plain::escaped,
    wire::{FindKeysRequest, KeyRow, KeysSummary, LeaseRow, LockRow, WatchRow},
};
use raftdeck_types::LogTime;

/// Maximum number of rows in each list.
const ROWS_MAX: usize = 100;

/// Maximum number of keys, leases or watches to examine.
pub const LOOKED_AT_MAX: usize = 5_000;

/// Maximum bytes to show of a key and of a value.
const KEY_BYTES_MAX: usize = 120;
const VALUE_BYTES_MAX: usize = 40;

/// Maximum bytes of a key or value to search.
const SEARCHED_BYTES_MAX: usize = 400;

/// Maximum size of a key or value that a row includes in full.
const UNTRUNCATED_BYTES_MAX: usize = 4096;

/// Maximum bytes of values to read from disk for one summary or search.
const READ_BYTES_MAX: usize = 1 << 20;

/// Returns the storage positions of the evicted values that must be loaded for a search from `search_from`, or for a
/// summary if that is `None`.
#[must_use]
pub fn absent_values(keys: &Keys, search_from: Option<Bytes>) -> Vec<u64> {
    if keys.absent_bytes() == 0 {
        return Vec::new();
    }
    let locks = lock_entries(keys).unwrap_or_default();
    let maximum = if search_from.is_some() { LOOKED_AT_MAX } else { ROWS_MAX + locks.len() };
    let others = keys.all_from(search_from.unwrap_or_default()).take(LOOKED_AT_MAX).filter_map(|(_, key)| key);
    let absent = others.take(maximum).chain(locks.iter().take(ROWS_MAX).map(|entry| &entry.key));
    let mut found = Vec::new();
    let mut bytes = 0;
    for key in absent.filter(|key| key.is_absent()) {
        if bytes < READ_BYTES_MAX {
            bytes += key.value_bytes();
            found.extend(keys.stored_as(key).map(|(row_id, _)| row_id));
        }
    }
    found
}

/// Summarises a key-value store. `watchers` is the node's total number of watchers, and `watched` has the spans of the
/// first ones.
#[must_use]
pub fn summarize_keys(keys: &Keys, watched: &[Span], watchers: usize, now: LogTime) -> KeysSummary {
    let lock_entries = lock_entries(keys);
    let locks_unknown = lock_entries.is_none();
    let lock_entries = lock_entries.unwrap_or_default();
    let locks: Vec<_> =
        with_queue_positions(&lock_entries).take(ROWS_MAX).map(|(ahead, entry)| lock_row(entry, ahead, now)).collect();
    let lock_keys: BTreeSet<_> = lock_entries.iter().map(|entry| &entry.key.key).collect();
    let others = keys.all().take(LOOKED_AT_MAX).flatten().filter(|key| !lock_keys.contains(&key.key));
    let others: Vec<_> = others.take(ROWS_MAX).map(key_row).collect();
    let leases: Vec<_> = keys.lease_refs().take(ROWS_MAX).map(|lease| lease_row(lease, now)).collect();
    let watches = watch_rows(watched);
    KeysSummary {
        revision: keys.revision(),
        compacted: keys.compacted(),
        key_count: keys.len() as u64,
        more_locks: (lock_entries.len() - locks.len()) as u64,
        more_keys: (keys.len() - lock_entries.len() - others.len()) as u64,
        more_leases: (keys.lease_count() - leases.len()) as u64,
        more_watchers: watchers as u64 - watches.iter().map(|row| row.watchers).sum::<u64>(),
        locks,
        locks_unknown,
        keys: others,
        leases,
        watches,
        next: Bytes::new(),
        guarded: false,
    }
}

/// Finds the locks, keys and leases that contain all search words. `more_locks` and `more_leases` include those not
/// examined.
#[must_use]
pub fn find_keys(keys: &Keys, request: &FindKeysRequest, now: LogTime) -> KeysSummary {
    let words = Vec::from_iter(request.words.iter().map(|word| word.to_lowercase()));
    let has_words = |texts: &[&str]| {
        let text = texts.join(" ").to_lowercase();
        words.iter().all(|word| text.contains(word))
    };
    let untruncated = |bytes: &Bytes| (bytes.len() <= UNTRUNCATED_BYTES_MAX).then(|| bytes.clone());
    let mut found = KeysSummary { revision: keys.revision(), compacted: keys.compacted(), ..KeysSummary::default() };
    let lock_entries = lock_entries(keys);
    found.key_count = keys.len() as u64;
    found.locks_unknown = lock_entries.is_none();
    let lock_entries = lock_entries.unwrap_or_default();
    let locks = with_queue_positions(&lock_entries).map(|(ahead, entry)| LockRow {
        whole_key: untruncated(&entry.key.key).unwrap_or_default(),
        ..lock_row(entry, ahead, now)
    });
    let mut locks = locks.filter(|row| has_words(&[&row.lock, &row.client, &format!("{:x}", row.lease)]));
    found.locks = locks.by_ref().take(ROWS_MAX).collect();
    found.more_locks = locks.count() as u64;

    let mut examined = 0;
    for lease in keys.lease_refs().take(LOOKED_AT_MAX) {
        examined += 1;
        let row = lease_row(lease, now);
        if has_words(&[&format!("{:x}", row.lease), &row.first_key]) {
            found.leases.push(row);
        }
        if found.leases.len() == ROWS_MAX {
            break;
        }
    }
    found.more_leases = (keys.lease_count() - examined) as u64;

    let lock_keys: BTreeSet<_> = lock_entries.iter().map(|entry| &entry.key.key).collect();
    let mut examined = 0;
    for (name, key) in keys.all_from(request.from.clone()) {
        if request.without_keys {
            break;
        }
        // Stop at an evicted value, so that the next call can load it.
        let is_evicted = examined > 0 && key.is_some_and(KeyValue::is_absent);
        if examined >= LOOKED_AT_MAX || found.keys.len() == ROWS_MAX || is_evicted {
            found.next = name.clone();
            break;
        }
        examined += 1;
        let Some(key) = key else { continue };
        if lock_keys.contains(name) {
            continue;
        }
        let texts = [name, &key.value].map(|bytes| excerpt(bytes, SEARCHED_BYTES_MAX));
        // A long key counts as several.
        examined += (texts[0].len() + texts[1].len()) / KEY_BYTES_MAX;
        if has_words(&[&texts[0], &texts[1]]) {
            let whole_key = untruncated(name).unwrap_or_default();
            let whole_value = if key.is_absent() { None } else { untruncated(&key.value) };
            found.keys.push(KeyRow { whole_key, whole_value, ..key_row(key) });
        }
    }
    found
}

/// Pairs each entry with the number of entries ahead of it in its lock's queue.
fn with_queue_positions<'a>(lock_entries: &'a [LockEntry<'a>]) -> impl Iterator<Item = (usize, &'a LockEntry<'a>)> {
    lock_entries.chunk_by(|a, b| a.lock == b.lock).flat_map(|queue| queue.iter().enumerate())
}

/// A client's place in the queue of a lock. Each client that holds or awaits the lock has a key named `LOCK/LEASE`,
/// with the lease id in hexadecimal. The oldest keys hold the lock.
struct LockEntry<'a> {
    lock: &'a [u8],
    key: KeyValue,
    lease: LeaseRef<'a>,
}

/// Returns the entries of all lock queues, in order. Returns `None` if there are too many entries, or if an
/// operation has only changed some of its keys so far. A partial result could show the wrong holder.
fn lock_entries(keys: &Keys) -> Option<Vec<LockEntry<'_>>> {
    if keys.in_flight().is_some() {
        return None;
    }
    let mut lock_entries = Vec::new();
    for (lock, key, lease) in keys.lock_keys() {
        if lock_entries.len() == LOOKED_AT_MAX {
            return None;
        }
        lock_entries.extend(keys.find(Span::one(key.clone())).keys.pop().map(|key| LockEntry { lock, key, lease }));
    }
    lock_entries.sort_by_key(|entry| (entry.lock, entry.key.created));
    Some(lock_entries)
}

fn lock_row(LockEntry { lock, key, lease }: &LockEntry<'_>, ahead: usize, now: LogTime) -> LockRow {
    LockRow {
        lock: excerpt(lock, KEY_BYTES_MAX),
        holds: ahead < lock_limit(&key.value),
        token: key.created,
        client: value_text(key),
        lease: lease.id.0,
        left_s: left_s(*lease, now),
        whole_key: Bytes::new(),
    }
}

/// Returns the start of the value of the key `x`, if that key exists.
#[must_use]
pub fn value_of_x(keys: &Keys) -> Option<String> {
    keys.find(Span::one(REGISTER_KEY)).keys.first().map(value_text)
}

/// Returns the start of a value, escaped.
pub(crate) fn value_excerpt(value: &[u8]) -> String {
    excerpt(value, VALUE_BYTES_MAX)
}

fn key_row(key: &KeyValue) -> KeyRow {
    let value = value_text(key);
    let modified = key.modified;
    let lease = key.lease.0;
    KeyRow { key: excerpt(&key.key, KEY_BYTES_MAX), value, modified, lease, ..KeyRow::default() }
}

fn value_text(key: &KeyValue) -> String {
    if key.is_absent() { format!("({} bytes)", key.absent_bytes) } else { value_excerpt(&key.value) }
}

fn lease_row(lease: LeaseRef<'_>, now: LogTime) -> LeaseRow {
    LeaseRow {
        lease: lease.id.0,
        ttl_s: lease.ttl_s,
        left_s: left_s(lease, now),
        key_count: lease.keys.len() as u64,
        first_key: lease.keys.first().map(|key| excerpt(key, KEY_BYTES_MAX)).unwrap_or_default(),
    }
}

/// Returns the seconds until a lease ends, rounded up, but no more than its time to live.
fn left_s(lease: LeaseRef<'_>, now: LogTime) -> u64 {
    (lease.ends_ms - now).0.div_ceil(1000).min(lease.ttl_s.unsigned_abs())
}

/// Returns one row for each watched range of keys, with its number of watchers.
fn watch_rows(watched: &[Span]) -> Vec<WatchRow> {
    let mut counts = BTreeMap::new();
    for span in watched {
        *counts.entry((&span.key, &span.end)).or_default() += 1;
    }
    let row = |((key, end), watchers)| WatchRow { span: describe_span(key, end), watchers };
    counts.into_iter().take(ROWS_MAX).map(row).collect()
}

/// Formats a range of keys. As in etcd, an empty `end` means a single key, and a zero byte means no upper bound.
fn describe_span(key: &Bytes, end: &Bytes) -> String {
    let first = excerpt(key, KEY_BYTES_MAX);
    match (&key[..], &end[..]) {
        (_, []) => first,
        ([] | [0], [0]) => "*".into(),
        (_, [0]) => format!("{first}.."),
        _ if key.len() <= KEY_BYTES_MAX && Span::prefix(key.clone()).end == end => format!("{first}*"),
        _ => format!("{first}..{}", excerpt(end, KEY_BYTES_MAX)),
    }
}

/// Escapes up to `maximum` bytes for display, and appends `~` if the rest was cut off.
fn excerpt(bytes: &[u8], maximum: usize) -> String {
    if bytes.len() > maximum { escaped(&bytes[..maximum]) + "~" } else { escaped(bytes) }
}

#[cfg(test)]
mod tests {
    use raftdeck_keys::{Action, LeaseId, Op, Put};
    use raftdeck_state_machine::At;

    use super::*;

    fn put(keys: &mut Keys, key: &str, value: &str, lease: i64) {
        let (at, lease) = (At { index: 1, now: LogTime::ZERO }, LeaseId(lease));
        keys.apply(&Op::Grant { lease, ttl_s: 10 }, at);
        let put = Put { key: key.to_owned().into(), value: value.to_owned().into(), lease, ..Put::default() };
        keys.apply(&Op::Do(Action::Put(put)), at).outcome.unwrap();
    }

    #[test]
    fn the_oldest_keys_of_a_lock_hold_it_up_to_its_limit() {
        let mut keys = Keys::default();
        for lease in [0xc, 0xa, 0xb] {
            put(&mut keys, &format!("one/{lease:x}"), &raftdeck_keys::lock_value("x", 1), lease);
            put(&mut keys, &format!("two/{lease:x}"), &raftdeck_keys::lock_value("x", 2), lease);
        }
        put(&mut keys, "services/web", "", 0xa);
        let summary = summarize_keys(&keys, &[], 0, LogTime(2_500));
        let rows: Vec<_> = summary.locks.iter().map(|row| (row.lock.as_str(), row.token, row.holds)).collect();
        assert_eq!(rows[..3], [("one", 2, true), ("one", 4, false), ("one", 6, false)]);
        assert_eq!(rows[3..], [("two", 3, true), ("two", 5, true), ("two", 7, false)]);
        assert_eq!((summary.keys.len(), summary.more_keys, summary.leases[0].left_s), (1, 0, 8));
    }

    #[test]
    fn locks_are_found_among_any_number_of_other_leased_keys() {
        let mut keys = Keys::default();
        for number in 1..=6_000 {
            put(&mut keys, &format!("shared/{number}/key"), "", 0xa);
            put(&mut keys, &format!("own/{number}/key"), "", 0x100 + number);
        }
        for lease in [0xa, 0xb, 0xc] {
            put(&mut keys, &format!("one/{lease:x}"), "", lease);
        }
        // A key with another lease is no longer in the queue.
        put(&mut keys, "one/b", "", 0xa);
        keys.apply(&Op::Revoke { lease: LeaseId(0xc) }, At { index: 1, now: LogTime::ZERO });
        let found = find_keys(&keys, &FindKeysRequest::default(), LogTime::ZERO);
        assert!(!found.locks_unknown);
        assert_eq!(Vec::from_iter(found.locks.iter().map(|row| (row.lease, row.holds))), [(0xa, true)]);
    }

    #[test]
    fn a_large_store_has_a_small_summary_that_names_no_holder() {
        let mut keys = Keys::default();
        for lease in 1..=5_001 {
            put(&mut keys, &format!("\x1b/{lease:x}"), &"v".repeat(99), lease);
        }
        let summary = summarize_keys(&keys, &[Span::prefix("a/"), Span::prefix("a/")], 9, LogTime::ZERO);
        assert!(summary.locks_unknown && summary.locks.is_empty());
        assert_eq!((summary.more_keys, summary.more_leases, summary.more_watchers), (4_901, 4_901, 7));
        assert_eq!((summary.keys[0].key.as_str(), summary.keys[0].value.len()), (r"\u{1b}/1", VALUE_BYTES_MAX + 1));
        assert_eq!(summary.watches, [WatchRow { span: "a/*".into(), watchers: 2 }]);
    }
}
