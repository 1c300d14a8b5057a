//! The content of a log entry: a time stamp and calls.
//!
//! Calls that are waiting at the leader at the same time share an entry, and with it the cost of an entry: a row, its
//! checksums, and a round of consensus.
//!
//! Law: an id that is the index of a log entry is given once. The id of a session is the index of the entry that opened
//! it, so the call that opens a session has an entry of its own. For other ids, the service says which calls may share
//! an entry ([`Operation::may_follow`]).
//!
//! Format: version 1 has the stamp and one operation, version 2 also the session call, version 3 the stamp and any
//! number of operations with their session calls. A single call is still written as version 1 or 2. Version 4 is version 3
//! with [`Command::elapsed_ms`].

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{DecodeError, LogFormat, SessionCall, SessionId, SessionOwner, codec};

const ALONE: u8 = 1;
const IN_SESSION: u8 = 2;
const TOGETHER: u8 = 3;
const WITH_ELAPSED: u8 = 4;

/// An operation of a service, as it is written to the log.
pub trait Operation: Clone + PartialEq + fmt::Debug + Serialize + DeserializeOwned + Send + 'static {
    /// Lets time take effect. The leader proposes it when [`Service::next_due_ms`](crate::Service::next_due_ms) has
    /// come.
    const TICK: Self;

    /// The owner of the client session that this opens, if it opens one. The machine executes that, and the service never
    /// sees it.
    fn opens_session(&self) -> Option<SessionOwner>;

    /// The session that this opens under an id that is given. The machine executes that, too.
    fn joins_session(&self) -> Option<SessionId> {
        None
    }

    /// The format to which this raises the log. The machine executes that, and then gives the operation to the service.
    fn raises_format(&self) -> Option<LogFormat> {
        None
    }

    /// The digest of what the client asked for. A call that is sent again must have the same.
    fn request_digest(&self) -> u64 {
        codec::digest(self)
    }

    /// The bytes that the client sent, roughly.
    fn weight_bytes(&self) -> usize;

    /// The leader refuses this when the disks have less than this share, in percent, of the space that is to stay free. So 0 is
    /// for what must always be possible.
    fn free_space_percent(&self) -> u64;

    /// Whether this brings new work or data. Such an operation is the first to wait or to be refused.
    fn adds_data(&self) -> bool {
        self.free_space_percent() == 100
    }

    /// Whether this may come after `earlier` in the same entry.
    fn may_follow(&self, earlier: &Self) -> bool;

    /// Whether this needs an entry of its own.
    fn stands_alone(&self) -> bool {
        self.opens_session().is_some() || *self == Self::TICK
    }
}

/// One log entry for a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command<O> {
    /// The log time when the leader made the entry, unix milliseconds. The machine's time is the greatest stamp so far.
    pub stamp_ms: u64,
    /// The time that has certainly passed since the command before, if the stamps may differ by more. The rest is skipped: it
    /// does not count for leases.
    pub elapsed_ms: Option<u64>,
    /// What to do, in this order.
    pub calls: Vec<Call<O>>,
}

/// An operation, and its place in a client session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call<O> {
    pub op: O,
    /// A call of a session runs once, however often it is in the log.
    pub session: Option<SessionCall>,
}

impl<O: Operation> Command<O> {
    /// A command of a single call.
    pub fn of(stamp_ms: u64, op: impl Into<O>, session: Option<SessionCall>) -> Self {
        Self { stamp_ms, elapsed_ms: None, calls: vec![Call { op: op.into(), session }] }
    }

    /// Whether a call may be added. See the law at the head of this file.
    pub fn takes(&self, op: &O) -> bool {
        match self.calls.first() {
            None => true,
            Some(first) if first.op.stands_alone() || op.stands_alone() => false,
            Some(_) => self.calls.iter().all(|earlier| op.may_follow(&earlier.op)),
        }
    }

    /// The bytes of a log entry.
    pub fn encode(&self) -> Bytes {
        let stamp_ms = self.stamp_ms;
        let size_hint_bytes = self.calls.iter().map(|call| 64 + call.op.weight_bytes()).sum();
        let bytes = match (&self.calls[..], self.elapsed_ms) {
            ([Call { op, session: None }], None) => codec::encode_as(ALONE, &(stamp_ms, op), size_hint_bytes),
            ([Call { op, session: Some(session) }], None) => {
                codec::encode_as(IN_SESSION, &(stamp_ms, op, session), size_hint_bytes)
            }
            (calls, None) => codec::encode_as(TOGETHER, &(stamp_ms, calls), size_hint_bytes),
            (calls, Some(elapsed_ms)) => {
                codec::encode_as(WITH_ELAPSED, &(stamp_ms, elapsed_ms, calls), size_hint_bytes)
            }
        };
        bytes.into()
    }

    /// Reads a log entry.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let (version, body) = codec::version(bytes)?;
        match version {
            ALONE => {
                let (stamp_ms, op): (_, O) = codec::decode_body(body)?;
                Ok(Self::of(stamp_ms, op, None))
            }
            IN_SESSION => {
                let (stamp_ms, op, session): (_, O, _) = codec::decode_body(body)?;
                Ok(Self::of(stamp_ms, op, Some(session)))
            }
            TOGETHER => {
                let (stamp_ms, calls) = codec::decode_body(body)?;
                Ok(Self { stamp_ms, elapsed_ms: None, calls })
            }
            WITH_ELAPSED => {
                let (stamp_ms, elapsed_ms, calls) = codec::decode_body(body)?;
                Ok(Self { stamp_ms, elapsed_ms: Some(elapsed_ms), calls })
            }
            found => Err(DecodeError::UnknownVersion { found, known: WITH_ELAPSED }),
        }
    }
}
