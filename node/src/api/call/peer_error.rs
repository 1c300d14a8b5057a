//! Converts between gRPC statuses and [`raftdeck_cross_group`] errors. The round trip preserves a status's code,
//! message and headers.

use raftdeck_cross_group::{Cause, NotDone, PeerError, Refusal, Unknown};
use raftdeck_jobs::Reply;
use raftdeck_shared::client::SESSION_HEADER;
use tonic::{Code, Status, metadata::AsciiMetadataKey};

pub(crate) fn to_status(error: PeerError) -> Status {
    let mut status = Status::new(code_of(error.cause), error.message);
    for (name, value) in error.headers {
        if let (Ok(name), Ok(value)) = (name.parse::<AsciiMetadataKey>(), value.parse()) {
            status.metadata_mut().append(name, value);
        }
    }
    status
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
pub(crate) fn from_status(status: Status) -> PeerError {
    let headers = status.metadata().as_ref().iter();
    let headers =
        headers.map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()));
    PeerError { headers: headers.collect(), ..PeerError::new(cause_of(&status), status.message()) }
}

/// Returns whether the call had no effect and is worth retrying.
pub(crate) fn is_not_done(status: &Status) -> bool {
    matches!(cause_of(status), Cause::NotDone(_))
}

/// Returns the status for a reply that does not match its operation.
pub(crate) fn unexpected(reply: &Reply) -> Status {
    to_status(raftdeck_cross_group::unexpected(reply))
}

fn code_of(cause: Cause) -> Code {
    match cause {
        Cause::NotDone(NotDone::NoLeader) | Cause::Refused(Refusal::Session) => Code::FailedPrecondition,
        Cause::NotDone(NotDone::Superseded) => Code::Aborted,
        Cause::LimitReached => Code::ResourceExhausted,
        Cause::OlderPeer => Code::Unimplemented,
        Cause::Unknown(Unknown::Unconfirmed) => Code::Unknown,
        Cause::Unknown(Unknown::Unreachable) => Code::Unavailable,
        Cause::Unknown(Unknown::TimedOut) => Code::DeadlineExceeded,
        Cause::Unknown(Unknown::Cancelled) => Code::Cancelled,
        Cause::Unknown(Unknown::Internal) => Code::Internal,
        Cause::Refused(Refusal::Invalid) => Code::InvalidArgument,
        Cause::Refused(Refusal::NotFound) => Code::NotFound,
        Cause::Refused(Refusal::AlreadyExists) => Code::AlreadyExists,
        Cause::Refused(Refusal::WrongState) => Code::OutOfRange,
        Cause::Refused(Refusal::Unauthenticated) => Code::Unauthenticated,
        Cause::Refused(Refusal::Denied) => Code::PermissionDenied,
        Cause::Refused(Refusal::DataLoss) => Code::DataLoss,
    }
}

fn cause_of(status: &Status) -> Cause {
    match status.code() {
        Code::FailedPrecondition if status.metadata().contains_key(SESSION_HEADER) => Cause::Refused(Refusal::Session),
        Code::FailedPrecondition => Cause::NotDone(NotDone::NoLeader),
        Code::Aborted => Cause::NotDone(NotDone::Superseded),
        Code::ResourceExhausted => Cause::LimitReached,
        Code::Unimplemented => Cause::OlderPeer,
        Code::Unknown | Code::Ok => Cause::Unknown(Unknown::Unconfirmed),
        Code::Unavailable => Cause::Unknown(Unknown::Unreachable),
        Code::DeadlineExceeded => Cause::Unknown(Unknown::TimedOut),
        Code::Cancelled => Cause::Unknown(Unknown::Cancelled),
        Code::Internal => Cause::Unknown(Unknown::Internal),
        Code::InvalidArgument => Cause::Refused(Refusal::Invalid),
        Code::NotFound => Cause::Refused(Refusal::NotFound),
        Code::AlreadyExists => Cause::Refused(Refusal::AlreadyExists),
        Code::OutOfRange => Cause::Refused(Refusal::WrongState),
        Code::Unauthenticated => Cause::Refused(Refusal::Unauthenticated),
        Code::PermissionDenied => Cause::Refused(Refusal::Denied),
        Code::DataLoss => Cause::Refused(Refusal::DataLoss),
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::client::{LEADER_HEADER, SESSION_EXPIRED};

    use super::*;

    #[test]
    fn a_status_keeps_its_code_text_and_headers() {
        for code in (1..=16).map(Code::from) {
            for header in [LEADER_HEADER, SESSION_HEADER] {
                let mut status = Status::new(code, "why");
                status.metadata_mut().insert(header, "some value".parse().unwrap());
                let back = to_status(from_status(status.clone()));
                assert_eq!((back.code(), back.message()), (code, "why"));
                assert_eq!(back.metadata().as_ref(), status.metadata().as_ref());
            }
        }
    }

    #[test]
    fn a_call_that_its_session_refuses_is_not_retried() {
        let mut status = Status::failed_precondition("why");
        assert!(is_not_done(&status));
        status.metadata_mut().insert(SESSION_HEADER, SESSION_EXPIRED.parse().unwrap());
        assert!(from_status(status).is_refused());
    }
}
