//! The coordination store of Raftdeck: keys for locks, elections, service discovery and configuration.
//!
//! [`Keys`] is a pure function of the log, like the job service beside it. It has the semantics of etcd's version 3, so that
//! existing clients work: `node/src/api/etcd` speaks their protocol.
//!
//! # Invariants
//!
//! - Everything that an operation changes has one revision, the next one. An operation that changes nothing has none.
//! - A large operation takes several entries, and its revision appears with the last of them (`pieces`).
//! - A change stays readable until a compaction. So a watch can begin at any revision since, and loses nothing.
//! - Nothing that replicas agree on depends on which values are in memory (`absent`).
//! - A lease ends by log time, in an entry of the log. All its keys are deleted at one revision.
//! - Time without a leader counts for no lease: each lasts its whole time again after a new leader has begun.
//! - [`Keys::apply`] accepts whatever the log holds. Limits on requests are checked before ([`Op::validate`]).

mod absent;
mod auth;
mod celery;
mod changes;
mod cost;
mod event;
mod execution;
mod gathered;
mod history;
mod import;
mod key_value;
mod leases;
pub mod limits;
mod locks;
mod ops;
mod outline;
mod pieces;
mod range;
mod refusal;
mod restrictions;
mod scan;
mod span;
mod store;
#[cfg(test)]
mod tests;
mod txn;
mod validation;
mod watches;

pub use self::{
    auth::{Access, Auth, AuthChange, Password, Rights, Sender, User},
    celery::CeleryUse,
    changes::{CHANGE_TABLE, VALUE_TABLE, is_head},
    event::{Event, Events},
    import::Contents,
    key_value::{KeyValue, LeaseId},
    leases::{Lease, LeaseRef, LeaseView},
    ops::{Action, Delete, Done, Op, Outcome, Put, Reply},
    outline::Outline,
    range::{Bounds, Found, Range, SortBy},
    refusal::Refusal,
    restrictions::{Alarm, AlarmKind},
    scan::Scan,
    span::Span,
    store::Keys,
    txn::{Compare, Relation, Target, Txn},
    watches::{Interest, Taken, WatchId, Watches},
};
pub use raftdeck_types::keys::{lock_limit, lock_value};
