//! Request validation that does not depend on the store's contents.

use std::collections::BTreeMap;

use crate::{
    Action, Op, Put, Refusal, Span, Txn,
    limits::{TTL_MAX_S, TXN_PARTS_MAX},
};

impl Op {
    /// Validates a request. `actions_max` limits a transaction's comparisons and each branch, including nested ones.
    pub fn validate(&self, actions_max: usize) -> Result<(), Refusal> {
        match self {
            Self::Do(action) | Self::Large(action) => {
                action.validate(actions_max)?;
                if let Action::Txn(txn) = action { txn.check_duplicate_keys() } else { Ok(()) }
            }
            Self::Grant { ttl_s, .. } if *ttl_s > TTL_MAX_S => Err(Refusal::LeaseTooLong),
            _ => Ok(()),
        }
    }
}

impl Action {
    /// Returns whether the action has too many parts to run in one step, even if each names only a single key.
    pub fn has_many_parts(&self) -> bool {
        self.parts() > TXN_PARTS_MAX
    }

    /// Counts the actions and comparisons, including those in nested transactions.
    fn parts(&self) -> usize {
        let Self::Txn(txn) = self else { return 1 };
        1 + txn.compares.len() + txn.actions().map(Self::parts).sum::<usize>()
    }

    /// Validates an action. `actions_max` is what remains of the limit after the enclosing transactions.
    fn validate(&self, actions_max: usize) -> Result<(), Refusal> {
        match self {
            Self::Range(range) => has_key(&range.span.key),
            Self::Put(put) => put.validate(),
            Self::Delete(delete) => has_key(&delete.span.key),
            Self::Txn(txn) => txn.validate(actions_max),
        }
    }
}

fn has_key(key: &[u8]) -> Result<(), Refusal> {
    if key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
}

impl Put {
    fn validate(&self) -> Result<(), Refusal> {
        has_key(&self.key)?;
        match self {
            _ if self.keeps_value && !self.value.is_empty() => Err(Refusal::HasValue),
            _ if self.keeps_lease && self.lease.0 != 0 => Err(Refusal::HasLease),
            _ => Ok(()),
        }
    }
}

impl Txn {
    fn validate(&self, actions_max: usize) -> Result<(), Refusal> {
        let count = self.compares.len().max(self.success.len()).max(self.failure.len());
        let left = actions_max.checked_sub(count).ok_or(Refusal::TooManyActions)?;
        self.compares.iter().try_for_each(|compare| has_key(&compare.span.key))?;
        self.actions().try_for_each(|action| action.validate(left))
    }

    /// Checks that no key is put twice, or both put and deleted. A put after an open-ended range delete is allowed.
    fn check_duplicate_keys(&self) -> Result<(), Refusal> {
        Touched::collect_from(&self.success)?;
        Touched::collect_from(&self.failure).map(drop)
    }
}

/// The keys that a list of actions may change.
#[derive(Default)]
struct Touched<'a> {
    /// The keys that are put, each with whether it must already exist.
    put: BTreeMap<&'a [u8], bool>,
    deleted: Vec<&'a Span>,
}

impl<'a> Touched<'a> {
    /// Collects the keys that these actions may change. Fails if two of the actions conflict.
    fn collect_from(actions: &'a [Action]) -> Result<Touched<'a>, Refusal> {
        let mut all = Touched::default();
        for action in actions {
            all.add(match action {
                Action::Range(_) => Touched::default(),
                Action::Put(put) => Touched {
                    put: BTreeMap::from([(&put.key[..], put.keeps_value || put.keeps_lease)]),
                    deleted: Vec::new(),
                },
                Action::Delete(delete) => Touched { put: BTreeMap::new(), deleted: vec![&delete.span] },
                Action::Txn(txn) => {
                    // Only one of the branches runs, so both may touch the same key.
                    let mut success = Touched::collect_from(&txn.success)?;
                    let failure = Touched::collect_from(&txn.failure)?;
                    for (key, must_exist) in failure.put {
                        *success.put.entry(key).or_default() |= must_exist;
                    }
                    success.deleted.extend(failure.deleted);
                    success
                }
            })?;
        }
        Ok(all)
    }

    /// For each key in `span` that is put, yields whether the key must already exist.
    fn put_in(&self, span: &Span) -> impl Iterator<Item = bool> {
        let puts = span.bounds().into_iter().flat_map(|bounds| self.put.range::<[u8], _>(bounds));
        puts.map(|(_, must_exist)| *must_exist)
    }

    /// Adds the keys of a later action. Fails if that action conflicts with the earlier ones.
    fn add(&mut self, other: Touched<'a>) -> Result<(), Refusal> {
        // A put conflicts with an earlier delete of its key, unless the deleted range is open-ended (its end is `\0`)
        // and the put does not need the key to exist.
        let is_put_again = |span: &&Span| other.put_in(span).any(|must_exist| must_exist || span.end != b"\0"[..]);
        let has_conflict = other.put.keys().any(|key| self.put.contains_key(key))
            || (!other.put.is_empty() && self.deleted.iter().any(is_put_again))
            || other.deleted.iter().any(|span| self.put_in(span).next().is_some());
        self.put.extend(other.put);
        self.deleted.extend(other.deleted);
        if has_conflict { Err(Refusal::DuplicateKey) } else { Ok(()) }
    }
}
