//! A reference model that keeps a full copy of the store for each revision.
//!
//! It has no sequence numbers or garbage collection, and treats ranges as plain filters, so it shares no logic with the store.

use std::{cmp::Reverse, collections::BTreeMap};

use raftdeck_state_machine::{Feature, LogFormat};

use crate::{
    Action, Compare, Done, Found, KeyValue, LeaseId, Op, Outcome, Range, Refusal, Relation, Reply, SortBy, Span, Target,
};

type Content = BTreeMap<Vec<u8>, KeyValue>;

pub(super) struct Model {
    /// Whether ties in a sort and the choice between two errors are as in etcd.
    replies_like_etcd: bool,
    /// The content as of revision 1, 2, ..
    pub(super) contents: Vec<Content>,
    compacted: i64,
    /// Each lease's TTL and expiry time.
    leases: BTreeMap<LeaseId, (i64, u64)>,
}

impl Model {
    pub(super) fn new(format: LogFormat) -> Model {
        let replies_like_etcd = format.has(Feature::EtcdReplies);
        Model { replies_like_etcd, contents: vec![Content::new()], compacted: -1, leases: BTreeMap::new() }
    }

    pub(super) fn revision(&self) -> i64 {
        self.contents.len().try_into().unwrap()
    }

    fn now(&self) -> &Content {
        self.contents.last().unwrap()
    }

    fn as_of(&self, revision: i64) -> &Content {
        &self.contents[usize::try_from(revision).unwrap() - 1]
    }

    pub(super) fn apply(&mut self, op: &Op, now_ms: u64) -> Reply {
        let outcome = match op {
            Op::Do(action) => self.do_all(action),
            Op::Compact { revision } if *revision <= self.compacted => Err(Refusal::Compacted),
            Op::Compact { revision } if *revision > self.revision() => Err(Refusal::FutureRevision),
            Op::Compact { revision } => {
                self.compacted = *revision;
                Ok(Outcome::Compacted)
            }
            Op::Grant { lease, .. } if self.leases.contains_key(lease) => Err(Refusal::LeaseExists),
            Op::Grant { lease, ttl_s } => {
                self.leases.insert(*lease, (*ttl_s, now_ms + ttl_s.unsigned_abs() * 1000));
                Ok(Outcome::Granted { ttl_s: *ttl_s })
            }
            Op::Revoke { lease } => self.end(*lease).map(|()| Outcome::Revoked),
            Op::Renew { lease } => Ok(Outcome::Renewed {
                ttl_s: self.leases.get_mut(lease).map_or(0, |(ttl_s, ends_ms)| {
                    *ends_ms = now_ms + ttl_s.unsigned_abs() * 1000;
                    *ttl_s
                }),
            }),
            Op::Leases => Ok(Outcome::Leases(self.leases.keys().copied().collect())),
            _ => unreachable!("not among the random operations"),
        };
        Reply { revision: self.revision(), outcome }
    }

    pub(super) fn pass(&mut self, now_ms: u64) {
        loop {
            let due = self.leases.iter().map(|(lease, (_, ends_ms))| (*ends_ms, *lease)).min();
            let Some((_, lease)) = due.filter(|(ends_ms, _)| *ends_ms <= now_ms) else { return };
            self.end(lease).unwrap();
        }
    }

    fn end(&mut self, lease: LeaseId) -> Result<(), Refusal> {
        self.leases.remove(&lease).ok_or(Refusal::NoLease)?;
        let mut next = self.now().clone();
        next.retain(|_, key| key.lease != lease);
        self.commit(next);
        Ok(())
    }

    fn commit(&mut self, next: Content) {
        if next != *self.now() {
            self.contents.push(next);
        }
    }

    fn do_all(&mut self, action: &Action) -> Result<Outcome, Refusal> {
        let mut next = self.now().clone();
        let done = self.act(action, false, &mut next)?;
        self.commit(next);
        Ok(Outcome::Done(done))
    }

    fn act(&self, action: &Action, is_in_txn: bool, next: &mut Content) -> Result<Done, Refusal> {
        let revision = self.revision() + 1;
        match action {
            Action::Range(range) if range.revision > self.revision() => Err(Refusal::FutureRevision),
            Action::Range(range) if range.revision != 0 && range.revision < self.compacted => Err(Refusal::Compacted),
            Action::Range(range) if range.revision == 0 => Ok(Done::Range(self.read(range, next))),
            Action::Range(range) => Ok(Done::Range(self.read(range, self.as_of(range.revision)))),
            Action::Put(put) => {
                let previous = next.get(&put.key[..]).cloned();
                let lacks_key = (put.keeps_value || put.keeps_lease) && previous.is_none();
                if lacks_key && is_in_txn && self.replies_like_etcd {
                    return Err(Refusal::NoKey);
                }
                if put.lease != LeaseId::NONE && !self.leases.contains_key(&put.lease) {
                    return Err(Refusal::NoLease);
                }
                if lacks_key {
                    return Err(Refusal::NoKey);
                }
                let old = previous.clone().unwrap_or_default();
                let change = KeyValue {
                    key: put.key.clone(),
                    value: if put.keeps_value { old.value } else { put.value.clone() },
                    absent_bytes: 0,
                    created: if old.created == 0 { revision } else { old.created },
                    modified: revision,
                    version: old.version + 1,
                    lease: if put.keeps_lease { old.lease } else { put.lease },
                };
                next.insert(put.key.to_vec(), change);
                Ok(Done::Put { previous: previous.filter(|_| put.returns_previous) })
            }
            Action::Delete(delete) => {
                let gone: Vec<KeyValue> = inside(&delete.span, next).cloned().collect();
                gone.iter().for_each(|key| drop(next.remove(&key.key[..])));
                let previous = if delete.returns_previous { gone.clone() } else { Vec::new() };
                Ok(Done::Deleted { count: gone.len().try_into().unwrap(), previous })
            }
            Action::Txn(txn) => {
                let succeeded = txn.compares.iter().all(|compare| holds(compare, self.now()));
                let actions = if succeeded { &txn.success } else { &txn.failure };
                let mut results = Vec::new();
                for action in actions {
                    match self.act(action, true, next) {
                        // The error of a put goes before that of an earlier read.
                        Err(refusal @ (Refusal::NoKey | Refusal::NoLease)) if self.replies_like_etcd => {
                            return Err(refusal);
                        }
                        result => results.push(result),
                    }
                }
                let done = results.into_iter().collect::<Result<_, _>>()?;
                Ok(Done::Txn { succeeded, done })
            }
        }
    }

    fn read(&self, range: &Range, content: &Content) -> Found {
        let count = inside(&range.span, content).count().try_into().unwrap();
        if range.count_only {
            return Found { count, ..Found::default() };
        }
        let within = |revision: i64, bounds: crate::Bounds| {
            revision >= bounds.min && revision <= if bounds.max == 0 { i64::MAX } else { bounds.max }
        };
        let keys = inside(&range.span, content);
        let keys = keys.filter(|key| within(key.modified, range.modified) && within(key.created, range.created));
        let mut keys: Vec<KeyValue> = keys.cloned().collect();
        let rank = |key: &KeyValue| match range.sort_by {
            SortBy::Key => (0, key.key.to_vec()),
            SortBy::Version => (key.version, Vec::new()),
            SortBy::Created => (key.created, Vec::new()),
            SortBy::Modified => (key.modified, Vec::new()),
            SortBy::Value => (0, key.value.to_vec()),
        };
        if !range.descending {
            keys.sort_by_key(|key| (rank(key), key.key.clone()));
        } else if self.replies_like_etcd {
            keys.sort_by_key(|key| (Reverse(rank(key)), key.key.clone()));
        } else {
            keys.sort_by_key(|key| Reverse((rank(key), key.key.clone())));
        }
        let limit = if range.limit > 0 { usize::try_from(range.limit).unwrap() } else { usize::MAX };
        let more = keys.len() > limit;
        keys.truncate(limit);
        if range.keys_only {
            keys.iter_mut().for_each(|key| key.value.clear());
        }
        Found { keys, more, count }
    }
}

fn inside<'a>(span: &'a Span, content: &'a Content) -> impl Iterator<Item = &'a KeyValue> {
    content.values().filter(move |key| match &span.end[..] {
        b"" => key.key == span.key,
        b"\0" => key.key >= span.key,
        _ => key.key >= span.key && key.key < span.end,
    })
}

fn holds(compare: &Compare, content: &Content) -> bool {
    let keys: Vec<&KeyValue> = inside(&compare.span, content).collect();
    let missing = KeyValue::default();
    let keys = match (&compare.target, keys.is_empty()) {
        (Target::Value(_), true) => return false,
        (_, true) => vec![&missing],
        _ => keys,
    };
    keys.into_iter().all(|key| {
        let (found, wanted) = match &compare.target {
            Target::Version(number) => ((key.version, &b""[..]), (*number, &b""[..])),
            Target::Created(number) => ((key.created, &b""[..]), (*number, &b""[..])),
            Target::Modified(number) => ((key.modified, &b""[..]), (*number, &b""[..])),
            Target::Lease(number) => ((key.lease.0, &b""[..]), (*number, &b""[..])),
            Target::Value(value) => ((0, &key.value[..]), (0, &value[..])),
        };
        match compare.relation {
            Relation::Equal => found == wanted,
            Relation::NotEqual => found != wanted,
            Relation::Greater => found > wanted,
            Relation::Less => found < wanted,
        }
    })
}
