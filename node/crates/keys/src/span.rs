//! Ranges of keys.

use std::{collections::BTreeSet, ops::Bound};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The end that marks an unbounded range. It is unambiguous, because no key sorts before it.
const NO_END: &[u8] = b"\0";

type KeyBounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// One key, or a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    pub key: Bytes,
    /// The exclusive end of the range. Empty for a single key, or one zero byte for all keys from `key` on.
    pub end: Bytes,
}

impl Span {
    /// Creates a span of a single key.
    pub fn one(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), end: Bytes::new() }
    }

    /// Creates a span of all keys that begin with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let key = prefix.into();
        let end = raftdeck_types::keys::end_of_prefix(&key).into();
        // The empty prefix matches all keys.
        Self { key: if key.is_empty() { NO_END.into() } else { key }, end }
    }

    /// Returns the key if this span is a single key.
    pub fn single(&self) -> Option<&Bytes> {
        self.end.is_empty().then_some(&self.key)
    }

    /// Returns a prefix of all keys in this range.
    pub(crate) fn shared_prefix(&self) -> Bytes {
        if self.end == NO_END {
            return Bytes::new();
        }
        if self.end == raftdeck_types::keys::end_of_prefix(&self.key) {
            return self.key.clone();
        }
        let length = self.key.iter().zip(&self.end).take_while(|(first, end)| first == end).count();
        self.key.slice(..length)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            [] => key == self.key,
            NO_END => key >= &self.key[..],
            end => key >= &self.key[..] && key < end,
        }
    }

    /// Returns whether `others`, which must be sorted by first key, together cover this whole range.
    pub(crate) fn is_covered_by<'a>(&self, others: impl Iterator<Item = &'a Span>) -> bool {
        let mut first_uncovered = self.key.clone();
        for other in others {
            if other.contains(&first_uncovered) {
                first_uncovered = match &other.end[..] {
                    [] => successor(&other.key),
                    NO_END => return true,
                    _ => other.end.clone(),
                };
                if !self.contains(&first_uncovered) {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the first of `keys` that lies beyond the end of this range.
    pub(crate) fn first_after<'a>(&self, keys: &'a BTreeSet<Bytes>) -> Option<&'a Bytes> {
        let start = match &self.end[..] {
            [] => Bound::Excluded(&self.key[..]),
            NO_END => return None,
            end => Bound::Included(end),
        };
        keys.range::<[u8], _>((start, Bound::Unbounded)).next()
    }

    /// Creates a span of all keys greater than `key`.
    pub fn after(key: &[u8]) -> Self {
        Self { key: successor(key), end: NO_END.into() }
    }

    /// Returns the range's bounds, or `None` if the range is empty.
    pub(crate) fn bounds(&self) -> Option<KeyBounds<'_>> {
        let key = &self.key[..];
        match &self.end[..] {
            [] => Some((Bound::Included(key), Bound::Included(key))),
            NO_END => Some((Bound::Included(key), Bound::Unbounded)),
            end => (key < end).then_some((Bound::Included(key), Bound::Excluded(end))),
        }
    }
}

/// Returns the smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
