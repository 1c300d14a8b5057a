//! Merges the pieces of a range read, applying the sort order and the limit of the whole read.
//!
//! A large range is read in pieces so that it does not block the replica. All pieces use the same revision.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use raftdeck_state_machine::Feature;
use serde::{Deserialize, Serialize};

use crate::{Found, KeyValue, Range, SortBy, Span, history::History};

/// Orders the results of a sorted read: (numeric sort field, value, key, reversed key). A read sorts by at most one of
/// the first two fields, and breaks ties with one of the last two. Unused fields are zero or empty.
type SortKey = (i64, Bytes, Bytes, Reverse<Bytes>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartialRead {
    /// The result so far. A read in key order needs no sorting, and collects its keys here.
    found: Found,
    /// The results of a read that needs sorting, largest first. They mostly arrive in ascending order, so reversing the
    /// order puts most inserts at the front of the `BTreeMap`, where they are fastest.
    sorted: BTreeMap<Reverse<SortKey>, KeyValue>,
}

impl PartialRead {
    /// Reads a piece of `count` keys, and drops any keys beyond the read's limit.
    pub(crate) fn add(&mut self, range: &Range, (span, count): (Span, i64), revision: i64, history: &History) {
        self.found.count += count;
        // When reading in key order, later pieces cannot change a reply that has reached its limit.
        if range.count_only || (self.found.more && range.is_in_key_order()) {
            return;
        }
        let piece = Range { span, revision, keys_only: false, ..range.clone() }.read(history);
        let keys = piece.keys.into_iter();
        if range.is_in_key_order() {
            self.found.keys.extend(keys.map(|kv| range.apply_keys_only(kv)));
        } else {
            let ties_ascend = history.format.has(Feature::EtcdReplies);
            self.sorted.extend(keys.map(|kv| (Reverse(sort_key(range, &kv, ties_ascend)), range.apply_keys_only(kv))));
        }
        self.found.more |= piece.more || self.len() > range.keys_max();
        self.found.keys.truncate(range.keys_max());
        while self.sorted.len() > range.keys_max() {
            drop(if range.descending { self.sorted.pop_last() } else { self.sorted.pop_first() });
        }
    }

    /// Evicts the large values of the collected keys from memory, keeping only their lengths.
    pub(crate) fn evict_values(&mut self) {
        self.found.keys.iter_mut().chain(self.sorted.values_mut()).for_each(KeyValue::evict_value);
    }

    pub(crate) fn len(&self) -> usize {
        self.found.keys.len() + self.sorted.len()
    }

    /// Returns whether we have found more keys than the limit.
    pub(crate) fn is_full(&self) -> bool {
        self.found.more
    }

    pub(crate) fn finish(mut self, range: &Range) -> Found {
        let sorted = self.sorted.into_values();
        if range.descending {
            self.found.keys.extend(sorted);
        } else {
            self.found.keys.extend(sorted.rev());
        }
        self.found
    }
}

fn sort_key(range: &Range, kv: &KeyValue, ties_ascend: bool) -> SortKey {
    let (number, value) = match range.sort_by {
        SortBy::Key => (0, Bytes::new()),
        SortBy::Version => (kv.version, Bytes::new()),
        SortBy::Created => (kv.created, Bytes::new()),
        SortBy::Modified => (kv.modified, Bytes::new()),
        SortBy::Value => (0, kv.loaded_value().clone()),
    };
    // A descending read returns its results in reverse sort order. To keep ties in ascending key order even then, we
    // reverse the key here. Log formats before `EtcdReplies` do not do this.
    if range.descending && ties_ascend && range.sort_by != SortBy::Key {
        (number, value, Bytes::new(), Reverse(kv.key.clone()))
    } else {
        (number, value, kv.key.clone(), Reverse::default())
    }
}
