//! Makes the results of operations independent of which values are in memory. An evicted value is called *absent*. We
//! identify a value by the sequence number of the change that wrote it (see `history`).
//!
//! - An operation that *depends* on values (it compares, sorts or keeps them) runs only once they are in memory. The
//!   replica, or the caller of a [`Scan`](crate::Scan), asks which values are absent, reads them from disk, and
//!   [loads](Keys::load_values) them. No value is evicted while such an operation is in flight.
//! - Replies and events may lack values. The node that answers the client [looks them up](Keys::stored_as).
//! - Sessions and operations in flight store replies, which must be identical on all replicas. From format 4 on, the
//!   reply to a log entry therefore omits every value that could be evicted. In older formats the reply has all values,
//!   so these must be loaded before the entry is applied.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftdeck_state_machine::Feature;

use crate::{
    Action, Compare, Delete, KeyValue, Keys, Op, Put, Range, SortBy, Span, Target, history::History,
    limits::VISITED_KEYS_MAX,
};

/// The ranges whose values an action may need, across all of its branches.
#[derive(Default)]
pub(crate) struct NeededRanges {
    /// Whether values that are merely returned are needed too.
    includes_returned: bool,
    /// The ranges, each with the revision to read it at (0 for the current one).
    spans: Vec<(Span, i64)>,
}

impl NeededRanges {
    /// Adds the ranges that an action may need.
    pub(crate) fn add_action(&mut self, action: &Action) {
        match action {
            Action::Range(range) => self.add_range(range),
            Action::Put(put) => self.add_put(put),
            Action::Delete(delete) => self.add_delete(delete),
            Action::Txn(txn) => self.add_branches(&txn.compares, txn.actions()),
        }
    }

    /// Adds the ranges of a transaction's value comparisons, and those that the actions in its branches may need.
    pub(crate) fn add_branches<'a>(&mut self, compares: &[Compare], actions: impl Iterator<Item = &'a Action>) {
        let value_compares = compares.iter().filter(|compare| matches!(compare.target, Target::Value(_)));
        self.spans.extend(value_compares.map(|compare| (compare.span.clone(), 0)));
        actions.for_each(|action| self.add_action(action));
    }

    /// Adds a read's range if the read sorts by value, or if it returns values and returned values are needed.
    pub(crate) fn add_range(&mut self, range: &Range) {
        let needs_returned = self.includes_returned && !range.keys_only;
        if !range.count_only && (range.sort_by == SortBy::Value || needs_returned) {
            self.spans.push((range.span.clone(), range.revision));
        }
    }

    pub(crate) fn add_put(&mut self, put: &Put) {
        if put.keeps_value || (self.includes_returned && put.returns_previous) {
            self.spans.push((Span::one(put.key.clone()), 0));
        }
    }

    pub(crate) fn add_delete(&mut self, delete: &Delete) {
        if self.includes_returned && delete.returns_previous {
            self.spans.push((delete.span.clone(), 0));
        }
    }

    /// Iterates over the ranges and their revisions, skipping duplicates.
    fn distinct(&self) -> impl Iterator<Item = &(Span, i64)> {
        let mut seen = BTreeSet::new();
        self.spans.iter().filter(move |(span, own_revision)| seen.insert((&span.key, &span.end, *own_revision)))
    }

    /// Returns the sequence numbers of the absent values in these ranges. A range without a revision of its own is
    /// checked at each of `revisions`. With a work `budget`, we only check as much of each range as the budget covers.
    pub(crate) fn absent(&self, history: &History, revisions: &[i64], budget: Option<usize>) -> Vec<u64> {
        let mut seqs = Vec::new();
        if history.changes.absent_bytes() == 0 {
            return seqs;
        }
        for (span, own_revision) in self.distinct() {
            let revisions = if *own_revision > 0 { std::slice::from_ref(own_revision) } else { revisions };
            for revision in revisions {
                let piece = budget.map(|mut budget| history.split(span, *revision, &mut budget).0);
                seqs.extend(history.absent_in(piece.as_ref().unwrap_or(span), *revision));
            }
        }
        seqs.sort_unstable();
        seqs.dedup();
        seqs
    }
}

impl Action {
    /// Returns whether the action may depend on more than one value.
    pub fn needs_many_values(&self) -> bool {
        let mut needs = NeededRanges::default();
        needs.add_action(self);
        needs.spans.len() > 1 || needs.spans.iter().any(|(span, _)| span.single().is_none())
    }
}

impl Keys {
    /// Returns the sequence numbers of the values to load before applying this operation, whatever else its entry does.
    pub fn absent_for(&self, op: &Op) -> Vec<u64> {
        let mut needs = self.empty_entry_needs();
        match op.split().1 {
            Op::Do(action) => needs.add_action(action),
            Op::Large(action) => needs.add_action(&action.without_returns()),
            _ => {}
        }
        self.absent_for_entry(&needs)
    }

    /// Like [`Keys::absent_for`], but for the large operation that is in flight (see `pieces`). Its values are never
    /// evicted, so the result is empty except right after a restore.
    pub fn absent_in_flight(&self) -> Vec<u64> {
        self.absent_for_entry(&self.needs_in_flight())
    }

    /// Returns an empty `NeededRanges` for a log entry. Before format 4, the entry also needs the values that it
    /// returns.
    fn empty_entry_needs(&self) -> NeededRanges {
        NeededRanges { includes_returned: !self.history.format.has(Feature::ValueRows), spans: Vec::new() }
    }

    fn needs_in_flight(&self) -> NeededRanges {
        let mut needs = self.empty_entry_needs();
        if let Some(execution) = self.pieces.execution() {
            execution.add_needs(&mut needs);
        }
        needs
    }

    /// Returns the sequence numbers of the absent values that a log entry needs. We check the current revision. If an
    /// operation is in flight, we also check its unfinished changes (as revision `i64::MAX`), because the entry may see
    /// them.
    fn absent_for_entry(&self, needs: &NeededRanges) -> Vec<u64> {
        let revisions: &[i64] =
            if self.in_flight().is_some() { &[self.revision(), i64::MAX] } else { &[self.revision()] };
        needs.absent(&self.history, revisions, None)
    }

    /// Limits the values that a write depends on, since every replica loads them all at once. Call before proposing.
    ///
    /// # Errors
    /// If some values are evicted, and the write's ranges have too many keys or more than `bytes_max` of values.
    pub fn check_values(&self, action: &Action, bytes_max: u64) -> Result<(), String> {
        if self.absent_bytes() == 0 {
            return Ok(());
        }
        let exceeds =
            |limit| Err(format!("the write compares, sorts or keeps the values of more than the limit of {limit}"));
        let mut needs = NeededRanges::default();
        needs.add_action(action);

        let mut keys = 0;
        let mut bytes = 0;
        for (span, own_revision) in needs.distinct() {
            let revision = if *own_revision > 0 { *own_revision } else { i64::MAX };
            for key in self.history.scan(span, revision) {
                keys += 1;
                bytes += key.map_or(0, KeyValue::value_bytes) as u64;
                if keys > VISITED_KEYS_MAX {
                    return exceeds(format!("{VISITED_KEYS_MAX} keys"));
                }
                if bytes > bytes_max {
                    return exceeds(format!("{:.1} MB, by the memory budget", bytes_max as f64 / 1e6));
                }
            }
        }
        Ok(())
    }

    /// Looks up the stored change for a key in a reply or event, with its sequence number. `None` if it has been
    /// compacted.
    pub fn stored_as(&self, key: &KeyValue) -> Option<(u64, &KeyValue)> {
        self.history.put_at(&key.key, key.modified)
    }

    /// Loads values that were read from the state database, each given with its sequence number. First evicts other
    /// values until at most `warm_bytes` of them remain, unless the operation in flight needs values.
    pub fn load_values(&mut self, values: &[(u64, Bytes)], warm_bytes: u64) {
        if self.needs_in_flight().spans.is_empty() {
            self.history.changes.evict_down_to(warm_bytes);
        }
        values.iter().for_each(|(seq, value)| self.history.changes.load_value(*seq, value));
    }

    /// Records that all changes handed to storage so far are on disk, so that their values may be evicted.
    pub fn persisted(&mut self) {
        self.history.changes.persisted();
    }
}
