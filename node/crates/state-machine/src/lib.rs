//! What every replicated service needs: the contract with the log, commands, client sessions, log time, and tables.
//!
//! ```text
//! Raft log ──> Replica ──> Machine ──> Service        jobs today; a key store, access control ... later
//!                          │  time and sessions       its own state, operations and rules
//!                          └> Changes ──> state database
//! ```
//!
//! A [`Service`] holds state and applies operations to it. The [`Machine`] around it does what is the same for every
//! service: it keeps the log time, runs each call of a client session once, and hands out the rows that changed. The
//! replica knows the machine and none of the rules inside.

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
    codec::{DecodeError, decode, decode_record, digest, encode, encode_record},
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
    skipped::Skipped,
    table::{Key, KeyKind, Persisted, Schema, Table, TableChanges, TableKey, Tracked},
    visits::visits,
};
