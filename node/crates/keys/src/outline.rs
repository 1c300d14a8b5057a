//! Builds the reply to a write that returns more keys than a log entry or a session should hold.
//!
//! [`Op::Large`](crate::Op::Large) makes the changes, but only reports which branches ran and how many keys were
//! deleted. Since all its changes share one revision, we can rebuild the full reply from the history, by reading at
//! that revision and the one before.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{Action, Delete, Done, Found, KeyValue, Put, Range, Span, Txn};

/// A large action that has been applied, and its reply without the keys.
#[derive(Debug)]
pub struct Outline {
    pub action: Action,
    pub done: Done,
    /// The store's revision after the action.
    pub revision: i64,
}

impl Action {
    /// Returns an action that makes the same changes and has the same errors, but returns no keys.
    pub(crate) fn without_returns(&self) -> Action {
        let all = |actions: &[Action]| actions.iter().map(Self::without_returns).collect();
        match self {
            Self::Range(Range { span, revision, .. }) => {
                Self::Range(Range { revision: *revision, count_only: true, ..Range::of(Span::one(span.key.clone())) })
            }
            Self::Put(put) => Self::Put(Put { returns_previous: false, ..put.clone() }),
            Self::Delete(delete) => Self::Delete(Delete { returns_previous: false, ..delete.clone() }),
            Self::Txn(txn) => Self::Txn(Txn {
                compares: txn.compares.clone(),
                success: all(&txn.success),
                failure: all(&txn.failure),
            }),
        }
    }
}

impl Outline {
    /// Returns the reads that the caller must run for [`Outline::complete`].
    pub fn reads(&self) -> Vec<Range> {
        let mut reads = Vec::new();
        self.replay(&mut |range| {
            reads.push(range);
            Found::default()
        });
        reads
    }

    /// Builds the full reply. `found` must have the result of each of [`Outline::reads`], in order.
    pub fn complete(&self, found: Vec<Found>) -> Done {
        let mut found = found.into_iter();
        self.replay(&mut |_| found.next().expect("a result for each read"))
    }

    /// Builds the full reply, calling `read` for each range that it needs from the history.
    fn replay(&self, read: &mut dyn FnMut(Range) -> Found) -> Done {
        let after = self.revision;
        let before = if self.done.has_changed() { after - 1 } else { after };
        Replay { read, before, after, put: BTreeSet::new(), deleted: Vec::new() }.complete(&self.action, &self.done)
    }
}

/// Replays the actions that ran, in order, to work out what each one saw.
struct Replay<'a> {
    read: &'a mut dyn FnMut(Range) -> Found,
    /// The store's revisions before and after the whole action.
    before: i64,
    after: i64,
    /// The keys put and the ranges deleted so far. Validation ensures that a key does not change again after a put.
    put: BTreeSet<Bytes>,
    deleted: Vec<Span>,
}

impl Replay<'_> {
    /// Returns the full result of one action, given its result without keys (`done`).
    fn complete(&mut self, action: &Action, done: &Done) -> Done {
        match (action, done) {
            (Action::Txn(txn), Done::Txn { succeeded, done }) => {
                let done = txn.branch(*succeeded).iter().zip(done).map(|(action, done)| self.complete(action, done));
                Done::Txn { succeeded: *succeeded, done: done.collect() }
            }
            // A read of a past revision, or one that precedes all changes, can come straight from the history. Any
            // other read must see the transaction's changes so far.
            (Action::Range(range), _) if range.revision > 0 || (self.put.is_empty() && self.deleted.is_empty()) => {
                Done::Range((self.read)(Range { revision: range.revision_or(self.before), ..range.clone() }))
            }
            (Action::Range(range), _) => Done::Range(range.select(self.keys(&range.span).iter(), true)),
            (Action::Put(put), _) => {
                let previous = if put.returns_previous { self.keys(&Span::one(put.key.clone())).pop() } else { None };
                self.put.insert(put.key.clone());
                Done::Put { previous }
            }
            (Action::Delete(delete), Done::Deleted { count: count @ 1.., .. }) => {
                let previous = if delete.returns_previous { self.keys(&delete.span) } else { Vec::new() };
                self.deleted.push(delete.span.clone());
                Done::Deleted { count: *count, previous }
            }
            (Action::Delete(_) | Action::Txn(_), done) => done.clone(),
        }
    }

    /// Returns the keys in `span` as they were after the actions so far.
    fn keys(&mut self, span: &Span) -> Vec<KeyValue> {
        // Start with the keys before the transaction, minus those that it has deleted so far.
        let mut keys = (self.read)(Range { revision: self.before, ..Range::of(span.clone()) }).keys;
        keys.retain(|kv| !self.deleted.iter().any(|deleted| deleted.contains(&kv.key)));
        if span.bounds().is_none_or(|bounds| self.put.range::<[u8], _>(bounds).next().is_none()) {
            return keys;
        }
        // Add the keys that it has put so far. They do not change again, so we can read them at the final revision.
        let new = (self.read)(Range { revision: self.after, ..Range::of(span.clone()) }).keys;
        let all = keys.into_iter().chain(new.into_iter().filter(|kv| self.put.contains(&kv.key)));
        all.map(|kv| (kv.key.clone(), kv)).collect::<BTreeMap<_, _>>().into_values().collect()
    }
}
