//! The operations on keys, and their replies.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Alarm, AuthChange, Found, KeyValue, LeaseId, LeaseView, Range, Refusal, Sender, Span, Txn};

/// Everything that can be done to keys. New operations are added at the end: the place of an operation is its number in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    Do(Action),
    /// Forgets what the keys were before a revision.
    Compact {
        revision: i64,
    },
    /// Begins a lease. The client chooses its number.
    Grant {
        lease: LeaseId,
        ttl_s: i64,
    },
    /// Ends a lease, and deletes its keys.
    Revoke {
        lease: LeaseId,
    },
    /// Lets a lease last its whole time again.
    Renew {
        lease: LeaseId,
    },
    /// Reads a lease ...
    Lease {
        lease: LeaseId,
    },
    /// ... or the numbers of all.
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
    /// From now on, an entry does about this much work at most, and larger operations continue with the next ticks.
    Pieces {
        work: usize,
    },
    /// Reads a lease without its keys.
    LeaseTime {
        lease: LeaseId,
    },
    /// An action of any size. Its reply has no keys: the node reads them from the history, see [`crate::Outline`].
    Large(Action),
    /// Renews many leases, if the sender may renew all of them.
    RenewAll {
        leases: Vec<LeaseId>,
    },
    /// The first operation of a new leader: there was none for at most this long.
    Outage {
        ms: u64,
    },
}

/// An action, alone or in a transaction. New ones are added at the end, as above.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Range(Range),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
}

/// Gives a key a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
    /// Reply with the key as it was before.
    pub returns_previous: bool,
    /// The key must exist, and keeps its value ...
    pub keeps_value: bool,
    /// ... or its lease.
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

/// What an operation did. New outcomes are added at the end: the place of an outcome is its number in the sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done(Done),
    Compacted,
    Granted {
        ttl_s: i64,
    },
    Revoked,
    /// 0 if there is no such lease.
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
    /// The operation continues in pieces. After the last one, [`crate::Keys::reply_to`] has its reply.
    Begun {
        index: u64,
    },
    /// As `Renewed`, for each lease.
    RenewedAll {
        ttls_s: Vec<i64>,
    },
    OutageNoted,
}

/// What an action did.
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
    /// One for each action of the branch that ran.
    Txn {
        succeeded: bool,
        done: Vec<Done>,
    },
}

impl Done {
    /// Whether a key was put or deleted.
    pub fn has_changed(&self) -> bool {
        match self {
            Self::Range(_) => false,
            Self::Put { .. } => true,
            Self::Deleted { count, .. } => *count > 0,
            Self::Txn { done, .. } => done.iter().any(Self::has_changed),
        }
    }

    /// The number of keys in it.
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

    /// The bytes of the keys and values in it.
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
    /// Whether it names more than single keys. Otherwise the limits of a request bound its work.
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

    /// The range, if the action reads it and does nothing else. Some clients wrap such a read in a transaction.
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

    fn puts(&self) -> bool {
        match self {
            Self::Put(_) => true,
            Self::Range(_) | Self::Delete(_) => false,
            Self::Txn(txn) => txn.actions().any(Self::puts),
        }
    }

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

    /// Splits an operation into its sender and what that asks for.
    pub fn split(&self) -> (&Sender, &Op) {
        if let Self::From { sender, op } = self { (sender, op) } else { (&Sender::Anonymous, self) }
    }

    /// The log format that a node must read to apply this operation.
    pub fn format(&self) -> u32 {
        match self {
            Self::Pieces { .. }
            | Self::LeaseTime { .. }
            | Self::Large(_)
            | Self::RenewAll { .. }
            | Self::Outage { .. } => 4,
            Self::From { sender: Sender::Within { .. }, .. } => raftdeck_state_machine::Feature::Grants.since().0,
            Self::From { op, .. } => op.format().max(3),
            Self::Auth(_) | Self::Alarm { .. } => 3,
            _ => 1,
        }
    }

    /// Whether it may need pieces.
    pub fn may_be_large(&self) -> bool {
        match self.split().1 {
            Self::Do(action) => action.has_range(),
            op => matches!(op, Self::Revoke { .. } | Self::Large(_)),
        }
    }

    /// Whether its entry is refused while another operation is in flight. Leases must stay alive meanwhile.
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

    /// The bytes that the client sent, roughly.
    pub fn weight_bytes(&self) -> usize {
        match self.split().1 {
            Self::Do(action) | Self::Large(action) => action.weight_bytes(),
            Self::RenewAll { leases } => 32 * leases.len(),
            Self::Auth(change) => raftdeck_state_machine::encode(change, 128).len(),
            _ => 32,
        }
    }

    /// Whether it changes nothing, whatever the keys are.
    pub fn only_reads(&self) -> bool {
        match self.split().1 {
            Self::Do(action) => action.only_reads(),
            Self::Lease { .. } | Self::LeaseTime { .. } | Self::Leases => true,
            _ => false,
        }
    }

    /// Whether it may make the store larger.
    pub fn adds(&self) -> bool {
        match self.split().1 {
            Self::Do(action) | Self::Large(action) => action.puts(),
            Self::Grant { .. } => true,
            _ => false,
        }
    }
}

/// What the log viewer shows.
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
