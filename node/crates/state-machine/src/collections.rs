//! An ordered map and an ordered set for indexes, which keep a running total of their heap usage.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, btree_map::Entry},
    ops::{Deref, DerefMut, RangeBounds},
};

use crate::{Footprint, tree_bytes, visits::visit};

/// A `BTreeMap` that tracks its heap usage.
#[derive(Clone, Debug)]
pub struct Map<K, V> {
    entries: BTreeMap<K, V>,
    /// The heap usage of the keys and values, excluding the tree's own nodes.
    owned_bytes: u64,
}

/// A mutable reference to a value in a [`Map`]. Creating it subtracts the value's size from the map's total, and
/// dropping it adds the value's new size.
pub struct ValueMut<'a, V: Footprint> {
    value: &'a mut V,
    owned_bytes: &'a mut u64,
}

impl<'a, V: Footprint> ValueMut<'a, V> {
    fn new(value: &'a mut V, owned_bytes: &'a mut u64) -> Self {
        *owned_bytes -= value.heap_bytes();
        Self { value, owned_bytes }
    }
}

impl<V: Footprint> Drop for ValueMut<'_, V> {
    fn drop(&mut self) {
        *self.owned_bytes += self.value.heap_bytes();
    }
}

impl<V: Footprint> Deref for ValueMut<'_, V> {
    type Target = V;

    fn deref(&self) -> &V {
        self.value
    }
}

impl<V: Footprint> DerefMut for ValueMut<'_, V> {
    fn deref_mut(&mut self) -> &mut V {
        self.value
    }
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), owned_bytes: 0 }
    }
}

impl<K, V> Footprint for Map<K, V> {
    fn heap_bytes(&self) -> u64 {
        tree_bytes::<(K, V)>(self.entries.len()) + self.owned_bytes
    }
}

impl<K: Ord + Footprint, V: Footprint> Map<K, V> {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.entries.contains_key(key)
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.entries.get_key_value(key)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.entries.iter().inspect(visit)
    }

    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        self.entries.range(range).inspect(visit)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<ValueMut<'_, V>>
    where
        K: Borrow<Q>,
    {
        Some(ValueMut::new(self.entries.get_mut(key)?, &mut self.owned_bytes))
    }

    pub fn or_insert_with(&mut self, key: K, new: impl FnOnce() -> V) -> ValueMut<'_, V> {
        let owned_bytes = &mut self.owned_bytes;
        match self.entries.entry(key) {
            Entry::Occupied(entry) => ValueMut::new(entry.into_mut(), owned_bytes),
            Entry::Vacant(entry) => {
                // Count only the key here. The value is counted when the `ValueMut` is dropped.
                *owned_bytes += entry.key().heap_bytes();
                ValueMut { value: entry.insert(new()), owned_bytes }
            }
        }
    }

    pub fn or_default(&mut self, key: K) -> ValueMut<'_, V>
    where
        V: Default,
    {
        self.or_insert_with(key, V::default)
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let key_bytes = key.heap_bytes();
        self.owned_bytes += key_bytes + value.heap_bytes();
        let replaced = self.entries.insert(key, value)?;
        // The key was already present, so it has now been counted twice.
        self.owned_bytes -= key_bytes + replaced.heap_bytes();
        Some(replaced)
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let entry = self.entries.remove_entry(key)?;
        self.owned_bytes -= entry.heap_bytes();
        Some(entry.1)
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let entry = self.entries.pop_first()?;
        self.owned_bytes -= entry.heap_bytes();
        Some(entry)
    }
}

/// We name this type because `impl Iterator` would borrow the range's bounds.
type Range<'a, K, V> = std::iter::Inspect<std::collections::btree_map::Range<'a, K, V>, fn(&(&'a K, &'a V))>;

/// A `BTreeSet` that tracks its heap usage.
#[derive(Clone, Debug)]
pub struct Set<T>(Map<T, ()>);

impl<T> Default for Set<T> {
    fn default() -> Self {
        Self(Map::default())
    }
}

impl<T> Footprint for Set<T> {
    fn heap_bytes(&self) -> u64 {
        self.0.heap_bytes()
    }
}

impl<T: Ord + Footprint> Set<T> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, item: &T) -> bool {
        self.0.contains_key(item)
    }

    pub fn first(&self) -> Option<&T> {
        self.0.entries.first_key_value().map(|(item, ())| item)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.0.iter().map(|(item, ())| item)
    }

    pub fn range(&self, range: impl RangeBounds<T>) -> impl DoubleEndedIterator<Item = &T> {
        self.0.range(range).map(|(item, ())| item)
    }

    pub fn insert(&mut self, item: T) -> bool {
        self.0.insert(item, ()).is_none()
    }

    pub fn remove(&mut self, item: &T) -> bool {
        self.0.remove(item).is_some()
    }

    pub fn pop_first(&mut self) -> Option<T> {
        self.0.pop_first().map(|(item, ())| item)
    }
}

impl<T: Ord + Footprint> Extend<T> for Set<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.insert(item);
        }
    }
}

impl<T: Ord + Footprint> FromIterator<T> for Set<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let entries: BTreeMap<T, ()> = items.into_iter().map(|item| (item, ())).collect();
        let owned_bytes = entries.keys().map(T::heap_bytes).sum();
        Self(Map { entries, owned_bytes })
    }
}
