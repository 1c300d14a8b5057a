//! Transactions: comparisons decide which of two lists of actions runs.

use std::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Action, KeyValue, Span, history::History};

/// Runs one of two lists of actions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    pub compares: Vec<Compare>,
    /// Runs if all comparisons hold.
    pub success: Vec<Action>,
    /// Runs otherwise.
    pub failure: Vec<Action>,
}

/// A comparison, which must hold for each key of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub span: Span,
    pub relation: Relation,
    pub target: Target,
}

/// The required relation of the key's field to the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    Equal,
    NotEqual,
    Greater,
    Less,
}

/// The field to compare, and the value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    Version(i64),
    Created(i64),
    Modified(i64),
    Lease(i64),
    Value(Bytes),
}

impl Txn {
    /// Returns whether all comparisons hold at `revision`. Even nested transactions see the keys before any change.
    pub(crate) fn succeeds(&self, history: &History, revision: i64) -> bool {
        self.compares.iter().all(|compare| compare.holds(history, revision))
    }

    pub(crate) fn branch(&self, succeeded: bool) -> &[Action] {
        if succeeded { &self.success } else { &self.failure }
    }

    pub(crate) fn actions(&self) -> impl Iterator<Item = &Action> {
        self.success.iter().chain(&self.failure)
    }
}

impl Compare {
    fn holds(&self, history: &History, revision: i64) -> bool {
        let mut keys = history.read(&self.span, revision).peekable();
        if keys.peek().is_none() { self.accepts_missing() } else { keys.all(|key| self.accepts(key)) }
    }

    /// Evaluates the comparison for a missing key. Its numbers count as 0, and any comparison of its value fails.
    pub(crate) fn accepts_missing(&self) -> bool {
        !matches!(self.target, Target::Value(_)) && self.accepts(&KeyValue::default())
    }

    pub(crate) fn accepts(&self, key: &KeyValue) -> bool {
        let found = match &self.target {
            Target::Version(version) => key.version.cmp(version),
            Target::Created(revision) => key.created.cmp(revision),
            Target::Modified(revision) => key.modified.cmp(revision),
            Target::Lease(lease) => key.lease.0.cmp(lease),
            Target::Value(value) => key.loaded_value().cmp(value),
        };
        match self.relation {
            Relation::Equal => found == Ordering::Equal,
            Relation::NotEqual => found != Ordering::Equal,
            Relation::Greater => found == Ordering::Greater,
            Relation::Less => found == Ordering::Less,
        }
    }
}
