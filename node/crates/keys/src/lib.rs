//! Raftdeck's key-value store, meant for locks, elections, service discovery and configuration.
//!
//! Like the job service, [`Keys`] is a deterministic function of the log. It has the semantics of etcd v3, so that
//! existing etcd clients work. Their protocol is implemented in `node/src/api/etcd`.
//!
//! # Invariants
//!
//! - All changes made by one operation share one new revision. An operation that changes nothing creates no revision.
//! - A large operation runs over several log entries, and its revision becomes visible with the last one (`pieces`).
//! - A change stays readable until it is compacted, so a watch can start at any later revision and miss nothing.
//! - Replicated state never depends on which values are in memory (`absent`).
//! - A lease expires in a log entry, based on log time. All of its keys are deleted in one revision.
//! - Time without a leader does not count against leases. They are extended by the outage, or restart their TTL.
//! - [`Keys::apply`] accepts anything in the log. Requests are checked before they are proposed ([`Op::validate`]).

mod absent;
mod auth;
mod celery;
mod changes;
mod cost;
mod event;
mod execution;
mod history;
mod import;
mod key_value;
mod leases;
pub mod limits;
mod locks;
mod ops;
mod outline;
mod partial_read;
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
mod watch_index;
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
    watches::{Interest, WatchId, WatchPoll, Watches},
};
pub use raftdeck_types::keys::{lock_limit, lock_value};
