//! The in-memory log, which also tracks how much of it is on disk.
//!
//! The log begins after its *start*. Earlier entries have been compacted or replaced by a snapshot, and survive only in
//! the state machine. Membership entries are also kept in a separate list, because a membership takes effect as soon as
//! it is appended and must be rolled back if its entry is truncated.
//!
//! Invariants:
//! - Entries are contiguous from the start, and their terms never decrease.
//! - `durable` never exceeds the last index, and up to `durable` the disk has *the same entries* as this log.
//! - Writes complete in the order in which they were requested.
//!
//! The second invariant needs care because writes are asynchronous (etcd had this bug). A write of index 10 may
//! complete after that entry has been truncated and replaced, while the write of the replacement is still in flight.
//! Each write in flight therefore records the index up to which it matches the log, and a truncation lowers that index.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::{Archive, Index, Membership, Term, WriteSeq};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The position in the log.
    pub index: Index,
    /// The term of the leader that created it.
    pub term: Term,
    pub kind: EntryKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A new leader's first entry. Committing it also commits all earlier entries (paper 5.4.2).
    Noop,
    /// A command for the state machine, opaque to Raft.
    Command(Bytes),
    /// The members of the group from this entry on.
    Membership(Box<Membership>),
}

impl Entry {
    /// Returns the entry's *weight*, the size that counts against limits: its payload plus a fixed overhead.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        const OVERHEAD: usize = 32;
        match &self.kind {
            EntryKind::Noop => OVERHEAD,
            EntryKind::Command(payload) => OVERHEAD + payload.len(),
            EntryKind::Membership(membership) => OVERHEAD + 64 * membership.members().len(),
        }
    }
}

/// Where a log begins. All entries up to this index have been applied to the state machine and persisted there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogStart {
    /// The last index that is no longer in the log; 0 if nothing was removed yet.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The membership as of that entry.
    pub membership: Membership,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct WriteInFlight {
    seq: WriteSeq,
    /// When the write completes, the log is durable up to this index.
    covers: Index,
}

/// The log of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Log {
    archive: Archive,
    start: LogStart,
    entries: Vec<Entry>,
    /// The sum of the entries' weights.
    bytes: usize,
    /// The membership entries, in log order.
    memberships: Vec<(Index, Membership)>,
    durable: Index,
    in_flight: VecDeque<WriteInFlight>,
    /// The first index that has not been handed to the driver for writing.
    unwritten: Index,
    /// Whether the start has changed since the last write.
    start_unwritten: bool,
}

impl Log {
    /// Restores a log that was read from disk.
    pub(crate) fn restore(start: LogStart, entries: Vec<Entry>) -> Log {
        for (index, entry) in (start.index.0 + 1..).zip(&entries) {
            assert_eq!(entry.index, Index(index), "the stored log has a gap");
        }
        assert!(entries.is_sorted_by_key(|e| e.term), "terms fall in the stored log");
        assert!(entries.first().is_none_or(|e| e.term >= start.term), "terms fall at the start of the stored log");
        let last = Index(start.index.0 + entries.len() as u64);
        Log {
            archive: Archive::empty(start.index),
            start,
            bytes: entries.iter().map(Entry::weight_bytes).sum(),
            memberships: entries.iter().filter_map(membership_in).collect(),
            entries,
            durable: last,
            in_flight: VecDeque::new(),
            unwritten: last.next(),
            start_unwritten: false,
        }
    }

    /// Sets the initial membership. Does nothing if one is already set or the log has been compacted.
    pub(crate) fn set_first_membership(&mut self, membership: Membership) {
        if self.start == LogStart::default() {
            self.start.membership = membership;
        }
    }

    /// Returns the index of the first membership entry.
    pub(crate) fn first_membership_index(&self) -> Option<Index> {
        self.memberships.first().map(|(index, _)| *index)
    }

    #[must_use]
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Keeps only the archived entries after `index`. If that drops any, the next write tells the driver to drop them
    /// too.
    pub(crate) fn archive_after(&mut self, index: Index) {
        self.start_unwritten |= self.archive.keep_after(index);
    }

    /// Returns the start that the log would have if it were compacted up to `index`.
    #[must_use]
    pub fn start_at(&self, index: Index) -> Option<LogStart> {
        Some(LogStart { index, term: self.term_at(index)?, membership: self.membership_at(index).clone() })
    }

    /// Returns where the log begins.
    #[must_use]
    pub fn start(&self) -> &LogStart {
        &self.start
    }

    /// Returns the index and term of the last entry, or of the start if the log is empty.
    #[must_use]
    pub fn last(&self) -> (Index, Term) {
        self.entries.last().map_or((self.start.index, self.start.term), |e| (e.index, e.term))
    }

    /// Returns the index up to which the log is on disk.
    #[must_use]
    pub fn durable(&self) -> Index {
        self.durable
    }

    /// Returns the current membership, which is the last one in the log, whether committed or not.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.memberships.last().map_or(&self.start.membership, |(_, membership)| membership)
    }

    /// Returns the index of the current membership's entry, or the start index if the log has no such entry.
    #[must_use]
    pub fn membership_index(&self) -> Index {
        self.memberships.last().map_or(self.start.index, |(index, _)| *index)
    }

    /// Returns the membership as of `index`, which must not be before the start.
    #[must_use]
    pub fn membership_at(&self, index: Index) -> &Membership {
        assert!(index >= self.start.index, "memberships before index {} were compacted", self.start.index);
        let known = self.memberships.iter().rev().find(|(at, _)| *at <= index);
        known.map_or(&self.start.membership, |(_, membership)| membership)
    }

    /// Returns the total weight of the entries.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the lowest index such that the entries after it weigh at most `bytes_max`.
    #[must_use]
    pub fn first_within(&self, bytes_max: usize) -> Index {
        let mut bytes = 0;
        for entry in self.entries.iter().rev() {
            bytes += entry.weight_bytes();
            if bytes > bytes_max {
                return entry.index;
            }
        }
        self.start.index
    }

    /// Returns the number of entries up to `index`, which may lie outside the log.
    fn count_up_to(&self, index: Index) -> usize {
        usize::try_from(index.0.saturating_sub(self.start.index.0)).unwrap_or(usize::MAX).min(self.entries.len())
    }

    /// Returns the entry at `index`, if the log has it.
    #[must_use]
    pub fn get(&self, index: Index) -> Option<&Entry> {
        let position = usize::try_from(index.0.checked_sub(self.start.index.0 + 1)?).ok()?;
        self.entries.get(position)
    }

    /// Returns the term at `index`, or `None` if `index` is before the start or after the last entry.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.start.index { Some(self.start.term) } else { self.get(index).map(|e| e.term) }
    }

    /// Returns as many entries from `first` as fit both limits. The first entry is included even if it is too large.
    #[must_use]
    pub fn batch(&self, first: Index, entries_max: usize, bytes_max: usize) -> Vec<Entry> {
        assert!(first > self.start.index, "entry {first} was compacted");
        let mut bytes = 0;
        let tail = &self.entries[self.count_up_to(first.prev())..];
        let fits = |entry: &&Entry| {
            bytes += entry.weight_bytes();
            // The second condition is only true for the first entry, which we include whatever its size.
            bytes <= bytes_max || bytes == entry.weight_bytes()
        };
        tail.iter().take(entries_max).take_while(fits).cloned().collect()
    }

    /// Returns the entries in `first..=last` that the log has.
    #[must_use]
    pub fn range(&self, first: Index, last: Index) -> &[Entry] {
        let end = self.count_up_to(last);
        let start = self.count_up_to(first.prev()).min(end);
        &self.entries[start..end]
    }

    /// Returns the last entry at or before `index` whose term is at most `term`. If another log has `term` at `index`,
    /// this is the last point at which the two logs can match. We know nothing about entries before the start, so in
    /// that case the arguments are returned unchanged.
    #[must_use]
    pub fn last_possible_match(&self, index: Index, term: Term) -> (Index, Term) {
        if index < self.start.index {
            return (index, term);
        }
        let count = self.entries[..self.count_up_to(index)].partition_point(|e| e.term <= term);
        let last = count.checked_sub(1).map(|position| &self.entries[position]);
        last.map_or((self.start.index, self.start.term), |e| (e.index, e.term))
    }

    pub(crate) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            let (last, last_term) = self.last();
            assert_eq!(entry.index, last.next(), "an append leaves a gap in the log");
            assert!(entry.term >= last_term, "an append lets the term fall");
            self.memberships.extend(membership_in(&entry));
            self.bytes += entry.weight_bytes();
            self.entries.push(entry);
        }
    }

    /// Removes the entry at `from` and all after it.
    pub(crate) fn truncate(&mut self, from: Index) {
        assert!(from > self.start.index, "entry {from} is in a snapshot and would be truncated");
        let keep = from.prev();
        let removed = self.entries.drain(self.count_up_to(keep)..);
        self.bytes -= removed.map(|e| e.weight_bytes()).sum::<usize>();
        self.memberships.retain(|(at, _)| *at <= keep);
        // The removed entries no longer count as durable, even once the writes in flight complete (see the module
        // comment).
        self.durable = self.durable.min(keep);
        self.unwritten = self.unwritten.min(from);
        for write in &mut self.in_flight {
            write.covers = write.covers.min(keep);
        }
    }

    /// Removes the entries up to `index`, which the state machine has on disk.
    pub(crate) fn compact(&mut self, index: Index) {
        assert!(index <= self.durable, "entry {index} is not on disk and would be compacted");
        let start = self.start_at(index).expect("a compacted entry is in the log");
        let count = self.count_up_to(index);
        self.archive.add(self.start.term, &self.entries[..count]);
        self.move_start(start);
    }

    /// Moves the start forward and keeps the entries after it.
    fn move_start(&mut self, start: LogStart) {
        let index = start.index;
        self.start = start;
        self.unwritten = self.unwritten.max(index.next());
        let removed = self.entries.drain(..self.entries.partition_point(|e| e.index <= index));
        self.bytes -= removed.map(|e| e.weight_bytes()).sum::<usize>();
        self.memberships.retain(|(at, _)| *at > index);
        self.start_unwritten = true;
    }

    /// Restarts the log after an installed snapshot. If the log contains the snapshot's last entry, we keep the entries
    /// after it, even those that are not on disk yet. An acknowledgement for them may be waiting on a write in flight,
    /// and it would become false if the next write removed them.
    pub(crate) fn begin_after(&mut self, start: LogStart) {
        self.archive = Archive::empty(start.index);
        if self.term_at(start.index) == Some(start.term) {
            self.move_start(start);
            return;
        }
        // Our log conflicts with the snapshot or ends before it, so discard it. Nothing is durable until the new start
        // is written.
        self.entries.clear();
        self.bytes = 0;
        self.memberships.clear();
        self.durable = Index(0);
        self.unwritten = start.index.next();
        self.in_flight.iter_mut().for_each(|write| write.covers = Index(0));
        self.start = start;
        self.start_unwritten = true;
    }

    /// Returns whether the log has changed since the last write.
    pub(crate) fn has_unwritten(&self) -> bool {
        self.start_unwritten || self.unwritten <= self.last().0
    }

    /// Collects the unwritten changes for write `seq`. Returns the start if it has changed, the first index to write,
    /// and the entries from that index on.
    pub(crate) fn take_unwritten(&mut self, seq: WriteSeq) -> (Option<LogStart>, Index, Vec<Entry>) {
        let from = self.unwritten;
        let last = self.last().0;
        let entries = self.range(from, last).to_vec();
        self.in_flight.push_back(WriteInFlight { seq, covers: last });
        self.unwritten = last.next();
        let start = if self.start_unwritten { Some(self.start.clone()) } else { None };
        self.start_unwritten = false;
        (start, from, entries)
    }

    /// Records that write `seq` and all earlier writes are on disk.
    pub(crate) fn persisted(&mut self, seq: WriteSeq) {
        while let Some(done) = self.in_flight.pop_front_if(|write| write.seq <= seq) {
            self.durable = self.durable.max(done.covers);
        }
        assert!(self.durable <= self.last().0, "more of the log is durable than there is");
    }
}

#[cfg(test)]
impl Log {
    /// Renumbers the writes in flight relative to the last completed write, for the model checker.
    pub(crate) fn reset_times(&mut self, completed: u64) {
        self.in_flight.iter_mut().for_each(|write| write.seq.0 -= completed);
    }
}

fn membership_in(entry: &Entry) -> Option<(Index, Membership)> {
    match &entry.kind {
        EntryKind::Membership(membership) => Some((entry.index, (**membership).clone())),
        EntryKind::Noop | EntryKind::Command(_) => None,
    }
}

#[cfg(test)]
mod properties;

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index: Index(index), term: Term(term), kind: EntryKind::Noop }
    }

    /// Index 3 is written in term 1 and replaced in term 2, and only then does the first write complete.
    #[test]
    fn a_write_of_a_truncated_entry_does_not_make_its_replacement_durable() {
        let mut log = Log::restore(LogStart::default(), Vec::new());
        log.append([entry(1, 1), entry(2, 1), entry(3, 1)]);
        assert_eq!(log.take_unwritten(WriteSeq(1)).2.len(), 3);
        log.truncate(Index(3));
        log.append([entry(3, 2)]);
        assert_eq!(log.take_unwritten(WriteSeq(2)), (None, Index(3), vec![entry(3, 2)]));
        log.persisted(WriteSeq(1));
        assert_eq!(log.durable(), Index(2), "index 3 of term 2 is not on disk yet");
        log.persisted(WriteSeq(2));
        assert_eq!(log.durable(), Index(3));
    }

    /// Writes complete in order, so one completion implies all earlier ones. They may be reported in any order.
    #[test]
    fn completed_writes_may_be_reported_in_any_order() {
        let mut log = Log::restore(LogStart::default(), Vec::new());
        for index in 1..=3 {
            log.append([entry(index, 1)]);
            log.take_unwritten(WriteSeq(index));
        }
        log.persisted(WriteSeq(2));
        assert_eq!(log.durable(), Index(2), "the first write is done as well, the third is not");
        log.persisted(WriteSeq(1));
        assert_eq!(log.durable(), Index(2), "a durable entry stays durable");
        log.truncate(Index(2));
        log.append([entry(2, 2), entry(3, 2)]);
        log.take_unwritten(WriteSeq(4));
        for late in [3, 1, 2] {
            log.persisted(WriteSeq(late));
            assert_eq!(log.durable(), Index(1), "write {late} does not have the entries that replaced its own");
        }
        log.persisted(WriteSeq(4));
        assert_eq!(log.durable(), Index(3));
    }

    #[test]
    fn a_batch_keeps_both_limits_unless_a_single_entry_is_larger() {
        let command = |i, n| Entry { kind: EntryKind::Command(Bytes::from(vec![0; n])), ..entry(i, 1) };
        let log =
            Log::restore(LogStart::default(), vec![command(1, 1000), command(2, 10), command(3, 10), command(4, 10)]);
        let sizes = |first, count, bytes| log.batch(Index(first), count, bytes).len();
        assert_eq!(sizes(1, 10, 100), 1, "an entry above the limit is sent alone");
        assert_eq!(sizes(2, 10, 100), 2);
        assert_eq!(sizes(2, 1, 100), 1);
        assert_eq!(sizes(2, 10, 1000), 3);
        assert_eq!(sizes(5, 10, 1000), 0);
    }

    #[test]
    fn the_last_matching_entry_is_searched_one_term_at_a_time() {
        let log =
            Log::restore(LogStart::default(), vec![entry(1, 1), entry(2, 1), entry(3, 4), entry(4, 4), entry(5, 5)]);
        assert_eq!(log.last_possible_match(Index(5), Term(3)), (Index(2), Term(1)));
        assert_eq!(log.last_possible_match(Index(4), Term(4)), (Index(4), Term(4)));
        assert_eq!(log.last_possible_match(Index(9), Term(9)), (Index(5), Term(5)));
        assert_eq!(log.last_possible_match(Index(9), Term(0)), (Index(0), Term(0)));
    }
}
