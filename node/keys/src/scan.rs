//! Reads a large range in pieces, so that the replica can send heartbeats in between.
//!
//! All pieces are read as of the same revision, so the reply is that of a single read. If that revision is compacted
//! meanwhile, the read is refused.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;

use crate::{
    Action, Done, Found, KeyValue, Keys, Op, Outcome, Range, Refusal, Reply, SortBy, Span,
    limits::{READ_BYTES_MAX, READ_KEYS_MAX},
};

/// The position of a key in a sorted reply: a revision or version, a value, and the key itself.
type Rank = (i64, Bytes, Bytes);

/// An operation that only reads, and the keys that it has found so far.
#[derive(Debug)]
pub struct Scan {
    op: Op,
    /// The revision of the store at the first piece, and the keys that are left. `None` before the first piece.
    progress: Option<(i64, Span)>,
    keys: BTreeMap<Rank, KeyValue>,
    more: bool,
    count: i64,
}

impl Scan {
    /// Starts a scan. [`Op::only_reads`] must hold.
    pub fn new(op: Op) -> Scan {
        Scan { op, progress: None, keys: BTreeMap::new(), more: false, count: 0 }
    }

    /// Reads at most `piece_keys` keys. Returns the reply, or the scan if keys are left.
    pub fn step(mut self, keys: &Keys, piece_keys: usize) -> ControlFlow<Reply, Scan> {
        let read = |op: &Op| keys.read(op).expect("the operation only reads");
        let (sender, op) = self.op.split();
        let range = if let Op::Do(action) = op { action.sole_range() } else { None };
        // Other reads are small: `cost` limits transactions.
        let Some(range) = range.filter(|range| range.span.single().is_none()).cloned() else {
            return ControlFlow::Break(read(&self.op));
        };
        let (revision, span) = self.progress.take().unwrap_or_else(|| (keys.revision(), range.span.clone()));
        let (span, rest) = keys.split(span, piece_keys);
        let as_of = if range.revision == 0 { revision } else { range.revision };
        // The order may need the values.
        let piece = Range { span, revision: as_of, keys_only: false, ..range.clone() };
        match read(&Op::Do(Action::Range(piece)).sent_by(sender)).outcome {
            Ok(Outcome::Done(Done::Range(found))) => self.add(&range, found),
            outcome => return ControlFlow::Break(Reply { revision, outcome }),
        }
        match rest {
            Some(rest) if self.keys.len() <= READ_KEYS_MAX => {
                ControlFlow::Continue(Scan { progress: Some((revision, rest)), ..self })
            }
            _ => ControlFlow::Break(Reply { revision, outcome: self.finish(&range).map(Outcome::Done) }),
        }
    }

    /// Adds a piece, and drops the keys beyond the limit of the range.
    fn add(&mut self, range: &Range, piece: Found) {
        self.count += piece.count;
        self.keys.extend(piece.keys.into_iter().map(|key| (rank(range.sort_by, &key), key)));
        self.more |= piece.more || self.keys.len() > range.keys_max();
        while self.keys.len() > range.keys_max() {
            drop(if range.descending { self.keys.pop_first() } else { self.keys.pop_last() });
        }
    }

    fn finish(self, range: &Range) -> Result<Done, Refusal> {
        let mut keys: Vec<KeyValue> = self.keys.into_values().map(|key| range.shown(key)).collect();
        let bytes: usize = keys.iter().map(|key| key.key.len() + key.value.len()).sum();
        if keys.len() > READ_KEYS_MAX || bytes > READ_BYTES_MAX {
            return Err(Refusal::ReplyTooLarge);
        }
        if range.descending {
            keys.reverse();
        }
        let done = Done::Range(Found { keys, more: self.more, count: self.count });
        let is_txn = matches!(self.op.split().1, Op::Do(Action::Txn(_)));
        Ok(if is_txn { Done::Txn { succeeded: true, done: vec![done] } } else { done })
    }
}

fn rank(sort_by: SortBy, key: &KeyValue) -> Rank {
    let (number, value) = match sort_by {
        SortBy::Key => (0, Bytes::new()),
        SortBy::Version => (key.version, Bytes::new()),
        SortBy::Created => (key.created, Bytes::new()),
        SortBy::Modified => (key.modified, Bytes::new()),
        SortBy::Value => (0, key.value.clone()),
    };
    (number, value, key.key.clone())
}
