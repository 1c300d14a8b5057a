//! Checks of requests that need no look at the keys.

use std::collections::BTreeSet;

use crate::{
    Action, Op, Put, Refusal, Span, Txn,
    limits::{TTL_MAX_S, TXN_ACTIONS_MAX, TXN_PARTS_MAX},
};

impl Op {
    /// Checks the request against the limits.
    pub fn validate(&self) -> Result<(), Refusal> {
        match self {
            Self::Do(action) if action.parts() > TXN_PARTS_MAX => Err(Refusal::TooManyActions),
            Self::Do(action) => {
                action.validate(TXN_ACTIONS_MAX)?;
                if let Action::Txn(txn) = action { txn.touches_once() } else { Ok(()) }
            }
            Self::Grant { ttl_s, .. } if *ttl_s > TTL_MAX_S => Err(Refusal::LeaseTooLong),
            _ => Ok(()),
        }
    }
}

impl Action {
    fn parts(&self) -> usize {
        let Self::Txn(txn) = self else { return 1 };
        1 + txn.compares.len() + txn.actions().map(Self::parts).sum::<usize>()
    }

    /// `actions_max` is what the transactions around it have left.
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

    /// Checks that no key is put twice, or put and deleted.
    fn touches_once(&self) -> Result<(), Refusal> {
        Touched::by(&self.success)?;
        Touched::by(&self.failure).map(drop)
    }
}

/// What a list of actions may change.
#[derive(Default)]
struct Touched<'a> {
    put: BTreeSet<&'a [u8]>,
    deleted: Vec<&'a Span>,
}

impl<'a> Touched<'a> {
    fn by(actions: &'a [Action]) -> Result<Touched<'a>, Refusal> {
        let mut all = Touched::default();
        for action in actions {
            all.add(match action {
                Action::Range(_) => Touched::default(),
                Action::Put(put) => Touched { put: BTreeSet::from([&put.key[..]]), deleted: Vec::new() },
                Action::Delete(delete) => Touched { put: BTreeSet::new(), deleted: vec![&delete.span] },
                Action::Txn(txn) => {
                    // Only one of the branches runs, so both may touch the same key.
                    let [mut success, failure] = [Touched::by(&txn.success)?, Touched::by(&txn.failure)?];
                    success.put.extend(failure.put);
                    success.deleted.extend(failure.deleted);
                    success
                }
            })?;
        }
        Ok(all)
    }

    fn add(&mut self, other: Touched<'a>) -> Result<(), Refusal> {
        let is_deleted = |deleted: &[&Span], key: &[u8]| deleted.iter().any(|span| span.contains(key));
        let is_twice = other.put.iter().any(|key| self.put.contains(key) || is_deleted(&self.deleted, key))
            || self.put.iter().any(|key| is_deleted(&other.deleted, key));
        self.put.extend(other.put);
        self.deleted.extend(other.deleted);
        if is_twice { Err(Refusal::DuplicateKey) } else { Ok(()) }
    }
}
