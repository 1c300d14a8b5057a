//! What really happened to the keys: a simple model applies the committed log, without the code of the store.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_keys::{Action, Event, KeyValue, LeaseId, Op};
use raftdeck_node::group::{self, Command};
use raftdeck_raft::{Entry, EntryKind};

pub(super) struct Truth {
    /// Every event so far, ordered by revision.
    pub(super) events: Vec<Event>,
    pub(super) revision: i64,
    /// The revisions at which a compaction was requested.
    pub(super) compactions: BTreeSet<i64>,
    keys: BTreeMap<Bytes, KeyValue>,
    leases: BTreeSet<LeaseId>,
    applied: usize,
}

impl Default for Truth {
    fn default() -> Truth {
        let (events, compactions, keys, leases) = Default::default();
        Truth { events, revision: 1, compactions, keys, leases, applied: 0 }
    }
}

impl Truth {
    /// Applies the entries of the committed log that are new.
    pub(super) fn follow(&mut self, log: &[Entry]) {
        for entry in &log[std::mem::replace(&mut self.applied, log.len())..] {
            let EntryKind::Command(bytes) = &entry.kind else { continue };
            for call in Command::decode(bytes).expect("a leader wrote it").calls {
                if let group::Op::Keys(op) = call.op {
                    self.apply(*op);
                    self.revision = self.events.last().map_or(1, |event| event.change.modified);
                }
            }
        }
    }

    fn apply(&mut self, op: Op) {
        match op {
            Op::Compact { revision } => _ = self.compactions.insert(revision),
            Op::Grant { lease, .. } => _ = self.leases.insert(lease),
            Op::Revoke { lease } if self.leases.remove(&lease) => self.delete(|key| key.lease == lease),
            Op::Do(Action::Delete(delete)) => self.delete(|key| delete.span.contains(&key.key)),
            // The writers give all puts of a transaction the same lease, so all or none succeed.
            Op::Do(Action::Txn(txn)) => txn.success.into_iter().for_each(|action| self.apply(Op::Do(action))),
            Op::Do(Action::Put(put)) if put.lease == LeaseId::NONE || self.leases.contains(&put.lease) => {
                let modified = self.revision + 1;
                let (created, version) =
                    self.keys.get(&put.key).map_or((modified, 1), |old| (old.created, old.version + 1));
                let change =
                    KeyValue { key: put.key.clone(), value: put.value, created, modified, version, lease: put.lease };
                self.events.push(Event { previous: self.keys.insert(put.key, change.clone()), change });
            }
            _ => {}
        }
    }

    fn delete(&mut self, is_chosen: impl Fn(&KeyValue) -> bool) {
        for (key, old) in self.keys.extract_if(.., |_, key| is_chosen(key)) {
            let change = KeyValue { key, modified: self.revision + 1, ..KeyValue::default() };
            self.events.push(Event { change, previous: Some(old) });
        }
    }
}
