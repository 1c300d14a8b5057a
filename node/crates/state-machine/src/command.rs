//! The content of a log entry: a time stamp and calls.
//!
//! Calls that are waiting at the leader at the same time share an entry, and with it the cost of an entry: a row, its
//! checksums, and a round of consensus.
//!
//! Invariant: an id that is the index of a log entry is given once. The id of a session is the index of the entry that opened
//! it, so the call that opens a session has an entry of its own. For other ids, the service says which calls may share
//! an entry ([`Operation::may_follow`]).
//!
//! Format: version 1 has the stamp and one operation, version 2 also the session call, version 3 the stamp and any
//! number of operations with their session calls. A single call is still written as version 1 or 2. Version 4 is version 3
//! with [`Command::elapsed_ms`].

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{DecodeError, LogFormat, SessionCall, SessionId, SessionOwner, codec};

const ALONE: u8 = 1;
const IN_SESSION: u8 = 2;
const TOGETHER: u8 = 3;
const WITH_ELAPSED: u8 = 4;

/// An operation of a service, as it is written to the log.
pub trait Operation: Clone + PartialEq + fmt::Debug + Send + 'static {
    /// What a call brings for the audit log.
    type Note: Clone + Eq + fmt::Debug + Send;

    /// Lets time take effect. The leader proposes it when [`Service::next_due_ms`](crate::Service::next_due_ms) has
    /// come.
    const TICK: Self;

    /// Writes a call without its session, in the oldest form that holds it.
    fn write<S: Serializer>(call: &Call<Self>, serializer: S) -> Result<S::Ok, S::Error>;

    /// Reads what any release has written for a call without its session.
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Call<Self>, D::Error>;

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
    fn request_digest(&self) -> u64;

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
pub struct Command<O: Operation> {
    /// The log time when the leader made the entry, unix milliseconds. The machine's time is the greatest stamp so far.
    pub stamp_ms: u64,
    /// The time that has certainly passed since the command before, if the stamps may differ by more. The rest is skipped: it
    /// does not count for leases.
    pub elapsed_ms: Option<u64>,
    /// What to do, in this order.
    pub calls: Vec<Call<O>>,
}

/// A request: an operation, with what is known about its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call<O: Operation> {
    pub op: O,
    /// A call of a session runs once, however often it is in the log.
    pub session: Option<SessionCall>,
    /// The user may use only its own leases, and pays for what it adds. The log keeps it only for the latter.
    pub user: Option<Arc<str>>,
    pub audit: Option<Box<O::Note>>,
}

impl<O: Operation> Call<O> {
    /// A call without a session, a user or a note.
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
    /// A command of a single call.
    pub fn of(stamp_ms: u64, op: impl Into<O>, session: Option<SessionCall>) -> Self {
        Self::of_call(stamp_ms, Call::of(op).in_session(session))
    }

    pub fn of_call(stamp_ms: u64, call: Call<O>) -> Self {
        Self { stamp_ms, elapsed_ms: None, calls: vec![call] }
    }

    /// Whether a call may be added. See the invariant at the head of this file.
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
        let bytes = match (&self.calls[..], self.elapsed_ms) {
            ([call @ Call { session: None, .. }], None) => codec::encode_as(ALONE, &(stamp_ms, WithoutSession(call))),
            ([call @ Call { session: Some(session), .. }], None) => {
                codec::encode_as(IN_SESSION, &(stamp_ms, WithoutSession(call), session))
            }
            (calls, None) => codec::encode_as(TOGETHER, &(stamp_ms, calls)),
            (calls, Some(elapsed_ms)) => codec::encode_as(WITH_ELAPSED, &(stamp_ms, elapsed_ms, calls)),
        };
        bytes.into()
    }

    /// Reads a log entry.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let (version, body) = codec::version(bytes)?;
        match version {
            ALONE => {
                let (stamp_ms, WithoutSession(call)) = codec::decode_body(body)?;
                Ok(Self::of_call(stamp_ms, call))
            }
            IN_SESSION => {
                let (stamp_ms, WithoutSession(call), session) = codec::decode_body(body)?;
                Ok(Self::of_call(stamp_ms, Call::in_session(call, Some(session))))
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
