//! Why a leader has given no reply.

use raftdeck_jobs::Reply;
use raftdeck_shared::client::SESSION_HEADER;
use tonic::{Code, Status};

/// Each kind has the status that a client gets for it.
#[derive(Clone, Debug)]
pub enum PeerError {
    /// Another attempt may succeed. A request that may be repeated also ends so after a timeout, when it may have been done.
    Retryable(Status),
    /// It was not done, and may be when there is room.
    NoRoom(Status),
    /// It may have been done.
    Unknown(Status),
    Refused(Status),
    /// The leader, or a member of its group, runs a release that does not know the request.
    OlderPeer(Status),
}

impl From<Status> for PeerError {
    fn from(status: Status) -> PeerError {
        match status.code() {
            _ if is_not_done(&status) => PeerError::Retryable(status),
            _ if is_unknown(&status) => PeerError::Unknown(status),
            Code::ResourceExhausted => PeerError::NoRoom(status),
            Code::Unimplemented => PeerError::OlderPeer(status),
            _ => PeerError::Refused(status),
        }
    }
}

impl From<PeerError> for Status {
    fn from(error: PeerError) -> Status {
        use PeerError::{NoRoom, OlderPeer, Refused, Retryable, Unknown};
        let (Retryable(status) | NoRoom(status) | Unknown(status) | Refused(status) | OlderPeer(status)) = error;
        status
    }
}

/// Whether nothing was done, and another attempt may succeed.
pub fn is_not_done(status: &Status) -> bool {
    matches!(status.code(), Code::FailedPrecondition | Code::Aborted) && !status.metadata().contains_key(SESSION_HEADER)
}

/// Whether the request may have been done.
pub fn is_unknown(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unknown | Code::Unavailable | Code::Internal | Code::DeadlineExceeded | Code::Cancelled
    )
}

pub fn unexpected(reply: &Reply) -> Status {
    Status::internal(format!("the state machine replied to another operation: {reply:?}"))
}
