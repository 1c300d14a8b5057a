//! Finds the watches that a changed key may concern, without visiting the others.
//!
//! A range is filed under the prefix that all its keys share. For a watch of a prefix, that is the prefix itself.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{Span, watches::WatchId};

#[derive(Debug, Default)]
pub(crate) struct WatchIndex {
    by_key: BTreeSet<(Bytes, WatchId)>,
    by_prefix: BTreeSet<(Bytes, WatchId)>,
    /// For each length, the number of entries in `by_prefix` that have it.
    prefix_lengths: BTreeMap<usize, usize>,
}

impl WatchIndex {
    pub(crate) fn insert(&mut self, span: &Span, id: WatchId) {
        if let Some(key) = span.single() {
            self.by_key.insert((key.clone(), id));
            return;
        }
        let prefix = span.shared_prefix();
        *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
        self.by_prefix.insert((prefix, id));
    }

    pub(crate) fn remove(&mut self, span: &Span, id: WatchId) {
        if let Some(key) = span.single() {
            self.by_key.remove(&(key.clone(), id));
            return;
        }
        let prefix = span.shared_prefix();
        let count = self.prefix_lengths.get_mut(&prefix.len()).expect("the watch was inserted");
        *count -= 1;
        if *count == 0 {
            self.prefix_lengths.remove(&prefix.len());
        }
        self.by_prefix.remove(&(prefix, id));
    }

    /// Returns each watch whose span may contain one of these keys, once.
    pub(crate) fn candidates(&self, keys: &BTreeSet<Bytes>) -> Vec<WatchId> {
        let mut prefixes = BTreeSet::new();
        for key in keys {
            prefixes.extend(self.prefix_lengths.range(..=key.len()).map(|(length, _)| key.slice(..*length)));
        }
        let of_keys = keys.iter().flat_map(|key| filed_under(&self.by_key, key));
        let of_ranges = prefixes.iter().flat_map(|prefix| filed_under(&self.by_prefix, prefix));
        of_keys.chain(of_ranges).collect()
    }
}

fn filed_under(index: &BTreeSet<(Bytes, WatchId)>, name: &Bytes) -> impl Iterator<Item = WatchId> {
    index.range((name.clone(), WatchId(0))..).take_while(move |(other, _)| other == name).map(|(_, id)| *id)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        vec(prop::sample::select(vec![0, b'a', b'b', 0xff]), 0..4).prop_map(Bytes::from)
    }

    fn span() -> impl Strategy<Value = Span> {
        prop_oneof![key().prop_map(Span::prefix), (key(), key()).prop_map(|(key, end)| Span { key, end })]
    }

    #[test]
    fn a_key_meets_no_watch_of_another_prefix() {
        let mut index = WatchIndex::default();
        for number in 0..1000 {
            index.insert(&Span::prefix(format!("w{number:03}")), WatchId(number));
        }
        assert_eq!(index.candidates(&["w".into(), "w017/x".into(), "x".into()].into()), [WatchId(17)]);
    }

    proptest! {
        #[test]
        fn no_watch_of_a_key_is_missed(spans in vec(span(), 0..20), key in key()) {
            let mut index = WatchIndex::default();
            let watches = Vec::from_iter((0..).map(WatchId).zip(spans));
            watches.iter().for_each(|(id, span)| index.insert(span, *id));
            let candidates = index.candidates(&[key.clone()].into());
            for (id, span) in &watches {
                prop_assert!(candidates.contains(id) || !span.contains(&key), "{span:?}");
                index.remove(span, *id);
            }
            prop_assert!(index.by_key.is_empty() && index.by_prefix.is_empty() && index.prefix_lengths.is_empty());
        }
    }
}
