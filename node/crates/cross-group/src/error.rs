//! The error type for requests between groups. The server maps each cause to a gRPC code.

use raftdeck_jobs::Reply;

#[derive(Clone, Debug)]
pub struct PeerError {
    pub cause: Cause,
    pub message: String,
    /// Hints for the client, such as the leader's address. This crate just passes them along.
    pub headers: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A retry may succeed. Idempotent requests also report this after a timeout, when they may have been executed.
    NotDone(NotDone),
    /// The request was not executed because a limit was reached. It may succeed later.
    LimitReached,
    /// The request may or may not have been executed.
    Unknown(Unknown),
    /// A retry would fail in the same way.
    Refused(Refusal),
    /// The leader or another member of its group runs a release that does not support the request.
    OlderPeer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotDone {
    /// No leader accepted the request.
    NoLeader,
    /// The request lost to another change, such as an entry from a new leader.
    Superseded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unknown {
    Unconfirmed,
    Unreachable,
    TimedOut,
    Cancelled,
    Internal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Invalid,
    NotFound,
    AlreadyExists,
    /// The state of a job or of the cluster does not allow the request.
    WrongState,
    /// The session has expired, or does not allow this call.
    Session,
    Unauthenticated,
    Denied,
    DataLoss,
}

impl PeerError {
    pub fn new(cause: Cause, message: impl Into<String>) -> PeerError {
        PeerError { cause, message: message.into(), headers: Vec::new() }
    }

    pub fn not_done(message: impl Into<String>) -> PeerError {
        PeerError::new(Cause::NotDone(NotDone::NoLeader), message)
    }

    pub fn unknown(message: impl Into<String>) -> PeerError {
        PeerError::new(Cause::Unknown(Unknown::Unconfirmed), message)
    }

    pub fn invalid(message: impl Into<String>) -> PeerError {
        PeerError::new(Cause::Refused(Refusal::Invalid), message)
    }

    pub fn is_not_done(&self) -> bool {
        matches!(self.cause, Cause::NotDone(_))
    }

    pub fn is_unknown(&self) -> bool {
        matches!(self.cause, Cause::Unknown(_))
    }

    pub fn is_refused(&self) -> bool {
        matches!(self.cause, Cause::Refused(_))
    }
}

pub fn unexpected(reply: &Reply) -> PeerError {
    let message = format!("the state machine replied to another operation: {reply:?}");
    PeerError::new(Cause::Unknown(Unknown::Internal), message)
}
