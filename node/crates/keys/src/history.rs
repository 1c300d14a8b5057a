//! The history of all keys since the last compaction.
//!
//! Each change has a sequence number that starts at 1 and follows the order of the log. The changes of one
//! revision have consecutive sequence numbers. A key's current state is simply its newest change, so there is no
//! separate table of keys.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftdeck_state_machine::{Feature, LogFormat};

use crate::{
    CeleryUse, Event, KeyValue, Span,
    changes::{Changes, Values},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) changes: Changes,
    pub(crate) values: Values,
    /// The sequence numbers of each key's changes, oldest first.
    seqs_by_key: BTreeMap<Bytes, VecDeque<u64>>,
    /// The number of keys that currently exist.
    pub(crate) key_count: usize,
    /// See [`KeyValue::bytes`].
    pub(crate) bytes: u64,
    pub(crate) celery: CeleryUse,
    pub(crate) format: LogFormat,
}

impl History {
    /// Rebuilds the index and the totals after the table has been loaded.
    pub(crate) fn restore(&mut self) {
        for (seq, change) in self.changes.after(0) {
            self.bytes += change.bytes();
            self.seqs_by_key.entry(change.key.clone()).or_insert_with(|| VecDeque::with_capacity(1)).push_back(seq);
        }
        let newest = self.seqs_by_key.values().filter_map(|seqs| self.changes.get(*seqs.back()?));
        newest.clone().for_each(|change| self.celery.replace(None, change));
        self.key_count = newest.filter(|change| !change.is_deleted()).count();
    }

    /// Removes lost changes before [`History::restore`]. Also removes their keys' earlier changes, so that no key
    /// reverts to an older value.
    pub(crate) fn remove_lost(&mut self, seqs: &[u64]) {
        let last_lost: BTreeMap<Bytes, u64> =
            seqs.iter().filter_map(|seq| Some((self.changes.get(*seq)?.key.clone(), *seq))).collect();
        let outdated =
            self.changes.after(0).filter(|(seq, change)| last_lost.get(&change.key).is_some_and(|last| seq <= last));
        for seq in Vec::from_iter(outdated.map(|(seq, _)| seq)) {
            self.changes.remove(seq, &mut self.values);
        }
    }

    /// Appends a change at a new sequence number.
    pub(crate) fn add(&mut self, seq: u64, change: KeyValue) {
        let seqs = self.seqs_by_key.entry(change.key.clone()).or_insert_with(|| VecDeque::with_capacity(1));
        let newest = seqs.back().and_then(|seq| self.changes.get(*seq));
        self.celery.replace(newest, &change);
        self.key_count -= usize::from(newest.is_some_and(|newest| !newest.is_deleted()));
        self.key_count += usize::from(!change.is_deleted());
        self.bytes += change.bytes();
        seqs.push_back(seq);
        // Older releases cannot read a snapshot that stores values in a separate table.
        let value_table = if self.format.has(Feature::ValueRows) { Some(&mut self.values) } else { None };
        self.changes.push(seq, change, value_table);
    }

    fn change(&self, seq: u64) -> &KeyValue {
        self.changes.get(seq).expect("the index only lists stored changes")
    }

    /// Returns the current version of a key, if it exists.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<&KeyValue> {
        self.existing(self.seqs_by_key.get(key)?, i64::MAX)
    }

    /// Iterates in key order over the keys in `span` that existed at `revision`.
    pub(crate) fn read<'a>(&'a self, span: &Span, revision: i64) -> impl Iterator<Item = &'a KeyValue> + use<'a> {
        self.scan(span, revision).flatten()
    }

    /// Like [`History::read`], but yields `None` for each key that has a history and did not exist at `revision`.
    pub(crate) fn scan<'a>(
        &'a self,
        span: &Span,
        revision: i64,
    ) -> impl Iterator<Item = Option<&'a KeyValue>> + use<'a> {
        self.keys_in(span).map(move |(_, seqs)| self.existing(seqs, revision))
    }

    /// Like [`History::scan`], but also yields each key's name.
    pub(crate) fn scan_named<'a>(
        &'a self,
        span: &Span,
        revision: i64,
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a KeyValue>)> + use<'a> {
        self.keys_in(span).map(move |(key, seqs)| (key, self.existing(seqs, revision)))
    }

    /// Iterates over the deletions that `revision` made in `span`.
    pub(crate) fn deleted_by<'a>(&'a self, span: &Span, revision: i64) -> impl Iterator<Item = &'a KeyValue> + use<'a> {
        let as_of = move |seqs: &'a VecDeque<u64>| {
            seqs.iter().rev().map(|seq| self.change(*seq)).find(|change| change.modified <= revision)
        };
        let changes = self.keys_in(span).filter_map(move |(_, seqs)| as_of(seqs));
        changes.filter(move |change| change.modified == revision && change.is_deleted())
    }

    /// Splits a range into a *piece* (as many keys as the work `budget` covers) and the rest, if any. Subtracts
    /// the piece's cost from `budget`, which must not be 0. See [`crate::Keys::split_span`].
    pub(crate) fn split(&self, span: &Span, revision: i64, budget: &mut usize) -> (Span, Option<Span>) {
        self.split_and_count(span, revision, budget).0
    }

    /// Like [`History::split`], but also counts the keys that exist in the piece.
    pub(crate) fn split_and_count(
        &self,
        span: &Span,
        revision: i64,
        budget: &mut usize,
    ) -> ((Span, Option<Span>), i64) {
        let mut count = 0;
        for (key, seqs) in self.keys_in(span) {
            if *budget == 0 {
                let rest = Span { key: key.clone(), end: span.end.clone() };
                return ((Span { key: span.key.clone(), end: key.clone() }, Some(rest)), count);
            }
            let existing = self.existing(seqs, revision);
            count += i64::from(existing.is_some());
            let bytes = key.len() + existing.map_or(0, KeyValue::value_bytes);
            *budget = budget.saturating_sub(1 + bytes / 1024);
        }
        ((span.clone(), None), count)
    }

    /// Iterates over the keys in `span` that have a history, with the sequence numbers of their changes.
    fn keys_in<'a>(&'a self, span: &Span) -> impl Iterator<Item = (&'a Bytes, &'a VecDeque<u64>)> + use<'a> {
        span.bounds().map(|bounds| self.seqs_by_key.range::<[u8], _>(bounds)).into_iter().flatten()
    }

    /// Returns the next piece of one revision's events in `span`, and the sequence number to continue from if there may
    /// be more. Looks at `limit` changes after sequence number `after`, which is 0 for the first piece. `last_seq` is
    /// the store's newest change.
    pub(crate) fn piece_of_revision(
        &self,
        span: &Span,
        (revision, after): (i64, u64),
        last_seq: u64,
        limit: usize,
    ) -> (Vec<Event>, Option<u64>) {
        let is_of_revision = |(_, change): &(u64, &KeyValue)| change.modified == revision;
        let (changes, next): (Vec<_>, _) = if after == 0 && self.keys_in(span).nth(limit).is_none() {
            // If the range has few keys, looking them up is faster than scanning the whole revision.
            let key_changes = self.keys_in(span).flat_map(|(_, seqs)| {
                let first = seqs.partition_point(|seq| self.change(*seq).modified < revision);
                seqs.range(first..).map(|seq| (*seq, self.change(*seq))).take_while(is_of_revision)
            });
            (key_changes.collect::<BTreeMap<_, _>>().into_iter().collect(), None)
        } else {
            // Otherwise, scan the revision's changes in order. If we reach the limit, there may be more.
            let after = if after == 0 { self.seq_before(revision, last_seq) } else { after };
            let changes: Vec<_> = self.after(after).take(limit).take_while(is_of_revision).collect();
            let next = if changes.len() == limit { changes.last().map(|(seq, _)| *seq) } else { None };
            (changes, next)
        };
        let wanted = changes.into_iter().filter(|(_, change)| span.contains(&change.key));
        (wanted.map(|(seq, change)| self.event(seq, change)).collect(), next)
    }

    /// Given the sequence numbers of a key's changes, returns the key as of `revision`, if it existed.
    fn existing(&self, seqs: &VecDeque<u64>, revision: i64) -> Option<&KeyValue> {
        self.as_of(seqs, revision).map(|(_, change)| change).filter(|change| !change.is_deleted())
    }

    /// Returns the last of these changes at or before `revision`.
    fn as_of(&self, seqs: &VecDeque<u64>, revision: i64) -> Option<(u64, &KeyValue)> {
        // Most reads want the newest change, so try that before searching.
        let newest_seq = *seqs.back()?;
        let newest = self.change(newest_seq);
        if newest.modified <= revision {
            return Some((newest_seq, newest));
        }
        let count = seqs.partition_point(|seq| self.change(*seq).modified <= revision);
        let seq = seqs[count.checked_sub(1)?];
        Some((seq, self.change(seq)))
    }

    /// Iterates over the sequence numbers of the absent values in `span` as of `revision`.
    pub(crate) fn absent_in<'a>(&'a self, span: &Span, revision: i64) -> impl Iterator<Item = u64> + use<'a> {
        let changes = self.keys_in(span).filter_map(move |(_, seqs)| self.as_of(seqs, revision));
        changes.filter(|(_, change)| change.is_absent()).map(|(seq, _)| seq)
    }

    /// Returns the change with which `revision` put `key`, and its sequence number.
    pub(crate) fn put_at(&self, key: &[u8], revision: i64) -> Option<(u64, &KeyValue)> {
        let found = self.as_of(self.seqs_by_key.get(key)?, revision);
        found.filter(|(_, change)| change.modified == revision && !change.is_deleted())
    }

    /// Iterates over the changes after `seq`, with their sequence numbers.
    pub(crate) fn after(&self, seq: u64) -> impl Iterator<Item = (u64, &KeyValue)> {
        self.changes.after(seq)
    }

    /// Returns the sequence number just before the first change at or after `revision`. `last_seq` is the store's
    /// newest change.
    pub(crate) fn seq_before(&self, revision: i64, last_seq: u64) -> u64 {
        // Binary search. Changes up to `older` are before the revision, and changes from `newer` on are not.
        let mut older = 0;
        let mut newer = last_seq + 1;
        while older + 1 < newer {
            let middle = older + (newer - older) / 2;
            match self.changes.after(middle - 1).next() {
                Some((seq, change)) if change.modified < revision => older = seq,
                _ => newer = middle,
            }
        }
        older
    }

    /// Builds the event for a change, including the key's previous version.
    pub(crate) fn event(&self, seq: u64, change: &KeyValue) -> Event {
        let seqs = &self.seqs_by_key[&change.key];
        let before = seqs.binary_search(&seq).ok().and_then(|at| at.checked_sub(1));
        let previous = before.map(|at| self.change(seqs[at])).filter(|previous| !previous.is_deleted());
        Event { change: change.clone(), previous: previous.cloned() }
    }

    /// Returns whether [`History::collect_garbage`] has any work to do: whether the change after sequence number
    /// `after` is older than `revision`.
    pub(crate) fn has_garbage(&self, after: u64, revision: i64) -> bool {
        self.changes.after(after).next().is_some_and(|(_, change)| change.modified < revision)
    }

    /// Garbage-collects after a compaction. Visits up to `limit` changes after sequence number `after` that are older
    /// than `revision`, and removes the versions that they replaced, as well as deletions. Returns the last sequence
    /// number visited.
    pub(crate) fn collect_garbage(&mut self, after: u64, revision: i64, limit: usize) -> u64 {
        let next = self.changes.after(after).take(limit).take_while(|(_, change)| change.modified < revision);
        let next: Vec<_> = next.map(|(seq, change)| (seq, change.key.clone(), change.is_deleted())).collect();
        for (seq, key, is_deleted) in &next {
            let Some(seqs) = self.seqs_by_key.get_mut(key) else { continue };
            while let Some(old) = seqs.pop_front_if(|old| *old < *seq || (*old == *seq && *is_deleted)) {
                self.bytes -= self.changes.remove(old, &mut self.values).map_or(0, |change| change.bytes());
            }
            if seqs.is_empty() {
                self.seqs_by_key.remove(key);
            }
        }
        next.last().map_or(after, |(seq, ..)| *seq)
    }
}
