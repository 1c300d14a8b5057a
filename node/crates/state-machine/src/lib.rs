//! The framework for replicated services: the `Service` trait, commands, client sessions, log time and tables.
//!
//! ```text
//! Raft log ──> Replica ──> Machine ──> Service        jobs, keys, users, placement
//!                          │  time and sessions       its own state, operations and rules
//!                          └> Changes ──> state database
//! ```
//!
//! A [`Service`] holds state and applies operations to it. A [`Machine`] wraps the service and does the work common to
//! all services: it tracks log time, deduplicates the calls of client sessions, and collects the changed rows for
//! storage. The replica only talks to the machine, and knows nothing of the service's rules.

mod codec;
mod collections;
mod command;
mod epoch;
mod footprint;
mod format;
mod machine;
mod service;
mod sessions;
mod skipped;
mod table;
mod visits;

pub use self::{
    codec::{DecodeError, decode, decode_record, default_if_absent, digest, encode, encode_record},
    collections::{Map, Set, ValueMut},
    command::{Call, Command, Operation},
    epoch::EpochStart,
    footprint::{Footprint, tree_bytes},
    format::{Feature, LogFormat},
    machine::{Answer, Applied, Changes, Machine, RestoreError},
    service::{At, Meta, Service, SessionReply},
    sessions::{
        LastCall, SESSION_BYTES_MAX, SESSION_TTL_MS, SESSIONS_MAX, SessionCall, SessionEntry, SessionId, SessionLimits,
        SessionOwner, SessionRefusal,
    },
    skipped::{Rewind, Skipped},
    table::{Key, KeyKind, Persisted, Schema, Table, TableChanges, TableKey, Tracked},
    visits::visits,
};
