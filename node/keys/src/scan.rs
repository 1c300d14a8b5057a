//! Reads a large range in pieces, so that the replica can send heartbeats in between.
//!
//! All pieces are read as of the same revision, so the reply is that of a single read. If that revision is compacted
//! meanwhile, a read of the current keys starts again, and a read of an older revision is refused.

use std::{cmp::Reverse, collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;

use crate::{
    Action, Done, Found, KeyValue, Keys, Op, Outcome, Range, Refusal, Reply, SortBy, Span,
    limits::{RANGE_REPLY_BYTES_MAX, RANGE_REPLY_KEYS_MAX},
};

/// The sort field, which is a number or the value, and then the key to break ties.
type SortKey = (i64, Bytes, Bytes);

/// An operation that only reads, and the keys that it has found so far.
#[derive(Debug)]
pub struct Scan {
    op: Op,
    /// The revision of the store at the first piece, and the keys that are left. `None` before the first piece.
    progress: Option<(i64, Span)>,
    /// Reversed, because keys mostly arrive in ascending order, and a `BTreeMap` inserts fastest at its front.
    found: BTreeMap<Reverse<SortKey>, KeyValue>,
    more: bool,
    count: i64,
}

impl Scan {
    /// Starts a scan. [`Op::only_reads`] must hold.
    pub fn new(op: Op) -> Scan {
        Scan { op, progress: None, found: BTreeMap::new(), more: false, count: 0 }
    }

    /// Reads the next piece; see [`Keys::split_span`] for its size. Returns the reply, or the scan if keys are left.
    pub fn step(mut self, store: &Keys, piece_keys: usize) -> ControlFlow<Reply, Scan> {
        let read = |op: &Op| store.read(op).expect("the operation only reads");
        let (sender, op) = self.op.split();
        let range = if let Op::Do(action) = op { action.sole_range() } else { None };
        // Only a read of a range with several keys needs pieces. `cost::check` limits transactions.
        let Some(range) = range.filter(|range| range.span.single().is_none()).cloned() else {
            return ControlFlow::Break(read(&self.op));
        };
        let (revision, span) = self.progress.take().unwrap_or_else(|| (store.revision(), range.span.clone()));
        let as_of = if range.revision == 0 { revision } else { range.revision };
        let (span, rest) = store.split_span(span, as_of, piece_keys);
        // In the order of the keys, later pieces cannot change a reply that has reached its limit.
        let count_only = range.count_only || (self.more && range.is_in_key_order());
        // A range that is sorted by value needs the values, so `finish` applies `keys_only`.
        let piece = Range { span, revision: as_of, count_only, keys_only: false, ..range.clone() };
        match read(&Op::Do(Action::Range(piece)).sent_by(sender)).outcome {
            Ok(Outcome::Done(Done::Range(found))) => self.add(&range, found),
            Err(Refusal::Compacted) if range.revision == 0 => return ControlFlow::Continue(Scan::new(self.op)),
            outcome => return ControlFlow::Break(Reply { revision, outcome }),
        }
        // With too many keys the scan ends early, and `finish` refuses it.
        match rest.filter(|_| self.found.len() <= RANGE_REPLY_KEYS_MAX) {
            Some(rest) => ControlFlow::Continue(Scan { progress: Some((revision, rest)), ..self }),
            None => ControlFlow::Break(Reply { revision, outcome: self.finish(&range).map(Outcome::Done) }),
        }
    }

    /// Adds a piece, and drops the keys beyond the limit of the range.
    fn add(&mut self, range: &Range, piece: Found) {
        self.count += piece.count;
        self.found.extend(piece.keys.into_iter().map(|kv| (Reverse(sort_key(range.sort_by, &kv)), kv)));
        self.more |= piece.more || self.found.len() > range.keys_max();
        while self.found.len() > range.keys_max() {
            drop(if range.descending { self.found.pop_last() } else { self.found.pop_first() });
        }
    }

    fn finish(self, range: &Range) -> Result<Done, Refusal> {
        let mut keys: Vec<KeyValue> = self.found.into_values().map(|kv| range.apply_keys_only(kv)).collect();
        let bytes: usize = keys.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        if keys.len() > RANGE_REPLY_KEYS_MAX || bytes > RANGE_REPLY_BYTES_MAX {
            return Err(Refusal::ReplyTooLarge);
        }
        if !range.descending {
            keys.reverse();
        }
        let done = Done::Range(Found { keys, more: self.more, count: self.count });
        let is_txn = matches!(self.op.split().1, Op::Do(Action::Txn(_)));
        Ok(if is_txn { Done::Txn { succeeded: true, done: vec![done] } } else { done })
    }
}

fn sort_key(sort_by: SortBy, kv: &KeyValue) -> SortKey {
    let (number, value) = match sort_by {
        SortBy::Key => (0, Bytes::new()),
        SortBy::Version => (kv.version, Bytes::new()),
        SortBy::Created => (kv.created, Bytes::new()),
        SortBy::Modified => (kv.modified, Bytes::new()),
        SortBy::Value => (0, kv.value.clone()),
    };
    (number, value, kv.key.clone())
}
