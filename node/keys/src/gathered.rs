//! Puts the pieces of a range read together, in the order and within the limit of the whole read.
//!
//! A large range is read in pieces, so that it does not hold up the replica. Each is a part of its span, at the same revision.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Found, KeyValue, Range, Refusal, SortBy, Span,
    history::History,
    limits::{RANGE_REPLY_BYTES_MAX, RANGE_REPLY_KEYS_MAX},
};

/// The sort field, which is a number or the value, and then the key to break ties.
type SortKey = (i64, Bytes, Bytes);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Gathered {
    /// What is found in the order of the keys needs no sorting.
    found: Found,
    /// Reversed, because keys mostly arrive in ascending order, and a `BTreeMap` inserts fastest at its front.
    sorted: BTreeMap<Reverse<SortKey>, KeyValue>,
}

impl Gathered {
    /// Reads a piece, and drops the keys beyond the limit of the range.
    pub(crate) fn add(&mut self, range: &Range, span: Span, revision: i64, history: &History) {
        // In the order of the keys, later pieces cannot change a reply that has reached its limit.
        let count_only = range.count_only || (self.found.more && range.is_in_key_order());
        let piece = Range { span, revision, count_only, keys_only: false, ..range.clone() }.read(history);
        self.found.count += piece.count;
        let keys = piece.keys.into_iter();
        if range.is_in_key_order() {
            self.found.keys.extend(keys.map(|kv| range.apply_keys_only(kv)));
        } else {
            self.sorted.extend(keys.map(|kv| (Reverse(sort_key(range.sort_by, &kv)), range.apply_keys_only(kv))));
        }
        self.found.more |= piece.more || self.len() > range.keys_max();
        self.found.keys.truncate(range.keys_max());
        while self.sorted.len() > range.keys_max() {
            drop(if range.descending { self.sorted.pop_last() } else { self.sorted.pop_first() });
        }
    }

    fn len(&self) -> usize {
        self.found.keys.len() + self.sorted.len()
    }

    /// Checks the limits of a reply. A later piece may replace large keys by small ones, so bytes count only at the end.
    pub(crate) fn check_size(&self, is_complete: bool) -> Result<(), Refusal> {
        let keys = self.found.keys.iter().chain(self.sorted.values());
        let is_large = self.len() > RANGE_REPLY_KEYS_MAX
            || (is_complete && keys.map(|kv| kv.key.len() + kv.value.len()).sum::<usize>() > RANGE_REPLY_BYTES_MAX);
        if is_large { Err(Refusal::ReplyTooLarge) } else { Ok(()) }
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

fn sort_key(sort_by: SortBy, kv: &KeyValue) -> SortKey {
    let (number, value) = match sort_by {
        SortBy::Key => (0, Bytes::new()),
        SortBy::Version => (kv.version, Bytes::new()),
        SortBy::Created => (kv.created, Bytes::new()),
        SortBy::Modified => (kv.modified, Bytes::new()),
        SortBy::Value => (0, kv.value.clone()),
    };
    (number, value, kv.key.clone())
}
