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
//!
//! | file | content |
//! |---|---|
//! | `service` | the contract that a service fulfils |
//! | `machine` | applies commands: log time, sessions, then the service |
//! | `command` | the content of a log entry: a time stamp and calls |
//! | `sessions` | client sessions: a call that arrives twice runs once |
//! | `skipped` | steady time, by which leases run: log time without its steps |
//! | `table` | tables in memory that know which of their rows changed |
//! | `codec` | values as bytes, and their digests |

mod codec;
mod command;
mod machine;
mod service;
mod sessions;
mod skipped;
mod table;

pub use codec::{DecodeError, decode, decode_record, digest, encode, encode_record};
pub use command::{Call, Command, ELAPSED_FORMAT, Operation};
pub use machine::{Answer, Applied, Changes, Machine, RestoreError};
pub use service::{Admission, At, Meta, Service, SessionReply, Waitlist};
pub use sessions::{
    LastCall, SESSION_BYTES_MAX, SESSION_TTL_MS, SESSIONS_MAX, SessionCall, SessionEntry, SessionId, SessionLimits,
    SessionOwner, SessionRefusal,
};
pub use skipped::Skipped;
pub use table::{Key, KeyKind, Persisted, Schema, Table, TableChanges, TableKey, Tracked};
