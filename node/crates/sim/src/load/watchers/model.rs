//! A reference model of the key-value store, which applies the committed log without using the store's code.
//!
//! The real store applies a large operation *in pieces*, spread over several log entries. The model applies each
//! operation in a single step, and knows nothing about users, alarms or clocks. For those, a real state machine runs
//! beside it. That machine only tells the model which operations were refused, and in which entry an operation or a
//! lease ends.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_keys::{
    Action, Compare, Done, Event, Found, KeyValue, Keys, LeaseId, Op, Outcome, Outline, Range, Refusal, Relation,
    Reply, Span, Target,
};
use raftdeck_raft::{Entry, EntryKind};
use raftdeck_replica::group::{self, Command, Machine};

use super::writes::names;
use crate::violation::Violation;

type Content = BTreeMap<Bytes, KeyValue>;

pub(super) struct Model {
    /// Every event so far, ordered by revision.
    pub(super) events: Vec<Event>,
    pub(super) revision: i64,
    /// The revisions at which a compaction was requested.
    pub(super) compactions: BTreeSet<i64>,
    /// How often each operation and situation occurred in the log.
    pub(super) reached: BTreeMap<&'static str, u64>,
    keys: Content,
    /// The keys as of each revision.
    contents: BTreeMap<i64, Content>,
    leases: BTreeSet<LeaseId>,
    machine: Machine,
    /// The operation that is being applied in pieces, and the index of the entry that began it.
    in_pieces: Option<(u64, Op)>,
    applied: usize,
}

impl Default for Model {
    fn default() -> Model {
        let (events, compactions, reached, keys, leases, machine) = Default::default();
        let contents = [(1, Content::new())].into();
        Model {
            events,
            revision: 1,
            compactions,
            reached,
            keys,
            contents,
            leases,
            machine,
            in_pieces: None,
            applied: 0,
        }
    }
}

impl Model {
    /// Applies the committed entries that the model has not seen yet.
    pub(super) fn apply_log(&mut self, log: &[Entry]) -> Result<(), Violation> {
        let new_entries = &log[self.applied..];
        self.applied = log.len();
        for entry in new_entries {
            let index = self.machine.applied() + 1;
            let EntryKind::Command(bytes) = &entry.kind else {
                self.machine.apply_nothing(index);
                if self.real_store().in_flight().is_some() {
                    self.record_situation("keys-leader-changed-in-pieces");
                }
                continue;
            };
            let command = Command::decode(bytes).expect("a leader wrote it");
            let answers = self.machine.apply(index, &command).answers;
            for (call, answer) in command.calls.into_iter().zip(answers) {
                if let (group::GroupOp::Keys(op), group::Reply::Keys(reply)) = (call.op, answer.reply) {
                    names(&op).into_iter().for_each(|name| self.record_situation(name));
                    self.apply(op.split().1, &reply)?;
                }
            }
            // If the real store has just finished an operation in pieces, apply that operation to the model now.
            if let Some((index, op)) =
                self.in_pieces.take_if(|(index, _)| self.machine.service().keys.in_flight() != Some(*index))
            {
                self.record_situation("keys-ended-in-pieces");
                let reply = self.real_store().reply_to(index).cloned();
                self.apply(&op, &reply.ok_or_else(|| self.violation(format!("{op:?} has no reply")))?)?;
            }
            // Only one lease can expire (see `writes`), so the order does not matter.
            if let Some(&lease) = self.leases.iter().find(|lease| self.real_store().lease_time(**lease).is_none()) {
                self.record_situation("keys-lease-expired");
                self.end_lease(lease);
            }
        }
        Ok(())
    }

    /// Checks that a node shows the keys exactly as of its revision, even while it applies the next one in pieces.
    pub(super) fn check_atomic(&self, keys: &Keys, add_value: impl Fn(&mut KeyValue) -> bool) -> Result<(), Violation> {
        let revision = keys.revision();
        let mut found = keys.find(Span::prefix("")).keys;
        if !found.iter_mut().all(add_value) {
            return Ok(()); // The node's disk is failing.
        }
        let expected = self.contents.get(&revision);
        if expected.is_some_and(|expected| expected.values().eq(&found) && expected.len() == keys.len()) {
            return Ok(());
        }
        Err(Violation::Keys {
            revision,
            evidence: format!("expected {expected:?}, got {} keys: {found:?}", keys.len()),
        })
    }

    fn real_store(&self) -> &Keys {
        &self.machine.service().keys
    }

    fn record_situation(&mut self, what: &'static str) {
        *self.reached.entry(what).or_default() += 1;
    }

    fn violation(&self, evidence: String) -> Violation {
        Violation::Keys { revision: self.revision, evidence }
    }

    /// Applies an operation to the model. For reads, writes and transactions, also checks the real store's reply.
    fn apply(&mut self, op: &Op, reply: &Reply) -> Result<(), Violation> {
        use Refusal::{Busy, Corrupt, Denied, EmptyUser, NoSpace};
        match (op, &reply.outcome) {
            (_, Err(Busy)) => self.record_situation("keys-busy"),
            (_, Err(Corrupt | Denied | EmptyUser | NoSpace)) => {}
            (_, Ok(Outcome::Begun { index })) => self.in_pieces = Some((*index, op.clone())),
            (Op::Compact { revision }, _) => _ = self.compactions.insert(*revision),
            (Op::Grant { lease, .. }, _) => _ = self.leases.insert(*lease),
            (Op::Revoke { lease }, _) if self.leases.contains(lease) => self.end_lease(*lease),
            (Op::Do(action) | Op::Large(action), outcome) => {
                // Save the state, so that we can roll back if the action is refused halfway.
                let keys = self.keys.clone();
                let events = self.events.len();
                let expected = self.run(action).map(Outcome::Done);
                if expected.is_err() {
                    self.keys = keys;
                    self.events.truncate(events);
                }
                self.end_revision();
                // Complete the reply to a large action from the history, as a node would.
                let outcome = &outcome.clone().map(|outcome| match (op, outcome) {
                    (Op::Large(_), Outcome::Done(done)) => {
                        let outline = Outline { action: action.clone(), done, revision: reply.revision };
                        let found = outline.reads().iter().map(|range| self.read_range(range)).collect();
                        Outcome::Done(outline.complete(found))
                    }
                    (_, Outcome::Done(mut done)) => {
                        done.for_each_key(&mut |key| {
                            *key = self.real_store().stored_as(key).map_or(&*key, |(_, stored)| stored).clone();
                        });
                        Outcome::Done(done)
                    }
                    (_, outcome) => outcome,
                });
                if (&expected, self.revision) != (outcome, reply.revision) {
                    return Err(self.violation(format!("expected {expected:?} for {action:?}, got {reply:?}")));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn read_range(&self, range: &Range) -> Found {
        let keys = self.contents[&range.revision].values().filter(|key| range.span.contains(&key.key));
        let keys = Vec::from_iter(keys.cloned());
        Found { count: i64::try_from(keys.len()).expect("there are few keys"), keys, more: false }
    }

    /// Executes an action on the model. Supports only the options that `writes` uses.
    fn run(&mut self, action: &Action) -> Result<Done, Refusal> {
        let count = |keys: &[KeyValue]| i64::try_from(keys.len()).expect("there are few keys");
        Ok(match action {
            Action::Range(range) => {
                let keys: Vec<_> = self.keys.values().filter(|key| range.span.contains(&key.key)).cloned().collect();
                Done::Range(Found { count: count(&keys), keys, more: false })
            }
            Action::Delete(delete) => {
                let keys = self.delete(|key| delete.span.contains(&key.key));
                Done::Deleted { count: count(&keys), previous: if delete.returns_previous { keys } else { Vec::new() } }
            }
            Action::Txn(txn) => {
                let succeeded = txn.compares.iter().all(|compare| self.evaluate(compare));
                let branch = if succeeded { &txn.success } else { &txn.failure };
                Done::Txn { succeeded, done: branch.iter().map(|action| self.run(action)).collect::<Result<_, _>>()? }
            }
            Action::Put(put) if put.keeps_value && !self.keys.contains_key(&put.key) => return Err(Refusal::NoKey),
            Action::Put(put) if put.lease == LeaseId::NONE || self.leases.contains(&put.lease) => {
                let modified = self.revision + 1;
                let key = put.key.clone();
                let value = if put.keeps_value { self.keys[&key].value.clone() } else { put.value.clone() };
                let (created, version) =
                    self.keys.get(&key).map_or((modified, 1), |old| (old.created, old.version + 1));
                let change =
                    KeyValue { key: key.clone(), value, absent_bytes: 0, created, modified, version, lease: put.lease };
                let previous = self.keys.insert(key, change.clone());
                self.events.push(Event { previous: previous.clone(), change });
                Done::Put { previous: if put.returns_previous { previous } else { None } }
            }
            Action::Put(_) => return Err(Refusal::NoLease),
        })
    }

    /// Evaluates a transaction's comparison. If no key matches, compares with an empty key whose fields are all zero.
    fn evaluate(&self, compare: &Compare) -> bool {
        let found = self.contents[&self.revision].values().filter(|key| compare.span.contains(&key.key));
        let mut found = Vec::from_iter(found);
        let missing = KeyValue::default();
        if found.is_empty() {
            found.push(&missing);
        }
        found.into_iter().all(|key| {
            let order = match &compare.target {
                Target::Version(version) => key.version.cmp(version),
                Target::Created(revision) => key.created.cmp(revision),
                Target::Modified(revision) => key.modified.cmp(revision),
                Target::Lease(lease) => key.lease.0.cmp(lease),
                Target::Value(_) if key.is_deleted() => return false,
                Target::Value(value) => key.value.cmp(value),
            };
            match compare.relation {
                Relation::Equal => order.is_eq(),
                Relation::NotEqual => order.is_ne(),
                Relation::Greater => order.is_gt(),
                Relation::Less => order.is_lt(),
            }
        })
    }

    fn end_lease(&mut self, lease: LeaseId) {
        self.leases.remove(&lease);
        self.delete(|key| key.lease == lease);
        self.end_revision();
    }

    fn delete(&mut self, is_chosen: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let deleted: Vec<_> = self.keys.extract_if(.., |_, key| is_chosen(key)).map(|(_, old)| old).collect();
        for old in &deleted {
            let change = KeyValue { key: old.key.clone(), modified: self.revision + 1, ..KeyValue::default() };
            self.events.push(Event { change, previous: Some(old.clone()) });
        }
        deleted
    }

    /// Advances to the revision of the last event, and saves the keys as of that revision.
    fn end_revision(&mut self) {
        self.revision = self.events.last().map_or(1, |event| event.change.modified);
        self.contents.entry(self.revision).or_insert_with(|| self.keys.clone());
    }
}
