//! The interface between the replicated log and a service.

use std::{error::Error, fmt};

use bytes::Bytes;
use raftdeck_types::{LogTime, Millis};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Call, DecodeError, EpochStart, LogFormat, Operation, Persisted, Rewind, SessionId, SessionRefusal, Skipped,
};

/// A deterministic service, driven by the replicated log.
///
/// Every replica applies the same operations in the same order, and must produce the same state, replies and events. A
/// service must therefore never read a clock, draw a random number, do I/O or iterate over an unordered collection. It
/// derives time, ids and tokens from [`At`].
///
/// To share one log, several services are combined into one, with an enum of their operations and a struct of their
/// states.
pub trait Service: Clone + fmt::Debug + Default + Send + 'static {
    type Op: Operation;
    type Reply: Clone + PartialEq + fmt::Debug + Send + From<SessionReply> + 'static;
    /// A change that an operation made, for observers.
    type Event: Clone + PartialEq + fmt::Debug + Send + From<SessionRefusal> + 'static;
    /// The persisted values that are not part of any table.
    type Meta: Meta;
    /// Large records that storage keeps in tables of their own.
    type Records: Clone + fmt::Debug + Send + 'static;
    /// Why the state in the database differs from what was written.
    type RestoreError: Error + Clone + PartialEq + Send + 'static;

    /// Applies one committed operation. This must accept anything in the log, because the entry may have been proposed
    /// by a release with different limits.
    fn apply(&mut self, call: &Call<Self::Op>, at: At, events: &mut Vec<Self::Event>) -> Self::Reply;

    /// Returns the earliest time at which [`Operation::TICK`] would change something. May be in the past.
    fn next_due_ms(&self) -> Option<LogTime>;

    /// Returns a counter that increases by one for every few milliseconds of work in [`Service::apply`]. Whenever it
    /// has increased, the replica handles its other inputs before applying the next entry. The counter is not
    /// replicated.
    fn pieces_done(&self) -> u64 {
        0
    }

    /// Returns the part of a reply that the session stores in case the call is retried. Returns `None` if the call
    /// changed nothing and can simply run again.
    fn keep_reply(reply: &Self::Reply) -> Option<Vec<u8>>;

    /// Rebuilds the reply for a retried call from the stored part and the index of the entry that ran the call.
    fn repeat_reply(&self, kept: &[u8], index: u64) -> Result<Self::Reply, DecodeError>;

    /// Returns the memory that the service bounds on its own, and that users cannot free.
    fn overhead_bytes(&self) -> u64 {
        0
    }

    /// Returns all of the service's tables. The schema, writes, snapshots and restores are all driven by this list.
    fn tables(&mut self) -> Vec<&mut dyn Persisted>;

    /// Takes the records that have changed since the last call.
    fn take_records(&mut self) -> Self::Records;

    /// Estimates how many bytes storage will write for the changed records. A tiny entry may change many of them.
    fn changed_bytes(&self) -> u64 {
        0
    }

    /// Tells the service that these records are durable, so it may drop those that it does not need in memory.
    fn records_persisted(&mut self, records: &Self::Records);

    /// Evicts parts of durable records from memory, although the records are still in use. Stops once the records that
    /// remain fully in memory take at most `warm_bytes`.
    fn evict(&mut self, _records: &Self::Records, _warm_bytes: u64) {}

    /// Returns the ids of the evicted values that must be loaded before an entry with this operation is applied.
    fn absent(&self, _op: &Self::Op) -> Vec<u64> {
        Vec::new()
    }

    /// Loads evicted values back into memory, after evicting others down to `warm_bytes`.
    fn load_values(&mut self, _values: &[(u64, Bytes)], _warm_bytes: u64) {}

    /// Returns the values to persist outside of the tables, including the given log time and state hash.
    fn meta(&self, now: LogTime, state_hash: u64) -> Self::Meta;

    /// Finishes restoring a service whose tables have been loaded.
    fn restore(&mut self, meta: &Self::Meta, records: Self::Records) -> Result<(), Self::RestoreError>;

    /// Copies node-local state, such as statistics, from another instance. Replicated state must not depend on it.
    fn copy_local_state(&mut self, _from: &Self) {}

    /// Called for an entry without a command: a leader's first entry or a membership change. Clients may have been
    /// without a leader for any length of time before it.
    fn leader_changed(&mut self) {}

    /// Called when time is skipped, and during a restore. A service with leases needs this to compute steady time.
    fn set_skipped(&mut self, _skipped: Skipped) {}

    /// Called when log time has gone back. Steady time is not affected.
    fn rewind(&mut self, _rewind: Rewind) {}

    /// Called when log time has jumped forwards at an entry, beyond the time that is known to have passed.
    fn jump(&mut self, _at: At, _by_ms: Millis) {}

    /// Called when the log format is raised, and during a restore.
    fn set_format(&mut self, _format: LogFormat) {}

    /// Returns whether the service has records from an older format, to which a new log's defaults must not apply.
    fn has_history(&self) -> bool {
        false
    }

    /// Prepares an empty or restored state for a new cluster, and skips `count` ids. See
    /// [`Machine::skip`](crate::Machine::skip).
    fn begin_new_cluster(&mut self, _count: u64) {}

    /// Advances the service's id counters for a new epoch. See [`Machine::await_epoch`](crate::Machine::await_epoch).
    fn begin_epoch(&mut self, _start: EpochStart) {}

    /// Sets the (wrapping) offset to add to an entry's index to get its token.
    fn set_token_offset(&mut self, _offset: u64) {}

    /// Returns a hash of all state that replicas must agree on, mixing in the machine's own digest.
    fn state_hash(&self, now: LogTime, sessions_digest: u64) -> u64;
}

/// The log entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub struct At {
    pub index: u64,
    /// The log time. It only decreases with a [`Rewind`].
    pub now: LogTime,
}

/// A reply that comes from the machine instead of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionReply {
    Opened(SessionId),
    Refused(SessionRefusal),
}

/// The persisted values of a machine that are not part of any table.
pub trait Meta: Clone + PartialEq + fmt::Debug + Send + Serialize + DeserializeOwned + 'static {
    /// Returns the log time.
    fn now(&self) -> LogTime;

    /// Returns the state hash that a restored machine must have.
    fn state_hash(&self) -> u64;
}
