//! The changes of all keys since the last compaction.
//!
//! Each change has a place: 1, 2, .. in the order of the log. Changes of one revision are next to each other. The newest change of a
//! key is what the key is now, so there is no second table of keys.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftdeck_machine::{DecodeError, Key, Persisted, Schema, Table, TableChanges, Tracked};

use crate::{Event, KeyValue, Span};

#[derive(Clone, Debug)]
pub(crate) struct ChangeTable;

impl Table for ChangeTable {
    const NAME: &'static str = "key_changes";
    const IS_LARGE: bool = true;
    type Key = u64;
    type Value = KeyValue;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) changes: Tracked<ChangeTable>,
    /// The places of the changes of each key, the oldest first.
    places: BTreeMap<Bytes, VecDeque<u64>>,
    /// How many keys exist now.
    pub(crate) key_count: usize,
    /// The memory that all changes take, roughly.
    pub(crate) bytes: u64,
    /// Rows that were taken from `changes` and wait for the state database; `None` deletes one.
    encoded: BTreeMap<Key, Option<Vec<u8>>>,
}

impl Persisted for History {
    fn schema(&self) -> Schema {
        self.changes.schema()
    }

    fn take_changes(&mut self) -> TableChanges {
        if !self.encoded.is_empty() {
            self.encode_changes();
        }
        let mut changes = self.changes.take_changes();
        for (key, record) in std::mem::take(&mut self.encoded) {
            match record {
                Some(record) => changes.put.push((key, record)),
                None => changes.delete.push(key),
            }
        }
        changes
    }

    fn load(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        self.changes.load(key, record)
    }

    fn check(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        self.changes.check(key, record)
    }
}

impl History {
    /// Completes a history whose table was loaded.
    pub(crate) fn restore(&mut self) {
        let Self { changes, places, key_count, bytes, .. } = self;
        for (place, change) in changes.iter() {
            *bytes += change.bytes();
            places.entry(change.key.clone()).or_default().push_back(*place);
        }
        let newest = places.values().filter_map(|places| changes.get(places.back()?));
        *key_count = newest.filter(|change| !change.is_deleted()).count();
    }

    /// Adds a change at a new place, behind all others.
    pub(crate) fn add(&mut self, place: u64, change: KeyValue) {
        let places = self.places.entry(change.key.clone()).or_default();
        let newest = places.back().and_then(|place| self.changes.get(place));
        self.key_count -= usize::from(newest.is_some_and(|newest| !newest.is_deleted()));
        self.key_count += usize::from(!change.is_deleted());
        self.bytes += change.bytes();
        places.push_back(place);
        self.changes.insert(place, change);
    }

    fn change(&self, place: u64) -> &KeyValue {
        self.changes.get(&place).expect("the places are those of changes")
    }

    /// A key as it is now.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<&KeyValue> {
        self.existing(self.places.get(key)?, i64::MAX)
    }

    /// The keys of a range that existed as of a revision, in their order.
    pub(crate) fn read<'a>(&'a self, span: &Span, revision: i64) -> impl Iterator<Item = &'a KeyValue> + use<'a> {
        self.scan(span, revision).flatten()
    }

    /// Like [`History::read`], with `None` for each key that has a history but did not exist then.
    pub(crate) fn scan<'a>(
        &'a self,
        span: &Span,
        revision: i64,
    ) -> impl Iterator<Item = Option<&'a KeyValue>> + use<'a> {
        self.keys_of(span).map(move |(_, places)| self.existing(places, revision))
    }

    /// Like [`History::scan`], with the name of each key.
    pub(crate) fn scan_named<'a>(
        &'a self,
        span: &Span,
        revision: i64,
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a KeyValue>)> + use<'a> {
        self.keys_of(span).map(move |(key, places)| (key, self.existing(places, revision)))
    }

    /// Splits a range into a piece and the rest, and takes the size of the piece from `left`, which must not be 0. See
    /// [`crate::Keys::split_span`].
    pub(crate) fn split(&self, span: &Span, revision: i64, left: &mut usize) -> (Span, Option<Span>) {
        for (key, places) in self.keys_of(span) {
            if *left == 0 {
                let rest = Span { key: key.clone(), end: span.end.clone() };
                return (Span { key: span.key.clone(), end: key.clone() }, Some(rest));
            }
            let bytes = key.len() + self.existing(places, revision).map_or(0, |kv| kv.value.len());
            *left = left.saturating_sub(1 + bytes / 1024);
        }
        (span.clone(), None)
    }

    /// The keys of a range that have a history, with the places of their changes.
    fn keys_of<'a>(&'a self, span: &Span) -> impl Iterator<Item = (&'a Bytes, &'a VecDeque<u64>)> + use<'a> {
        span.bounds().map(|bounds| self.places.range::<[u8], _>(bounds)).into_iter().flatten()
    }

    /// The events of a range at one revision, from `limit` changes after a place; 0 at first. Also returns the place at which
    /// to continue. `places` is the last place of all.
    pub(crate) fn piece_of_revision(
        &self,
        span: &Span,
        (revision, after): (i64, u64),
        places: u64,
        limit: usize,
    ) -> (Vec<Event>, Option<u64>) {
        let is_of_revision = |(_, change): &(u64, &KeyValue)| change.modified == revision;
        let (changes, next): (Vec<_>, _) = if after == 0 && self.keys_of(span).nth(limit).is_none() {
            // Few keys are found faster by their names.
            let of_keys = self.keys_of(span).flat_map(|(_, places)| {
                let first = places.partition_point(|place| self.change(*place).modified < revision);
                places.range(first..).map(|place| (*place, self.change(*place))).take_while(is_of_revision)
            });
            (of_keys.collect::<BTreeMap<_, _>>().into_iter().collect(), None)
        } else {
            let after = if after == 0 { self.place_before(revision, places) } else { after };
            let changes: Vec<_> = self.after(after).take(limit).take_while(is_of_revision).collect();
            let next = changes.last().map(|(place, _)| *place).filter(|_| changes.len() == limit);
            (changes, next)
        };
        let wanted = changes.into_iter().filter(|(_, change)| span.contains(&change.key));
        (wanted.map(|(place, change)| self.event(place, change)).collect(), next)
    }

    /// Encodes the new changes for the state database now. Otherwise those of many pieces would be encoded in one step.
    pub(crate) fn encode_changes(&mut self) {
        let TableChanges { put, delete, .. } = self.changes.take_changes();
        self.encoded.extend(put.into_iter().map(|(key, record)| (key, Some(record))));
        self.encoded.extend(delete.into_iter().map(|key| (key, None)));
    }

    /// The key with these changes as of a revision, if it existed.
    fn existing(&self, places: &VecDeque<u64>, revision: i64) -> Option<&KeyValue> {
        let newest = self.change(*places.back()?);
        let change = if newest.modified <= revision {
            newest
        } else {
            let count = places.partition_point(|place| self.change(*place).modified <= revision);
            self.change(places[count.checked_sub(1)?])
        };
        (!change.is_deleted()).then_some(change)
    }

    /// The changes after a place, with their places.
    pub(crate) fn after(&self, place: u64) -> impl Iterator<Item = (u64, &KeyValue)> {
        self.changes.after(&place).map(|(place, change)| (*place, change))
    }

    /// The place after which the changes from a revision on begin. `places` is the last place of all.
    pub(crate) fn place_before(&self, revision: i64, places: u64) -> u64 {
        // Changes up to `older` are older than the revision, those from `newer` on are not.
        let (mut older, mut newer) = (0, places + 1);
        while older + 1 < newer {
            let middle = older + (newer - older) / 2;
            match self.changes.after(&(middle - 1)).next() {
                Some((place, change)) if change.modified < revision => older = *place,
                _ => newer = middle,
            }
        }
        older
    }

    /// A change with the one before it.
    pub(crate) fn event(&self, place: u64, change: &KeyValue) -> Event {
        let places = &self.places[&change.key];
        let before = places.binary_search(&place).ok().and_then(|at| at.checked_sub(1));
        let previous = before.map(|at| self.change(places[at])).filter(|previous| !previous.is_deleted());
        Event { change: change.clone(), previous: previous.cloned() }
    }

    /// Whether [`History::clean`] would look at a change.
    pub(crate) fn has_unclean(&self, after: u64, revision: i64) -> bool {
        self.changes.after(&after).next().is_some_and(|(_, change)| change.modified < revision)
    }

    /// Looks at the next changes after a place that are older than a revision, and removes what no one can read any more: the
    /// change before each, and deletions. Returns the place of the last one.
    pub(crate) fn clean(&mut self, after: u64, revision: i64, limit: usize) -> u64 {
        let next = self.changes.after(&after).take(limit).take_while(|(_, change)| change.modified < revision);
        let next: Vec<_> = next.map(|(place, change)| (*place, change.key.clone(), change.is_deleted())).collect();
        for (place, key, is_deleted) in &next {
            let Some(places) = self.places.get_mut(key) else { continue };
            while let Some(old) = places.pop_front_if(|old| *old < *place || (*old == *place && *is_deleted)) {
                self.bytes -= self.changes.remove(&old).map_or(0, |change| change.bytes());
            }
            if places.is_empty() {
                self.places.remove(key);
            }
        }
        next.last().map_or(after, |(place, ..)| *place)
    }
}
