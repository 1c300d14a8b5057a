//! In-memory tables that track which of their rows have changed.
//!
//! Implement [`Table`] to declare a table, and keep its rows in a [`Tracked`]. That maintains the sum of the rows'
//! digests for the state hash, and collects changes until storage takes them. Storage needs only the [`Schema`] to
//! create, write and read the table.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound,
};

use compact_str::CompactString;
use serde::{Serialize, de::DeserializeOwned};

use crate::{DecodeError, Footprint, codec, tree_bytes, visits::visit};

/// Declares a persisted table.
pub trait Table {
    const NAME: &'static str;
    type Key: TableKey;
    /// Use `()` for a table that has only keys.
    type Value: Clone + fmt::Debug + Serialize + DeserializeOwned;
    /// Whether the table may take up much of the memory. If so, [`Persisted::check`] does not keep its rows.
    const IS_LARGE: bool = false;

    /// Returns a value's heap usage. The default suits values that are mostly bytes or text.
    fn heap_bytes(value: &Self::Value) -> u64 {
        if std::mem::needs_drop::<Self::Value>() { codec::record_bytes(value) as u64 } else { 0 }
    }

    /// Returns a row's contribution to the state hash.
    fn digest(key: &Self::Key, value: &Self::Value) -> u64 {
        codec::digest(&(key, value))
    }

    /// Returns a smaller value that can stand in for one that the state database has. It must have the same digest.
    fn evicted(_key: &Self::Key, _value: &Self::Value) -> Option<Self::Value> {
        None
    }
}

/// The columns of a table in the state database: a key and an optional record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schema {
    pub table: &'static str,
    pub key: &'static str,
    pub key_kind: KeyKind,
    pub has_record: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    Number,
    Text,
}

/// A row's key, in the form that storage uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Number(u64),
    Text(CompactString),
}

/// A type that can be the key of a table.
pub trait TableKey: Clone + Ord + fmt::Debug + Serialize {
    const KIND: KeyKind;
    fn to_key(&self) -> Key;
    fn from_key(key: Key) -> Option<Self>;

    /// Returns the key's heap usage.
    fn owned_bytes(&self) -> u64 {
        0
    }
}

/// The changes of a table since the last [`Persisted::take_changes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableChanges {
    pub schema: Schema,
    /// Rows to insert or replace, with their encoded records. The record is empty if the table has only keys.
    pub put: Vec<(Key, Vec<u8>)>,
    /// Rows to delete. These may include rows that were never written.
    pub delete: Vec<Key>,
    /// Also delete all rows with a numeric key below this one.
    pub delete_below: u64,
}

impl TableChanges {
    pub fn is_empty(&self) -> bool {
        self.put.is_empty() && self.delete.is_empty()
    }
}

/// The interface through which storage reads and writes a table.
pub trait Persisted {
    fn schema(&self) -> Schema;

    /// Takes the changes since the last call.
    fn take_changes(&mut self) -> TableChanges;

    /// Returns whether the table is loaded at startup. If not, the service requests rows on demand through
    /// [`Service::absent`](crate::Service::absent).
    fn is_loaded(&self) -> bool {
        true
    }

    /// Adds a row that was read from the database.
    fn load(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError>;

    /// Like [`Persisted::load`], when we only verify a database. A large table keeps just the row's digest.
    fn check(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        self.load(key, record)
    }
}

/// A table's rows, with a record of which ones have changed.
#[derive(Clone, Debug)]
pub struct Tracked<T: Table> {
    rows: BTreeMap<T::Key, TrackedValue<T::Value>>,
    /// The sum of the digests of all rows that are not in `changed`. Deferring the changed rows means that a row is
    /// hashed once per write to storage, however often it changes.
    digest: u64,
    /// Keys of rows that changed or were removed since the last [`Persisted::take_changes`].
    changed: BTreeSet<T::Key>,
    /// The heap usage of all keys and values, except the value of the `borrowed` row.
    owned_bytes: u64,
    /// The row last returned by [`Tracked::get_mut`]. Its size may have changed, so the next mutation recounts it.
    borrowed: Option<T::Key>,
}

#[derive(Clone, Debug)]
struct TrackedValue<V> {
    value: V,
    /// `None` while the row is in `changed`.
    digest: Option<u64>,
}

impl<T: Table> Default for Tracked<T> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), digest: 0, changed: BTreeSet::new(), owned_bytes: 0, borrowed: None }
    }
}

impl<T: Table> Footprint for Tracked<T> {
    fn heap_bytes(&self) -> u64 {
        let trees =
            tree_bytes::<(T::Key, TrackedValue<T::Value>)>(self.rows.len()) + tree_bytes::<T::Key>(self.changed.len());
        trees + self.owned_bytes + self.borrowed_bytes()
    }
}

impl<T: Table> Tracked<T> {
    fn borrowed_bytes(&self) -> u64 {
        self.borrowed.as_ref().and_then(|key| self.get(key)).map_or(0, T::heap_bytes)
    }

    /// Counts the `borrowed` row's current size in `owned_bytes` again, now that the caller has finished modifying it.
    fn recount_borrowed(&mut self) {
        self.owned_bytes += self.borrowed_bytes();
        self.borrowed = None;
    }

    /// Adds or replaces a row, and updates the heap usage.
    fn put(&mut self, key: T::Key, row: TrackedValue<T::Value>) -> Option<TrackedValue<T::Value>> {
        self.recount_borrowed();
        let key_bytes = key.owned_bytes();
        self.owned_bytes += key_bytes + T::heap_bytes(&row.value);
        let replaced = self.rows.insert(key, row)?;
        self.owned_bytes -= key_bytes + T::heap_bytes(&replaced.value);
        Some(replaced)
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&T::Value>
    where
        T::Key: Borrow<Q>,
    {
        self.rows.get(key).map(|row| &row.value)
    }

    /// Iterates over the rows in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&T::Key, &T::Value)> {
        self.rows.iter().inspect(visit).map(|(key, row)| (key, &row.value))
    }

    /// Iterates over the rows with keys greater than `key`.
    pub fn after<'a, Q: Ord + ?Sized>(
        &'a self,
        key: &Q,
    ) -> impl Iterator<Item = (&'a T::Key, &'a T::Value)> + use<'a, T, Q>
    where
        T::Key: Borrow<Q>,
    {
        let rows = self.rows.range::<Q, _>((Bound::Excluded(key), Bound::Unbounded));
        rows.inspect(visit).map(|(key, row)| (key, &row.value))
    }

    /// Returns the row with the highest key below `key`.
    pub fn last_before<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&T::Key, &T::Value)>
    where
        T::Key: Borrow<Q>,
    {
        self.rows
            .range::<Q, _>((Bound::Unbounded, Bound::Excluded(key)))
            .next_back()
            .map(|(key, row)| (key, &row.value))
    }

    /// Returns a row for modification, and marks it as changed.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut T::Value>
    where
        T::Key: Borrow<Q>,
    {
        // On the row's first change since the last write, take its digest out of the sum.
        if let Some(digest) = self.rows.get_mut(key)?.digest.take() {
            self.digest = self.digest.wrapping_sub(digest);
            self.changed.extend(self.rows.get_key_value(key).map(|(key, _)| key.clone()));
        }
        // The caller may resize a value that owns heap memory, so leave its size out of the total until
        // `recount_borrowed`.
        if std::mem::needs_drop::<T::Value>() {
            self.recount_borrowed();
            let (key, row) = self.rows.get_key_value(key)?;
            self.owned_bytes -= T::heap_bytes(&row.value);
            self.borrowed = Some(key.clone());
        }
        self.rows.get_mut(key).map(|row| &mut row.value)
    }

    pub fn insert(&mut self, key: T::Key, value: T::Value) {
        // Store the cloned key in the row, because a clone has no spare capacity.
        let replaced = self.put(key.clone(), TrackedValue { value, digest: None });
        if let Some(digest) = replaced.and_then(|row| row.digest) {
            self.digest = self.digest.wrapping_sub(digest);
        }
        self.changed.insert(key);
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<T::Value>
    where
        T::Key: Borrow<Q>,
    {
        self.recount_borrowed();
        let (key, TrackedValue { value, digest }) = self.rows.remove_entry(key)?;
        self.owned_bytes -= key.owned_bytes() + T::heap_bytes(&value);
        // A row without a digest is already in `changed`, and already excluded from the sum.
        if let Some(digest) = digest {
            self.digest = self.digest.wrapping_sub(digest);
            self.changed.insert(key);
        }
        Some(value)
    }

    /// Replaces a written row by its [`Table::evicted`] form, unless the row has changed since.
    pub fn evict(&mut self, key: &T::Key) {
        if let Some(TrackedValue { value, digest: Some(digest) }) = self.rows.get(key)
            && let Some(value) = T::evicted(key, value)
        {
            self.put(key.clone(), TrackedValue { value, digest: Some(*digest) });
        }
    }

    /// Returns the sum of the digests of all rows.
    pub fn digest(&self) -> u64 {
        let changed = self.changed.iter().filter_map(|key| Some(T::digest(key, &self.rows.get(key)?.value)));
        changed.fold(self.digest, u64::wrapping_add)
    }
}

impl<T: Table> Persisted for Tracked<T> {
    fn schema(&self) -> Schema {
        let (key, key_kind) = match T::Key::KIND {
            KeyKind::Number => ("id", KeyKind::Number),
            KeyKind::Text => ("name", KeyKind::Text),
        };
        Schema { table: T::NAME, key, key_kind, has_record: size_of::<T::Value>() > 0 }
    }

    fn take_changes(&mut self) -> TableChanges {
        let mut put = Vec::with_capacity(self.changed.len());
        let mut delete = Vec::new();
        for key in std::mem::take(&mut self.changed) {
            match self.rows.get_mut(&key) {
                Some(row) => {
                    let digest = T::digest(&key, &row.value);
                    row.digest = Some(digest);
                    self.digest = self.digest.wrapping_add(digest);
                    put.push((key.to_key(), codec::encode_record(&row.value)));
                }
                None => delete.push(key.to_key()),
            }
        }
        TableChanges { schema: self.schema(), put, delete, delete_below: 0 }
    }

    fn load(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        let wrong_key = || DecodeError::Malformed(format!("a key of table {}", T::NAME));
        let key = T::Key::from_key(key).ok_or_else(wrong_key)?;
        let value = codec::decode_record(record)?;
        let value = T::evicted(&key, &value).unwrap_or(value);
        let digest = T::digest(&key, &value);
        self.digest = self.digest.wrapping_add(digest);
        self.put(key, TrackedValue { value, digest: Some(digest) });
        Ok(())
    }

    fn check(&mut self, key: Key, record: &[u8]) -> Result<(), DecodeError> {
        self.load(key, record)?;
        // `load` has added the row's digest to the sum, which is all that we need from it.
        if T::IS_LARGE {
            self.rows.pop_first();
        }
        Ok(())
    }
}

impl TableKey for u64 {
    const KIND: KeyKind = KeyKind::Number;

    fn to_key(&self) -> Key {
        Key::Number(*self)
    }

    fn from_key(key: Key) -> Option<Self> {
        if let Key::Number(number) = key { Some(number) } else { None }
    }
}

impl TableKey for CompactString {
    const KIND: KeyKind = KeyKind::Text;

    fn owned_bytes(&self) -> u64 {
        self.heap_bytes()
    }

    fn to_key(&self) -> Key {
        Key::Text(self.clone())
    }

    fn from_key(key: Key) -> Option<Self> {
        if let Key::Text(text) = key { Some(text) } else { None }
    }
}
