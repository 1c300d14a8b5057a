//! A command is the content of a log entry: a timestamp and a batch of calls.
//!
//! The leader batches concurrent calls into one entry, so that they share the cost of a row, its checksums and a round
//! of consensus.
//!
//! Invariant: an id derived from a log index is issued only once. A session's id comes from the index of the entry that
//! opened it, so a call that opens a session gets an entry to itself. For other ids, the service decides which calls
//! may share an entry ([`Operation::may_follow`]).
//!
//! Format: version 1 has the timestamp and one operation. Version 2 adds the session call. Version 3 has the timestamp
//! and any number of operations with their session calls. Version 4 adds [`Command::elapsed_ms`] to version 3. We
//! always write the lowest version that fits.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use raftdeck_types::{Millis, Stamp};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{DecodeError, LogFormat, SessionCall, SessionId, SessionOwner, codec};

// The format versions of a command. See the module comment.
const SINGLE_CALL: u8 = 1;
const SINGLE_SESSION_CALL: u8 = 2;
const BATCH: u8 = 3;
const BATCH_WITH_ELAPSED: u8 = 4;

/// An operation of a service, as it is written to the log.
pub trait Operation: Clone + PartialEq + fmt::Debug + Send + 'static {
    /// The data that a call carries for the audit log.
    type Note: Clone + Eq + fmt::Debug + Send;

    /// The operation that runs time-driven work. The leader proposes it once
    /// [`Service::next_due_ms`](crate::Service::next_due_ms) is reached.
    const TICK: Self;

    /// Serialises a call without its session, using the oldest format that can represent it.
    fn write<S: Serializer>(call: &Call<Self>, serializer: S) -> Result<S::Ok, S::Error>;

    /// Deserialises a call without its session, as written by any release.
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Call<Self>, D::Error>;

    /// If this operation opens a client session, returns the session's owner. The machine handles such an operation
    /// itself, and the service never sees it.
    fn opens_session(&self) -> Option<SessionOwner>;

    /// If this operation opens a session with a given id, returns that id. The machine handles this too.
    fn joins_session(&self) -> Option<SessionId> {
        None
    }

    /// If this operation raises the log format, returns the new format. The machine raises it, then calls the service.
    fn raises_format(&self) -> Option<LogFormat> {
        None
    }

    /// If this operation sets log time back, returns the new [stamp offset](crate::Machine::stamp_offset_ms). The
    /// machine applies it before any call of the entry.
    fn raises_stamp_offset(&self) -> Option<Millis> {
        None
    }

    /// Returns a digest of the client's request. A retry of the call must have the same digest.
    fn request_digest(&self) -> u64;

    /// Returns the approximate size of the request.
    fn weight_bytes(&self) -> usize;

    /// Returns how much free disk space this operation requires, as a percentage of the space that should stay free.
    /// The leader refuses the operation if the disks have less. Use 0 for operations that must always be possible.
    fn free_space_percent(&self) -> u64;

    /// Returns whether this operation adds work or data. Under backpressure, these are delayed or refused first.
    fn adds_data(&self) -> bool {
        self.free_space_percent() == 100
    }

    /// Returns whether this operation may come after `earlier` in the same entry.
    fn may_follow(&self, earlier: &Self) -> bool;

    /// Returns whether this operation needs an entry to itself.
    fn stands_alone(&self) -> bool {
        self.opens_session().is_some() || *self == Self::TICK
    }
}

/// The content of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command<O: Operation> {
    /// The leader's log time when it created the entry, in Unix milliseconds, plus the
    /// [stamp offset](crate::Machine::stamp_offset_ms). A machine goes by the highest stamp so far.
    pub stamp_ms: Stamp,
    /// The time that is known to have passed since the previous command. The leader sets this if the two timestamps may
    /// be further apart than that, such as after a clock jump. The excess is [`Skipped`](crate::Skipped), and does not
    /// count against leases.
    pub elapsed_ms: Option<Millis>,
    /// The calls to apply, in order.
    pub calls: Vec<Call<O>>,
}

/// An operation together with what we know about its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call<O: Operation> {
    pub op: O,
    /// If set, the call runs only once, even if it appears in the log several times.
    pub session: Option<SessionCall>,
    /// The calling user, who may use only their own leases and is charged for the data they add. The log stores the
    /// user only where it is needed for charging.
    pub user: Option<Arc<str>>,
    pub audit: Option<Box<O::Note>>,
}

impl<O: Operation> Call<O> {
    /// Creates a call without a session, user or audit note.
    pub fn of(op: impl Into<O>) -> Self {
        Self { op: op.into(), session: None, user: None, audit: None }
    }

    #[must_use]
    pub fn in_session(self, session: Option<SessionCall>) -> Self {
        Self { session, ..self }
    }

    #[must_use]
    pub fn by(self, user: &str) -> Self {
        Self { user: Some(user.into()), ..self }
    }
}

impl<O: Operation> From<O> for Call<O> {
    fn from(op: O) -> Self {
        Self::of(op)
    }
}

/// The part of a call that its [`Operation`] encodes.
struct WithoutSession<C>(C);

impl<O: Operation> Serialize for WithoutSession<&Call<O>> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        O::write(self.0, serializer)
    }
}

impl<'de, O: Operation> Deserialize<'de> for WithoutSession<Call<O>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        O::read(deserializer).map(WithoutSession)
    }
}

impl<O: Operation> Serialize for Call<O> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (WithoutSession(self), self.session).serialize(serializer)
    }
}

impl<'de, O: Operation> Deserialize<'de> for Call<O> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (WithoutSession::<Self>(call), session) = Deserialize::deserialize(deserializer)?;
        Ok(call.in_session(session))
    }
}

impl<O: Operation> Command<O> {
    /// Creates a command with a single call.
    pub fn of(stamp_ms: Stamp, op: impl Into<O>, session: Option<SessionCall>) -> Self {
        Self::of_call(stamp_ms, Call::of(op).in_session(session))
    }

    pub fn of_call(stamp_ms: Stamp, call: Call<O>) -> Self {
        Self { stamp_ms, elapsed_ms: None, calls: vec![call] }
    }

    /// Returns whether `op` may be added to this command. See the invariant at the top of this file.
    pub fn can_append(&self, op: &O) -> bool {
        match self.calls.first() {
            None => true,
            Some(first) if first.op.stands_alone() || op.stands_alone() => false,
            Some(_) => self.calls.iter().all(|earlier| op.may_follow(&earlier.op)),
        }
    }

    /// Encodes the command as the payload of a log entry.
    pub fn encode(&self) -> Bytes {
        let stamp_ms = self.stamp_ms;
        let bytes = match (&self.calls[..], self.elapsed_ms) {
            ([call @ Call { session: None, .. }], None) => {
                codec::encode_as(SINGLE_CALL, &(stamp_ms, WithoutSession(call)))
            }
            ([call @ Call { session: Some(session), .. }], None) => {
                codec::encode_as(SINGLE_SESSION_CALL, &(stamp_ms, WithoutSession(call), session))
            }
            (calls, None) => codec::encode_as(BATCH, &(stamp_ms, calls)),
            (calls, Some(elapsed_ms)) => codec::encode_as(BATCH_WITH_ELAPSED, &(stamp_ms, elapsed_ms, calls)),
        };
        bytes.into()
    }

    /// Decodes the payload of a log entry.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let (version, body) = codec::version(bytes)?;
        match version {
            SINGLE_CALL => {
                let (stamp_ms, WithoutSession(call)) = codec::decode_body(body)?;
                Ok(Self::of_call(stamp_ms, call))
            }
            SINGLE_SESSION_CALL => {
                let (stamp_ms, WithoutSession(call), session) = codec::decode_body(body)?;
                Ok(Self::of_call(stamp_ms, Call::in_session(call, Some(session))))
            }
            BATCH => {
                let (stamp_ms, calls) = codec::decode_body(body)?;
                Ok(Self { stamp_ms, elapsed_ms: None, calls })
            }
            BATCH_WITH_ELAPSED => {
                let (stamp_ms, elapsed_ms, calls) = codec::decode_body(body)?;
                Ok(Self { stamp_ms, elapsed_ms: Some(elapsed_ms), calls })
            }
            found => Err(DecodeError::UnknownVersion { found, known: BATCH_WITH_ELAPSED }),
        }
    }
}
