//! The operations on keys, and their replies.

use std::fmt;

use bytes::Bytes;
use raftdeck_types::Millis;
use serde::{Deserialize, Serialize};

use crate::{Alarm, AuthChange, Found, KeyValue, LeaseId, LeaseView, Range, Refusal, Sender, Span, Txn};

/// An operation on the store. Add new variants at the end, because the log stores a variant by its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    Do(Action),
    /// Discards the history before a revision.
    Compact {
        revision: i64,
    },
    /// Creates a lease with an id chosen by the client.
    Grant {
        lease: LeaseId,
        ttl_s: i64,
    },
    /// Ends a lease, and deletes its keys.
    Revoke {
        lease: LeaseId,
    },
    /// Restarts a lease's TTL.
    Renew {
        lease: LeaseId,
    },
    /// Reads a lease, with its keys.
    Lease {
        lease: LeaseId,
    },
    /// Lists the ids of all leases.
    Leases,
    /// An operation with its sender. Without this wrapper, the sender is anonymous.
    From {
        sender: Sender,
        op: Box<Op>,
    },
    Auth(AuthChange),
    /// Raises or clears an alarm.
    Alarm {
        alarm: Alarm,
        is_raised: bool,
    },
    /// Limits each later log entry to about this much work (one *piece*). A larger operation stays *in flight*, and
    /// continues in the following ticks.
    Pieces {
        work: usize,
    },
    /// Reads a lease without its keys.
    LeaseTime {
        lease: LeaseId,
    },
    /// An action of any size. Its reply has no keys, which the node reads from the history: see [`crate::Outline`].
    Large(Action),
    /// Renews several leases. The sender must be allowed to renew all of them.
    RenewAll {
        leases: Vec<LeaseId>,
    },
    /// A new leader's first operation, which reports that the group had no leader for at most this long.
    Outage {
        ms: Millis,
    },
}

/// An action, run on its own or in a transaction. As with [`Op`], add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Range(Range),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
}

/// Sets a key's value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
    /// Reply with the key as it was before.
    pub returns_previous: bool,
    /// Keep the key's current value. The key must exist.
    pub keeps_value: bool,
    /// Keep the key's current lease. The key must exist.
    pub keeps_lease: bool,
}

/// Deletes keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub span: Span,
    /// Reply with the keys as they were before.
    pub returns_previous: bool,
}

/// The reply to an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The revision of the store after the operation.
    pub revision: i64,
    pub outcome: Result<Outcome, Refusal>,
}

/// The result of an operation. Add new variants at the end, because sessions store a variant by its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done(Done),
    Compacted,
    Granted {
        ttl_s: i64,
    },
    Revoked,
    /// The TTL is 0 if the lease does not exist.
    Renewed {
        ttl_s: i64,
    },
    Lease(Option<LeaseView>),
    Leases(Vec<LeaseId>),
    AuthChanged,
    Alarm {
        is_changed: bool,
    },
    PiecesSet,
    /// The operation continues in pieces. After the last piece, [`crate::Keys::reply_to`] returns its reply.
    Begun {
        index: u64,
    },
    /// Like `Renewed`, with one TTL per lease.
    RenewedAll {
        ttls_s: Vec<i64>,
    },
    OutageNoted,
}

/// The result of an action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Done {
    Range(Found),
    Put {
        previous: Option<KeyValue>,
    },
    Deleted {
        count: i64,
        previous: Vec<KeyValue>,
    },
    /// `done` has one result for each action of the branch that ran.
    Txn {
        succeeded: bool,
        done: Vec<Done>,
    },
}

impl Done {
    /// Returns whether any key was put or deleted.
    pub fn has_changed(&self) -> bool {
        match self {
            Self::Range(_) => false,
            Self::Put { .. } => true,
            Self::Deleted { count, .. } => *count > 0,
            Self::Txn { done, .. } => done.iter().any(Self::has_changed),
        }
    }

    /// Returns the number of keys in this result.
    pub fn key_count(&self) -> usize {
        match self {
            Self::Range(Found { keys, .. }) | Self::Deleted { previous: keys, .. } => keys.len(),
            Self::Put { previous } => previous.iter().len(),
            Self::Txn { done, .. } => done.iter().map(Self::key_count).sum(),
        }
    }

    pub fn for_each_key<'a>(&'a mut self, visit: &mut impl FnMut(&'a mut KeyValue)) {
        match self {
            Self::Range(Found { keys, .. }) | Self::Deleted { previous: keys, .. } => keys.iter_mut().for_each(visit),
            Self::Put { previous } => previous.iter_mut().for_each(visit),
            Self::Txn { done, .. } => done.iter_mut().for_each(|done| done.for_each_key(visit)),
        }
    }

    /// Returns the total size of the keys and values in this result.
    pub fn bytes(&self) -> usize {
        let keys = match self {
            Self::Range(Found { keys, .. }) | Self::Deleted { previous: keys, .. } => keys,
            Self::Put { previous } => previous.as_slice(),
            Self::Txn { done, .. } => return done.iter().map(Self::bytes).sum(),
        };
        keys.iter().map(|kv| kv.key.len() + kv.value_bytes()).sum()
    }
}

impl Action {
    /// Returns whether the action involves a range of keys. If not, the limits on request size bound its work.
    pub(crate) fn has_range(&self) -> bool {
        match self {
            Self::Range(Range { span, .. }) | Self::Delete(Delete { span, .. }) => span.single().is_none(),
            Self::Put(_) => false,
            Self::Txn(txn) => {
                txn.compares.iter().any(|compare| compare.span.single().is_none()) || txn.actions().any(Self::has_range)
            }
        }
    }

    pub fn only_reads(&self) -> bool {
        match self {
            Self::Range(_) => true,
            Self::Put(_) | Self::Delete(_) => false,
            Self::Txn(txn) => txn.actions().all(Self::only_reads),
        }
    }

    /// Returns the range if the action is just a single read. Some clients wrap such a read in a transaction.
    pub(crate) fn sole_range(&self) -> Option<&Range> {
        match self {
            Self::Range(range) => Some(range),
            Self::Txn(txn) if txn.compares.is_empty() && self.only_reads() => match &txn.success[..] {
                [Self::Range(range)] => Some(range),
                _ => None,
            },
            Self::Put(_) | Self::Delete(_) | Self::Txn(_) => None,
        }
    }

    /// Returns whether any branch of the action puts a key.
    fn puts(&self) -> bool {
        match self {
            Self::Put(_) => true,
            Self::Range(_) | Self::Delete(_) => false,
            Self::Txn(txn) => txn.actions().any(Self::puts),
        }
    }

    /// Returns the approximate size of the action: its keys and values, plus 32 bytes per action or comparison.
    fn weight_bytes(&self) -> usize {
        32 + match self {
            Self::Range(range) => range.span.key.len() + range.span.end.len(),
            Self::Put(put) => put.key.len() + put.value.len(),
            Self::Delete(delete) => delete.span.key.len() + delete.span.end.len(),
            Self::Txn(txn) => {
                let compared = |compare: &crate::Compare| {
                    let value = if let crate::Target::Value(value) = &compare.target { value.len() } else { 0 };
                    32 + compare.span.key.len() + compare.span.end.len() + value
                };
                txn.compares.iter().map(compared).sum::<usize>() + txn.actions().map(Self::weight_bytes).sum::<usize>()
            }
        }
    }
}

impl Op {
    /// Adds the sender to an operation.
    #[must_use]
    pub fn sent_by(self, sender: &Sender) -> Op {
        if *sender == Sender::Anonymous { self } else { Self::From { sender: sender.clone(), op: Box::new(self) } }
    }

    /// Splits an operation into its sender and the inner operation.
    pub fn split(&self) -> (&Sender, &Op) {
        if let Self::From { sender, op } = self { (sender, op) } else { (&Sender::Anonymous, self) }
    }

    /// Returns whether the operation may have to run in pieces.
    pub fn may_be_large(&self) -> bool {
        match self.split().1 {
            Self::Do(action) => action.has_range(),
            op => matches!(op, Self::Revoke { .. } | Self::Large(_)),
        }
    }

    /// Returns whether the operation is refused while a large operation is in flight. Grants and renewals are exempt,
    /// since leases must stay alive. So are outage reports and lease reads that involve no keys.
    pub fn waits_for_others(&self) -> bool {
        !matches!(
            self.split().1,
            Self::Grant { .. }
                | Self::Renew { .. }
                | Self::RenewAll { .. }
                | Self::Outage { .. }
                | Self::LeaseTime { .. }
                | Self::Leases
        )
    }

    /// Returns the approximate size of the request.
    pub fn weight_bytes(&self) -> usize {
        match self.split().1 {
            Self::Do(action) | Self::Large(action) => action.weight_bytes(),
            Self::RenewAll { leases } => 32 * leases.len(),
            Self::Auth(change) => raftdeck_state_machine::encode(change, 128).len(),
            _ => 32,
        }
    }

    /// Returns whether the operation is read-only, whichever branches it takes.
    pub fn only_reads(&self) -> bool {
        match self.split().1 {
            Self::Do(action) => action.only_reads(),
            Self::Lease { .. } | Self::LeaseTime { .. } | Self::Leases => true,
            _ => false,
        }
    }

    /// Returns whether the operation may make the store larger.
    pub fn adds(&self) -> bool {
        match self.split().1 {
            Self::Do(action) | Self::Large(action) => action.puts(),
            Self::Grant { .. } => true,
            _ => false,
        }
    }
}

/// Formats the operation for the log viewer.
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |key: &Bytes| key.escape_ascii().to_string();
        match self {
            Self::Do(Action::Range(range)) => write!(f, "read key {}", name(&range.span.key)),
            Self::Do(Action::Put(put)) => write!(f, "put key {}, {} bytes", name(&put.key), put.value.len()),
            Self::Do(Action::Delete(delete)) if delete.span.single().is_some() => {
                write!(f, "delete key {}", name(&delete.span.key))
            }
            Self::Do(Action::Delete(delete)) => write!(f, "delete keys from {}", name(&delete.span.key)),
            Self::Do(Action::Txn(txn)) => write!(f, "transaction with {} comparisons", txn.compares.len()),
            Self::Compact { revision } => write!(f, "compact keys up to revision {revision}"),
            Self::Grant { lease, ttl_s } => write!(f, "grant lease {lease} for {ttl_s} s"),
            Self::Revoke { lease } => write!(f, "revoke lease {lease}"),
            Self::Renew { lease } => write!(f, "renew lease {lease}"),
            Self::Large(_) => f.write_str("large operation on keys"),
            Self::RenewAll { leases } => write!(f, "renew {} leases", leases.len()),
            Self::Outage { ms } => write!(f, "extend all leases by {ms} ms without a leader"),
            Self::Pieces { .. } => f.write_str("do large operations on keys in pieces"),
            Self::Lease { lease } | Self::LeaseTime { lease } => write!(f, "read lease {lease}"),
            Self::Leases => f.write_str("read all leases"),
            Self::From { op, .. } => op.fmt(f),
            Self::Auth(_) => f.write_str("change the users or roles of keys"),
            Self::Alarm { is_raised: true, .. } => f.write_str("raise an alarm"),
            Self::Alarm { is_raised: false, .. } => f.write_str("clear an alarm"),
        }
    }
}
