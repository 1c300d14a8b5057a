//! Reads: which keys, as of which revision, in which order.

use raftdeck_state_machine::Feature;
use serde::{Deserialize, Serialize};

use crate::{KeyValue, Span, history::History};

/// Reads keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub span: Span,
    /// As of this revision; 0 or less for now.
    pub revision: i64,
    /// At most this many keys, if it is above 0.
    pub limit: i64,
    pub sort_by: SortBy,
    pub descending: bool,
    pub keys_only: bool,
    pub count_only: bool,
    /// The revisions at which the keys were modified ...
    pub modified: Bounds,
    /// ... and created.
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

/// The least and the greatest revision; 0 is no bound.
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
    /// The limit left some out.
    pub more: bool,
    /// How many keys are in the range, with those that the limit or the bounds left out.
    pub count: i64,
}

impl Range {
    pub fn of(span: Span) -> Self {
        Self { span, ..Self::default() }
    }

    /// Whether the reply has the order in which the keys are stored.
    pub(crate) fn is_in_key_order(&self) -> bool {
        self.sort_by == SortBy::Key && !self.descending
    }

    /// Whether its reply is the first keys of the range, so that the next page can begin after them.
    pub fn is_page(&self) -> bool {
        let is_unfiltered = self.modified == Bounds::default() && self.created == Bounds::default();
        self.is_in_key_order() && is_unfiltered && self.limit > 0 && !self.count_only
    }

    /// The revision as of which it reads, if `now` is the current one.
    pub fn revision_or(&self, now: i64) -> i64 {
        if self.revision <= 0 { now } else { self.revision }
    }

    /// Most keys in the reply.
    pub(crate) fn keys_max(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    pub(crate) fn read(&self, history: &History) -> Found {
        self.select(history.read(&self.span, self.revision_or(i64::MAX)), history.format.has(Feature::EtcdReplies))
    }

    /// Makes the reply out of all keys of the range, in their order.
    pub(crate) fn select<'a>(&self, all: impl Iterator<Item = &'a KeyValue>, ties_ascend: bool) -> Found {
        if self.count_only {
            return Found { count: length(all.count()), ..Found::default() };
        }
        let limit = self.keys_max();
        let is_sorted = self.is_in_key_order();
        // Without an order of its own, a list is complete when the limit is reached; the other keys are only counted.
        let kept_max = if is_sorted { limit.saturating_add(1) } else { usize::MAX };
        let (mut keys, mut count) = (Vec::new(), 0);
        for key in all {
            count += 1;
            if keys.len() < kept_max && self.modified.contain(key.modified) && self.created.contain(key.created) {
                keys.push(key);
            }
        }
        if !is_sorted {
            self.sort(&mut keys, ties_ascend);
        }
        let more = keys.len() > limit;
        keys.truncate(limit);
        Found { keys: keys.into_iter().map(|key| self.apply_keys_only(key.clone())).collect(), more, count }
    }

    fn sort(&self, keys: &mut [&KeyValue], ties_ascend: bool) {
        if self.descending && ties_ascend && self.sort_by != SortBy::Key {
            keys.reverse();
        }
        match self.sort_by {
            SortBy::Key => {}
            SortBy::Version => keys.sort_by_key(|key| key.version),
            SortBy::Created => keys.sort_by_key(|key| key.created),
            SortBy::Modified => keys.sort_by_key(|key| key.modified),
            SortBy::Value => keys.sort_by(|a, b| a.deciding_value().cmp(b.deciding_value())),
        }
        if self.descending {
            keys.reverse();
        }
    }

    /// Removes the value if the client asks only for keys.
    pub(crate) fn apply_keys_only(&self, mut key: KeyValue) -> KeyValue {
        if self.keys_only {
            (key.value, key.absent_bytes) = Default::default();
        }
        key
    }
}

fn length(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
