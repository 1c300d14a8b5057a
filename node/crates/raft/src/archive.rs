//! The *archive*: compacted entries that stay on the disk for followers that are behind.
//!
//! The core remembers only their terms and sizes. It sends them through [`Output::send_archived`](crate::Output), and the driver reads
//! them. The archive ends at the start of the log. It does not outlast the process, and nothing but speed depends on it.

use std::collections::VecDeque;

use crate::{Entry, Index, Term};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Archive {
    /// The entry before the first one.
    after: Index,
    entries: VecDeque<Archived>,
    bytes: usize,
    /// Entries up to here are not wanted.
    wanted_after: Index,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Archived {
    previous_term: Term,
    bytes: usize,
}

/// Archived entries for one append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) prev_term: Term,
    pub(crate) last: Index,
    pub(crate) bytes: usize,
}

impl Archive {
    pub(crate) fn empty(start: Index) -> Archive {
        Archive { after: start, entries: VecDeque::new(), bytes: 0, wanted_after: Index(u64::MAX) }
    }

    /// A follower that has this entry needs no snapshot.
    #[must_use]
    pub fn after(&self) -> Index {
        self.after
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The last of the oldest entries that weigh about so much; `None` if all weigh less.
    #[must_use]
    pub fn end_of_oldest(&self, bytes_max: usize) -> Option<Index> {
        if self.bytes <= bytes_max {
            return None;
        }
        self.batch(self.after, usize::MAX, bytes_max).map(|batch| batch.last)
    }

    /// Takes the entries that leave the log, whose start has this term.
    pub(crate) fn add(&mut self, mut previous_term: Term, entries: &[Entry]) {
        for entry in entries {
            // The first append of a log has a rule of its own, which needs the content of its entries.
            if entry.index <= self.wanted_after.max(Index(1)) {
                self.after = entry.index;
            } else {
                self.entries.push_back(Archived { previous_term, bytes: entry.weight_bytes() });
                self.bytes += entry.weight_bytes();
            }
            previous_term = entry.term;
        }
    }

    /// Returns whether it has dropped entries.
    pub(crate) fn keep_after(&mut self, index: Index) -> bool {
        self.wanted_after = index;
        let count = index.0.saturating_sub(self.after.0).min(self.entries.len() as u64);
        self.bytes -= self.entries.drain(..count as usize).map(|entry| entry.bytes).sum::<usize>();
        self.after.0 += count;
        if self.entries.is_empty() {
            self.entries.shrink_to_fit();
        }
        count > 0
    }

    /// The entries after `prev` that fit both limits, but at least one. `None` if the first is not here.
    pub(crate) fn batch(&self, prev: Index, entries_max: usize, bytes_max: usize) -> Option<Batch> {
        let place = usize::try_from(prev.0.checked_sub(self.after.0)?).ok()?;
        let mut batch = Batch { prev_term: self.entries.get(place)?.previous_term, last: prev, bytes: 0 };
        for entry in self.entries.range(place..).take(entries_max) {
            if batch.bytes > 0 && batch.bytes + entry.bytes > bytes_max {
                break;
            }
            batch.bytes += entry.bytes;
            batch.last = batch.last.next();
        }
        Some(batch)
    }
}
