//! The table of idempotency keys, packed so that a key takes little more memory than its row in the state database.
//!
//! The rows are sorted by key, and stored back to back in *runs* of up to `RUN_ROWS_MAX` rows. To find the oldest key,
//! we only index the oldest row of each run.

use std::ops::{
    Bound::{Excluded, Included, Unbounded},
    Range,
};

use raftdeck_state_machine::{
    DecodeError, Footprint, Key, KeyKind, Map, Persisted, Schema, Set, TableChanges, decode_record, digest,
    encode_record, footprint,
};
use raftdeck_types::{JobId, Name, SteadyTime};

use super::idempotency::IdempotencyEntry;

/// Maximum number of rows in a run. A lookup scans a run, and a change copies it.
const RUN_ROWS_MAX: usize = 48;

/// A row begins with the length of its key in two bytes, and the length of its record in one.
const HEADER_BYTES: usize = 3;

/// Keys expire in the order of their first use, then of their job, and then of the key itself.
type Age = (SteadyTime, JobId);

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTable {
    /// Each run is stored under its *start*, and has the keys from there up to the start of the next run.
    runs: Map<Name, Run>,
    /// The age of each run's oldest row, with the start of the run.
    by_age: Set<(Age, Name)>,
    /// Keys that changed or were removed since the last [`Persisted::take_changes`].
    changed: Set<Name>,
    len: usize,
    /// The sum of the digests of all rows.
    digest: u64,
}

footprint!(KeyTable { runs, by_age, changed }, fixed { len, digest });

#[derive(Clone, Debug, Default)]
struct Run {
    /// The rows in key order, without spare capacity.
    bytes: Vec<u8>,
    len: usize,
    /// `None` if the run is empty.
    oldest: Option<Age>,
}

impl Footprint for Run {
    fn heap_bytes(&self) -> u64 {
        // The allocator rounds up to a size class, which adds about an eighth.
        (self.bytes.len() + self.bytes.len() / 8) as u64
    }
}

struct Row<'a> {
    key: &'a [u8],
    record: &'a [u8],
    /// Where the row is in the bytes of its run.
    range: Range<usize>,
}

impl<'a> Row<'a> {
    fn key(&self) -> &'a str {
        str::from_utf8(self.key).expect("it was packed from a string")
    }

    fn entry(&self) -> IdempotencyEntry {
        decode_record(self.record).expect("it was packed from an entry")
    }
}

fn age(entry: IdempotencyEntry) -> Age {
    (entry.at_ms, entry.job)
}

impl Run {
    /// Makes a run from the packed rows in `parts`.
    fn of(parts: &[&[u8]]) -> Run {
        let run = Run { bytes: parts.concat(), ..Run::default() };
        let len = run.rows().count();
        let oldest = run.rows().map(|row| age(row.entry())).min();
        Run { len, oldest, ..run }
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        let mut end = 0;
        std::iter::from_fn(move || {
            let start = end;
            let [low, high, record_bytes, rest @ ..] = &self.bytes[start..] else { return None };
            let (key, rest) = rest.split_at(usize::from(u16::from_le_bytes([*low, *high])));
            let record = &rest[..usize::from(*record_bytes)];
            end += HEADER_BYTES + key.len() + record.len();
            Some(Row { key, record, range: start..end })
        })
    }

    fn find(&self, key: &str) -> Option<Row<'_>> {
        self.rows().find(|row| row.key == key.as_bytes())
    }

    /// Adds a key that the run does not have.
    fn insert(&mut self, key: &str, entry: IdempotencyEntry) {
        let record = encode_record(&entry);
        let [low, high] = u16::try_from(key.len()).expect("a key is short").to_le_bytes();
        let header: [u8; HEADER_BYTES] = [low, high, u8::try_from(record.len()).expect("an entry has five numbers")];
        let at = self.rows().find(|row| row.key > key.as_bytes()).map_or(self.bytes.len(), |row| row.range.start);
        self.bytes = [&self.bytes[..at], &header[..], key.as_bytes(), &record[..], &self.bytes[at..]].concat();
        self.len += 1;
        self.oldest = Some(self.oldest.map_or(age(entry), |oldest| oldest.min(age(entry))));
    }

    /// If the run is too long, splits off its second half and returns that with its first key.
    fn split(&mut self) -> Option<(Name, Run)> {
        if self.len <= RUN_ROWS_MAX {
            return None;
        }
        let middle = self.rows().nth(self.len / 2)?;
        let (first, second) = self.bytes.split_at(middle.range.start);
        let second = (middle.key().into(), Run::of(&[second]));
        *self = Run::of(&[first]);
        Some(second)
    }
}

impl KeyTable {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn get(&self, key: &str) -> Option<IdempotencyEntry> {
        let (_, run) = self.run_of(key)?;
        run.find(key).map(|row| row.entry())
    }

    /// Iterates over the keys from `first` on, in order.
    pub(crate) fn keys_from<'a>(&'a self, first: &'a str) -> impl Iterator<Item = &'a str> {
        let start = self.run_of(first).map_or("", |(start, _)| start.as_str());
        let runs = self.runs.range::<str, _>((Included(start), Unbounded));
        runs.flat_map(|(_, run)| run.rows()).map(|row| row.key()).skip_while(move |key| *key < first)
    }

    /// Returns when the oldest key was first used.
    pub(crate) fn oldest_ms(&self) -> Option<SteadyTime> {
        self.by_age.first().map(|((at_ms, _), _)| *at_ms)
    }

    pub(crate) fn oldest_key(&self) -> Option<&str> {
        let (oldest, start) = self.by_age.first()?;
        self.runs.get(start)?.rows().find(|row| age(row.entry()) == *oldest).map(|row| row.key())
    }

    /// Adds a key or replaces its entry. Returns whether the key is new.
    pub(crate) fn insert(&mut self, key: &str, entry: IdempotencyEntry) -> bool {
        let is_replaced = self.remove(key);
        self.add(key, entry);
        self.changed.insert(key.into());
        !is_replaced
    }

    /// Removes a key, and returns whether it was there.
    pub(crate) fn remove(&mut self, key: &str) -> bool {
        let Some((start, run)) = self.run_of(key) else { return false };
        let Some(row) = run.find(key) else { return false };
        let start = start.clone();
        let entry = row.entry();
        let mut parts = vec![&run.bytes[..row.range.start], &run.bytes[row.range.end..]];
        // Merge short neighbours. Otherwise the few keys that outlive a burst would each keep a run.
        let next = self.runs.range::<str, _>((Excluded(start.as_str()), Unbounded)).next();
        let merged = next.filter(|(_, next)| run.len + next.len <= RUN_ROWS_MAX / 2);
        parts.extend(merged.map(|(_, next)| &next.bytes[..]));
        let rest = Run::of(&parts);
        if let Some(next_start) = merged.map(|(next_start, _)| next_start.clone()) {
            self.edit_run(&next_start, std::mem::take);
        }
        self.edit_run(&start, |run| *run = rest);
        self.len -= 1;
        self.digest = self.digest.wrapping_sub(digest(&(key, entry)));
        self.changed.insert(key.into());
        true
    }

    /// Adds a key that the table does not have.
    fn add(&mut self, key: &str, entry: IdempotencyEntry) {
        // A key that sorts before all runs begins a new first run.
        let start = self.run_of(key).map(|(start, _)| start.clone()).unwrap_or_default();
        let split = self.edit_run(&start, |run| {
            run.insert(key, entry);
            run.split()
        });
        if let Some((second_start, second)) = split {
            self.edit_run(&second_start, |run| *run = second);
        }
        self.len += 1;
        self.digest = self.digest.wrapping_add(digest(&(key, entry)));
    }

    /// Returns the run that a key belongs in, with its start.
    fn run_of(&self, key: &str) -> Option<(&Name, &Run)> {
        self.runs.range::<str, _>((Unbounded, Included(key))).next_back()
    }

    /// Creates or changes the run with this start, and updates the index. Removes the run if it is empty afterwards.
    fn edit_run<T>(&mut self, start: &Name, edit: impl FnOnce(&mut Run) -> T) -> T {
        let mut run = self.runs.or_default(start.clone());
        let before = run.oldest;
        let outcome = edit(&mut run);
        let after = run.oldest;
        drop(run);
        if before != after {
            if let Some(before) = before {
                self.by_age.remove(&(before, start.clone()));
            }
            self.by_age.extend(after.map(|after| (after, start.clone())));
        }
        if after.is_none() {
            self.runs.remove(start);
        }
        outcome
    }
}

impl Persisted for KeyTable {
    fn schema(&self) -> Schema {
        Schema { table: "keys", key: "name", key_kind: KeyKind::Text, has_record: true }
    }

    fn take_changes(&mut self) -> TableChanges {
        let mut put = Vec::new();
        let mut delete = Vec::new();
        for key in std::mem::take(&mut self.changed).iter() {
            match self.run_of(key).and_then(|(_, run)| run.find(key)) {
                Some(row) => put.push((Key::Text(key.clone()), row.record.to_vec())),
                None => delete.push(Key::Text(key.clone())),
            }
        }
        TableChanges { schema: self.schema(), put, delete, delete_below: 0 }
    }

    fn load(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        self.add(&stored_key(key)?, decode_record(record)?);
        Ok(())
    }

    fn check(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        let entry: IdempotencyEntry = decode_record(record)?;
        self.digest = self.digest.wrapping_add(digest(&(stored_key(key)?, entry)));
        Ok(())
    }
}

/// Checks that a key from the state database fits into a row.
fn stored_key(key: Key) -> Result<Name, DecodeError> {
    match key {
        Key::Text(key) if key.len() <= usize::from(u16::MAX) => Ok(key),
        _ => Err(DecodeError::Malformed("an idempotency key".into())),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use raftdeck_types::JobState;

    use super::*;

    fn entry(at_ms: u64, job: u64) -> IdempotencyEntry {
        IdempotencyEntry {
            request_digest: digest(&job),
            job: JobId(job),
            state: JobState::Available,
            index: job,
            at_ms: SteadyTime(at_ms),
        }
    }

    #[test]
    fn it_behaves_as_a_tree_does() {
        let mut table = KeyTable::default();
        let mut tree = BTreeMap::new();
        for step in 0..6_000_u64 {
            let draw = |stream: u64| digest(&(step, stream));
            let key = "é".repeat(draw(0) as usize % 3 * 70) + &(draw(1) % 200).to_string();
            // The table grows at first, and then shrinks. Many keys have the same age.
            if draw(2) % 5_000 > step {
                let entry = entry(step / 500, draw(3) % 3);
                assert_eq!(table.insert(&key, entry), tree.insert(key.clone(), entry).is_none());
            } else {
                let key = table.oldest_key().filter(|_| draw(3).is_multiple_of(2)).map_or(key.clone(), str::to_owned);
                assert_eq!(table.remove(&key), tree.remove(&key).is_some());
            }
            let oldest = tree.iter().min_by_key(|(_, entry)| age(**entry));
            assert_eq!(table.oldest_key().zip(table.oldest_ms()), oldest.map(|(key, entry)| (&**key, entry.at_ms)));
            assert_eq!((table.len(), table.get(&key)), (tree.len(), tree.get(&key).copied()));
            if step.is_multiple_of(50) {
                assert!(table.keys_from(&key).eq(tree.range(key.clone()..).map(|(key, _)| key)), "step {step}");
                assert_eq!(table.digest(), tree.iter().map(|row| digest(&row)).fold(0, u64::wrapping_add));
            }
        }
        table.take_changes();
        assert_eq!((table.len(), table.heap_bytes()), (0, 0));
    }

    #[test]
    fn a_uuid_takes_at_most_the_90_bytes_that_the_manual_says() {
        let mut table = KeyTable::default();
        for number in 0..5_000 {
            table.insert(&format!("{:036}", digest(&number)), entry(1_800_000_000_000 + number, 100_000_000 + number));
        }
        table.take_changes();
        assert!(table.heap_bytes() <= 5_000 * 90, "{}", table.heap_bytes());
        // The keys that outlive a burst stay small too.
        while table.len() > 250 {
            let oldest = table.oldest_key().unwrap().to_owned();
            table.remove(&oldest);
        }
        table.take_changes();
        assert!(table.heap_bytes() <= 250 * 120, "{}", table.heap_bytes());
    }
}
