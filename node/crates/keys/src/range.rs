//! Range reads, with their revision, filters, sort order and limit.

use raftdeck_state_machine::Feature;
use serde::{Deserialize, Serialize};

use crate::{KeyValue, Span, history::History};

/// Reads keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub span: Span,
    /// The revision to read at. 0 or less means the current revision.
    pub revision: i64,
    /// Maximum number of keys to return. 0 or less means no limit.
    pub limit: i64,
    pub sort_by: SortBy,
    pub descending: bool,
    pub keys_only: bool,
    pub count_only: bool,
    /// Return only keys last modified within these revisions.
    pub modified: Bounds,
    /// Return only keys created within these revisions.
    pub created: Bounds,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortBy {
    #[default]
    Key,
    Version,
    Created,
    Modified,
    Value,
}

/// An inclusive range of revisions. 0 means unbounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    pub min: i64,
    pub max: i64,
}

impl Bounds {
    fn contain(self, revision: i64) -> bool {
        (self.min == 0 || revision >= self.min) && (self.max == 0 || revision <= self.max)
    }
}

/// The result of a range read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    pub keys: Vec<KeyValue>,
    /// Whether the limit cut off some keys.
    pub more: bool,
    /// The number of keys in the range, including those excluded by the limit or the bounds.
    pub count: i64,
}

impl Range {
    pub fn of(span: Span) -> Self {
        Self { span, ..Self::default() }
    }

    /// Returns whether the reply is in ascending key order, which needs no sorting.
    pub(crate) fn is_in_key_order(&self) -> bool {
        self.sort_by == SortBy::Key && !self.descending
    }

    /// Returns whether this reads the first keys of the range, so that a next page can start after the last one.
    pub fn is_page(&self) -> bool {
        let is_unfiltered = self.modified == Bounds::default() && self.created == Bounds::default();
        self.is_in_key_order() && is_unfiltered && self.limit > 0 && !self.count_only
    }

    /// Returns the revision to read at, given the current revision `now`.
    pub fn revision_or(&self, now: i64) -> i64 {
        if self.revision <= 0 { now } else { self.revision }
    }

    /// Returns the maximum number of keys in the reply.
    pub(crate) fn keys_max(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    pub(crate) fn read(&self, history: &History) -> Found {
        self.select(history.read(&self.span, self.revision_or(i64::MAX)), history.format.has(Feature::EtcdReplies))
    }

    /// Builds the reply from all keys in the range, which must be in key order. With `ties_ascend`, keys that tie in a
    /// descending sort are returned in ascending key order.
    pub(crate) fn select<'a>(&self, all: impl Iterator<Item = &'a KeyValue>, ties_ascend: bool) -> Found {
        if self.count_only {
            return Found { count: length(all.count()), ..Found::default() };
        }
        let limit = self.keys_max();
        let is_in_key_order = self.is_in_key_order();
        // Without sorting, we only need one key beyond the limit to set `more`. The rest are just counted.
        let collected_max = if is_in_key_order { limit.saturating_add(1) } else { usize::MAX };
        let (mut keys, mut count) = (Vec::new(), 0);
        for key in all {
            count += 1;
            if keys.len() < collected_max && self.modified.contain(key.modified) && self.created.contain(key.created) {
                keys.push(key);
            }
        }
        if !is_in_key_order {
            self.sort(&mut keys, ties_ascend);
        }
        let more = keys.len() > limit;
        keys.truncate(limit);
        Found { keys: keys.into_iter().map(|key| self.apply_keys_only(key.clone())).collect(), more, count }
    }

    fn sort(&self, keys: &mut [&KeyValue], ties_ascend: bool) {
        // A descending read is a stable ascending sort followed by a reversal. Reversing beforehand too leaves ties in
        // ascending key order.
        if self.descending && ties_ascend && self.sort_by != SortBy::Key {
            keys.reverse();
        }
        match self.sort_by {
            SortBy::Key => {}
            SortBy::Version => keys.sort_by_key(|key| key.version),
            SortBy::Created => keys.sort_by_key(|key| key.created),
            SortBy::Modified => keys.sort_by_key(|key| key.modified),
            SortBy::Value => keys.sort_by(|a, b| a.loaded_value().cmp(b.loaded_value())),
        }
        if self.descending {
            keys.reverse();
        }
    }

    /// Removes the value if the client asks only for keys.
    pub(crate) fn apply_keys_only(&self, mut key: KeyValue) -> KeyValue {
        if self.keys_only {
            key.value = bytes::Bytes::new();
            key.absent_bytes = 0;
        }
        key
    }
}

fn length(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
