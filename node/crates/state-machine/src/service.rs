//! The contract between the log and a service.

use std::{error::Error, fmt};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{Call, DecodeError, EpochStart, LogFormat, Operation, Persisted, SessionId, SessionRefusal, Skipped};

/// A deterministic service, driven by the replicated log.
///
/// Every replica applies the same operations in the same order and must come to the same state, replies and events. So
/// nothing here may read a clock, draw a random number, do I/O, or iterate over an unordered collection: time, ids and
/// tokens follow from [`At`].
///
/// Several services share one log as the parts of a larger one: an enum of their operations, a struct of their states.
pub trait Service: Clone + fmt::Debug + Default + Send + 'static {
    type Op: Operation;
    type Reply: Clone + PartialEq + fmt::Debug + Send + From<SessionReply> + 'static;
    /// A change that an operation made, for observers.
    type Event: Clone + PartialEq + fmt::Debug + Send + From<SessionRefusal> + 'static;
    /// The numbers that belong to no table.
    type Meta: Meta;
    /// Large records that storage keeps in tables of their own.
    type Records: Clone + fmt::Debug + Send + 'static;
    /// Why the state in the database is not one that was written.
    type RestoreError: Error + Clone + PartialEq + Send + 'static;

    /// Applies one committed operation. Must accept whatever the log holds: an entry outlives the limits of the release
    /// that proposed it.
    fn apply(&mut self, call: &Call<Self::Op>, at: At, events: &mut Vec<Self::Event>) -> Self::Reply;

    /// The earliest time at which [`Operation::TICK`] would change something. May be in the past.
    fn next_due_ms(&self) -> Option<u64>;

    /// Grows by one for each few milliseconds of work in [`Service::apply`]. The replica then attends to its other inputs before it
    /// applies the next entry. It is not part of the replicated state.
    fn pieces_done(&self) -> u64 {
        0
    }

    /// The part of a reply that a session keeps, in case the call is sent again. `None` if the call changed nothing, so
    /// that it can run again.
    fn keep_reply(reply: &Self::Reply) -> Option<Vec<u8>>;

    /// The reply to a call that is sent again, made from the kept part and the index of the entry that ran the call.
    fn repeat_reply(&self, kept: &[u8], index: u64) -> Result<Self::Reply, DecodeError>;

    /// The memory that the service bounds by itself, and that no user can free.
    fn overhead_bytes(&self) -> u64 {
        0
    }

    /// Every table of this service: schema, writing, snapshots and restoring follow from this list.
    fn tables(&mut self) -> Vec<&mut dyn Persisted>;

    /// The records that changed since the last call.
    fn take_records(&mut self) -> Self::Records;

    /// About what storage will write for those records. An entry of a few bytes may change many.
    fn changed_bytes(&self) -> u64 {
        0
    }

    /// Records that these records are durable. Those that are not needed in memory may be dropped.
    fn records_persisted(&mut self, records: &Self::Records);

    /// Lets such records leave memory in part, although they are still in use, until the whole ones take at most `warm_bytes`.
    fn evict(&mut self, _records: &Self::Records, _warm_bytes: u64) {}

    /// The numbers of the values that have left memory, and must be back before an entry with this operation is applied.
    fn absent(&self, _op: &Self::Op) -> Vec<u64> {
        Vec::new()
    }

    /// Takes back such values. Others first leave memory until they take at most `warm_bytes`.
    fn load_values(&mut self, _values: &[(u64, Bytes)], _warm_bytes: u64) {}

    fn meta(&self, now_ms: u64, state_hash: u64) -> Self::Meta;

    /// Completes a service whose tables have been loaded.
    fn restore(&mut self, meta: &Self::Meta, records: Self::Records) -> Result<(), Self::RestoreError>;

    /// Takes over from another instance what is not part of the replicated state, such as the statistics of
    /// this node. Of what other replicas must agree on, nothing may depend on it.
    fn take_settings(&mut self, _from: &Self) {}

    /// An entry without operations was applied: the first of a new leader, or a new membership. Before it, clients may have found
    /// no leader for any time.
    fn leader_changed(&mut self) {}

    /// More time was skipped, or the machine is being restored. A service with leases keeps this, to know the steady time.
    fn set_skipped(&mut self, _skipped: Skipped) {}

    /// The log has reached a format, or the machine is being restored.
    fn set_format(&mut self, _format: LogFormat) {}

    /// Whether it has kept records under an older format, to which the defaults of a new log must not apply.
    fn has_history(&self) -> bool {
        false
    }

    /// Prepares an empty or a restored state for a new cluster, and leaves out `count` ids. See
    /// [`Machine::skip`](crate::Machine::skip).
    fn begin_new_cluster(&mut self, _count: u64) {}

    /// Raises the counters from which ids come. See [`Machine::await_epoch`](crate::Machine::await_epoch).
    fn begin_epoch(&mut self, _start: EpochStart) {}

    /// From now on, a token is the index of its entry plus this wrapping offset.
    fn set_token_offset(&mut self, _offset: u64) {}

    /// A hash of everything that replicas must agree on, with that of the machine mixed in.
    fn state_hash(&self, now_ms: u64, sessions_digest: u64) -> u64;
}

/// The log entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub struct At {
    pub index: u64,
    /// The log time: the greatest stamp so far.
    pub now_ms: u64,
}

/// A reply that comes from the machine instead of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionReply {
    Opened(SessionId),
    Refused(SessionRefusal),
}

/// The numbers of a machine that belong to no table.
pub trait Meta: Clone + PartialEq + fmt::Debug + Send + Serialize + DeserializeOwned + 'static {
    /// The log time.
    fn now_ms(&self) -> u64;

    /// The state hash that a restored machine must have.
    fn state_hash(&self) -> u64;
}
