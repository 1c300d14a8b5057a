//! Sorts slices, and collects ordered maps and sets, with little generated code.
//!
//! The standard library compiles its whole sorting algorithm for each closure, and again for each `collect` into a B-tree. That
//! buys speed for long inputs, so use it for those. These give the same results for all the short ones.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

/// Stable sorting that shares one copy of the algorithm.
pub trait Order<T> {
    /// As [`slice::sort_by`].
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As [`slice::sort_by_key`].
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let sources = sorted_indexes(self.len(), &mut |a, b| compare(&self[a], &self[b]));
            permute(sources, &mut |a, b| self.swap(a, b));
        }
    }
}

fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes = Vec::from_iter(0..len);
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

/// Moves the item at `sources[i]` to `i`, one cycle of the permutation at a time. An index that is done becomes its own source.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut index = start;
        loop {
            let source = std::mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

/// Collects by inserting, which needs no sort.
pub trait Collect: Iterator + Sized {
    /// As with `collect`, the last value of a key wins.
    fn collect_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }

    fn collect_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        for item in self {
            set.insert(item);
        }
        set
    }
}

impl<I: Iterator> Collect for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_input_gives_the_result_of_the_standard_library() {
        const KEYS: u32 = 4;
        for len in 0..=6 {
            for number in 0..KEYS.pow(len) {
                let mut items = Vec::from_iter((0..len).map(|digit| (number / KEYS.pow(digit) % KEYS, digit)));
                assert_eq!(items.iter().copied().collect_map(), BTreeMap::from_iter(items.clone()));
                let keys = items.iter().map(|(key, _)| *key);
                assert_eq!(keys.clone().collect_set(), BTreeSet::from_iter(keys));
                let mut expected = items.clone();
                expected.sort_by_key(|(key, _)| *key);
                items.order_by_key(|(key, _)| *key);
                assert_eq!(items, expected);
            }
        }
    }
}
