//! Stores the changes to keys, indexed by sequence number, and evicts their values from memory.
//!
//! Most long values are *absent*: only the state database has them. A value that could be evicted but is still in
//! memory is *warm*. Values are evicted oldest first, and only once they are on disk. Each replica evicts on its own,
//! so replicated state must not depend on what is in memory (see `absent`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftdeck_state_machine::{
    DecodeError, Key, KeyKind, Persisted, Schema, TableChanges, TableKey as _, decode_record, digest, encode_record,
};

use crate::{KeyValue, limits::VALUE_ROW_BYTES_MIN};

/// The table with one row per change. For a long value, the row is only a *head*: the change without its value.
pub const CHANGE_TABLE: &str = "key_changes";

/// The table with the full changes for the heads in [`CHANGE_TABLE`]. It is not read at startup.
pub const VALUE_TABLE: &str = "key_values";

/// The number of consecutive sequence numbers in one page.
const PAGE_SLOTS: u64 = 64;

/// How many bytes of evictable values to keep in memory while loading a database.
const LOADED_WARM_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// The changes in order of sequence number, by page number (`seq / PAGE_SLOTS`).
    pages: BTreeMap<u64, Vec<Slot>>,
    count: usize,
    /// The sum of the digests of all changes.
    digest: u64,
    /// The sequence numbers of the evictable values in memory, oldest first. May include changes that have since been
    /// removed.
    warm: VecDeque<u64>,
    warm_bytes: u64,
    absent_bytes: u64,
    /// The sequence numbers of the last change that was added, that storage has taken, and that is on disk.
    last: u64,
    taken: u64,
    written: u64,
    rows: Rows,
    /// The sum of the digests of the heads read during a check. See [`Values::checked`].
    heads_digest: u64,
}

#[derive(Clone, Debug)]
struct Slot {
    seq: u64,
    digest: u64,
    change: KeyValue,
}

/// Row changes that have yet to be written to the state database.
#[derive(Clone, Debug, Default)]
struct Rows {
    put: Vec<(Key, Vec<u8>)>,
    delete: Vec<Key>,
}

/// The table [`VALUE_TABLE`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Values {
    rows: Rows,
    /// The sum of the digests of the rows read during a check. It must equal the sum for the heads.
    checked: u64,
}

impl Changes {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Returns the digest of all changes. The second term is 0 unless a check found that the rows in `values` do not
    /// match their heads.
    pub(crate) fn digest(&self, values: &Values) -> u64 {
        self.digest.wrapping_add(self.heads_digest.wrapping_sub(values.checked))
    }

    pub(crate) fn absent_bytes(&self) -> u64 {
        self.absent_bytes
    }

    pub(crate) fn warm_bytes(&self) -> u64 {
        self.warm_bytes
    }

    pub(crate) fn get(&self, seq: u64) -> Option<&KeyValue> {
        let page = self.pages.get(&(seq / PAGE_SLOTS))?;
        Some(&page[position(page, seq)?].change)
    }

    /// Iterates over the changes after `seq`, with their sequence numbers.
    pub(crate) fn after(&self, seq: u64) -> impl Iterator<Item = (u64, &KeyValue)> {
        let slots = self.pages.range(seq / PAGE_SLOTS..).flat_map(|(_, page)| page);
        slots.skip_while(move |slot| slot.seq <= seq).map(|slot| (slot.seq, &slot.change))
    }

    /// Appends a change. If `value_table` is given, a long value is stored in that table.
    pub(crate) fn push(&mut self, seq: u64, change: KeyValue, value_table: Option<&mut Values>) {
        let digest = digest(&(seq, &change));
        let mut record = encode_record(&change);
        if let Some(values) = value_table
            && change.value.len() >= VALUE_ROW_BYTES_MIN
            && change.is_evictable()
        {
            let head = encode_record(&(change.clone().without_value(), digest));
            values.rows.put.push((seq.to_key(), std::mem::replace(&mut record, head)));
        }
        self.rows.put.push((seq.to_key(), record));
        self.insert_slot(Slot { seq, digest, change });
    }

    /// Adds a change to memory and updates the totals, without writing a row.
    fn insert_slot(&mut self, slot: Slot) {
        self.last = slot.seq;
        self.count += 1;
        self.digest = self.digest.wrapping_add(slot.digest);
        self.absent_bytes += u64::from(slot.change.absent_bytes);
        if slot.change.is_evictable() {
            self.warm_bytes += slot.change.value.len() as u64;
            self.warm.push_back(slot.seq);
        }
        self.pages.entry(slot.seq / PAGE_SLOTS).or_default().push(slot);
    }

    /// Removes a change, and queues the deletion of its rows.
    pub(crate) fn remove(&mut self, seq: u64, values: &mut Values) -> Option<KeyValue> {
        let page = self.pages.get_mut(&(seq / PAGE_SLOTS))?;
        let Slot { digest, change, .. } = page.remove(position(page, seq)?);
        if page.is_empty() {
            self.pages.remove(&(seq / PAGE_SLOTS));
        } else if page.len() < page.capacity() / 2 {
            page.shrink_to_fit();
        }
        self.count -= 1;
        self.digest = self.digest.wrapping_sub(digest);
        self.absent_bytes -= u64::from(change.absent_bytes);
        self.warm_bytes -= if change.is_evictable() { change.value.len() as u64 } else { 0 };
        self.rows.delete.push(seq.to_key());
        if change.value_bytes() >= VALUE_ROW_BYTES_MIN {
            values.rows.delete.push(seq.to_key());
        }
        // Removed changes stay in `warm`. Purge them only when they dominate it, which amortises the cost.
        if self.warm.len() > 2 * self.count + PAGE_SLOTS as usize {
            self.warm = std::mem::take(&mut self.warm).into_iter().filter(|seq| self.get(*seq).is_some()).collect();
        }
        Some(change)
    }

    fn slot_mut(&mut self, seq: u64) -> Option<&mut Slot> {
        let page = self.pages.get_mut(&(seq / PAGE_SLOTS))?;
        position(page, seq).map(|at| &mut page[at])
    }

    /// Records that everything that storage has taken is now on disk.
    pub(crate) fn persisted(&mut self) {
        self.written = self.taken;
    }

    /// Evicts values that are on disk, until the evictable values left in memory take at most `warm_bytes`.
    pub(crate) fn evict_down_to(&mut self, warm_bytes: u64) {
        while self.warm_bytes > warm_bytes
            && let Some(seq) = self.warm.pop_front_if(|seq| *seq <= self.written)
        {
            let Some(Slot { change, .. }) = self.slot_mut(seq) else { continue };
            let bytes = change.value.len() as u64;
            change.evict_value();
            self.warm_bytes -= bytes;
            self.absent_bytes += bytes;
        }
    }

    /// Restores an absent value that was read from the state database. Ignores a value that does not match the digest.
    pub(crate) fn load_value(&mut self, seq: u64, value: &Bytes) {
        let Some(slot) = self.slot_mut(seq).filter(|slot| slot.change.is_absent()) else { return };
        let loaded = KeyValue { value: value.clone(), absent_bytes: 0, ..slot.change.clone() };
        if digest(&(seq, &loaded)) == slot.digest {
            slot.change = loaded;
            self.warm.push_back(seq);
            self.warm_bytes += value.len() as u64;
            self.absent_bytes -= value.len() as u64;
        }
    }
}

/// Returns the index of the change with this sequence number within its page.
fn position(page: &[Slot], seq: u64) -> Option<usize> {
    // A page has no gaps until it is compacted, so try the direct offset first.
    let without_gaps = (seq % PAGE_SLOTS) as usize;
    if page.get(without_gaps).is_some_and(|slot| slot.seq == seq) {
        return Some(without_gaps);
    }
    page.binary_search_by_key(&seq, |slot| slot.seq).ok()
}

/// Returns whether a record in [`CHANGE_TABLE`] is a head, whose value is in [`VALUE_TABLE`].
#[must_use]
pub fn is_head(record: &[u8]) -> bool {
    read_row(Key::Number(0), record).is_ok_and(|slot| slot.change.is_absent())
}

/// Decodes a row, which is either a full change or a head.
fn read_row(key: Key, record: &[u8]) -> Result<Slot, DecodeError> {
    let seq = u64::from_key(key).ok_or_else(|| DecodeError::Malformed("the place of a change".into()))?;
    match decode_record::<KeyValue>(record) {
        // A head is followed by the digest of the full change.
        Err(DecodeError::Trailing(_)) => decode_record(record).map(|(change, digest)| Slot { seq, digest, change }),
        change => change.map(|change| Slot { seq, digest: digest(&(seq, &change)), change }),
    }
}

impl Rows {
    fn take(&mut self, schema: Schema) -> TableChanges {
        let Rows { put, delete } = std::mem::take(self);
        TableChanges { schema, put, delete, delete_below: 0 }
    }
}

fn schema(table: &'static str) -> Schema {
    Schema { table, key: "id", key_kind: KeyKind::Number, has_record: true }
}

impl Persisted for Changes {
    fn schema(&self) -> Schema {
        schema(CHANGE_TABLE)
    }

    fn take_changes(&mut self) -> TableChanges {
        self.taken = self.last;
        self.rows.take(schema(CHANGE_TABLE))
    }

    /// The rows must be loaded in order of sequence number.
    fn load(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        let mut slot = read_row(key, record)?;
        if self.warm_bytes >= LOADED_WARM_BYTES {
            slot.change.evict_value();
        }
        self.taken = slot.seq;
        self.written = slot.seq;
        self.insert_slot(slot);
        Ok(())
    }

    fn check(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        let Slot { digest, change, .. } = read_row(key, record)?;
        self.digest = self.digest.wrapping_add(digest);
        self.heads_digest = self.heads_digest.wrapping_add(if change.is_absent() { digest } else { 0 });
        Ok(())
    }
}

impl Persisted for Values {
    fn schema(&self) -> Schema {
        schema(VALUE_TABLE)
    }

    fn take_changes(&mut self) -> TableChanges {
        self.rows.take(schema(VALUE_TABLE))
    }

    fn is_loaded(&self) -> bool {
        false
    }

    fn load(&mut self, _key: Key, _record: &[u8]) -> Result<(), DecodeError> {
        Ok(())
    }

    fn check(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        self.checked = self.checked.wrapping_add(read_row(key, record)?.digest);
        Ok(())
    }
}
