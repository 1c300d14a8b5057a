//! The *archive*: compacted entries that are kept on disk so that slow followers can catch up without a snapshot.
//!
//! The core only remembers their terms and sizes. To send them, it puts an empty append into
//! [`Output::send_archived`](crate::Output), and the driver fills in the entries from disk. The archive ends where the
//! log starts. It is only an optimisation, and does not survive a restart.

use std::collections::VecDeque;

use crate::{Entry, Index, Term};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Archive {
    /// The index just before the first archived entry.
    after: Index,
    entries: VecDeque<Archived>,
    bytes: usize,
    /// Entries up to this index need not be archived.
    wanted_after: Index,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Archived {
    /// The term of the preceding entry, which an append that starts with this entry must carry.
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

    /// Returns the index just before the archive. A follower that has this entry needs no snapshot.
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

    /// If the archive is larger than `bytes_max`, returns the last index of the oldest entries that fit into that size
    /// (at least one entry). Otherwise returns `None`.
    #[must_use]
    pub fn end_of_oldest(&self, bytes_max: usize) -> Option<Index> {
        if self.bytes <= bytes_max {
            return None;
        }
        self.batch(self.after, usize::MAX, bytes_max).map(|batch| batch.last)
    }

    /// Archives entries that are being compacted. `previous_term` is the term of the entry before them.
    pub(crate) fn add(&mut self, mut previous_term: Term, entries: &[Entry]) {
        for entry in entries {
            // Never archive entry 1. The very first append must extend to the first membership entry, which we can only
            // find in the in-memory log (see `Node::send_entries`).
            if entry.index <= self.wanted_after.max(Index(1)) {
                self.after = entry.index;
            } else {
                self.entries.push_back(Archived { previous_term, bytes: entry.weight_bytes() });
                self.bytes += entry.weight_bytes();
            }
            previous_term = entry.term;
        }
    }

    /// Drops the entries up to `index`, and stops archiving them. Returns whether any were dropped.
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

    /// Returns the term of the entry at `index`, if the entry after it is archived.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        self.batch(index, 0, 0).map(|batch| batch.prev_term)
    }

    /// Returns the entries after `prev` that fit both limits (at least one), or `None` if the first is not archived.
    pub(crate) fn batch(&self, prev: Index, entries_max: usize, bytes_max: usize) -> Option<Batch> {
        let position = usize::try_from(prev.0.checked_sub(self.after.0)?).ok()?;
        let mut batch = Batch { prev_term: self.entries.get(position)?.previous_term, last: prev, bytes: 0 };
        for entry in self.entries.range(position..).take(entries_max) {
            if batch.bytes > 0 && batch.bytes + entry.bytes > bytes_max {
                break;
            }
            batch.bytes += entry.bytes;
            batch.last = batch.last.next();
        }
        Some(batch)
    }
}
