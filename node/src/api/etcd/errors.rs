//! Errors with the codes and texts of etcd. Clients recognize them by their text.

use raftdeck_keys::Refusal;
use tonic::{Code, Status};

pub fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub fn too_many() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

pub fn refused(refusal: Refusal) -> Status {
    use Refusal::*;
    let code = match refusal {
        Compacted | FutureRevision | LeaseTooLong => Code::OutOfRange,
        NoLease => Code::NotFound,
        NoSpace | AuthTooLarge | Busy => Code::ResourceExhausted,
        Corrupt => Code::DataLoss,
        Denied => Code::PermissionDenied,
        InvalidToken => Code::Unauthenticated,
        LeaseExists | AuthNotEnabled | NoUser | UserExists | NoRole | RoleExists | RoleNotGranted
        | PermissionNotGranted | NoRootUser | NoRootRole => Code::FailedPrecondition,
        NoKey | EmptyKey | HasValue | HasLease | TooManyActions | DuplicateKey | WrongPassword | EmptyUser
        | EmptyRole | NoPermissionGiven | RootIsNeeded | TooCostly | ReplyTooLarge => Code::InvalidArgument,
    };
    Status::new(code, refusal.to_string())
}

/// Whether an action was refused for its size, and can be done as a large one.
pub fn is_too_costly(status: &Status) -> bool {
    status.code() == Code::InvalidArgument && status.message() == Refusal::TooCostly.to_string()
}

/// Puts the error of gRPC's library in Go in the place of tonic's, for a request that is far too large.
pub fn as_in_go(status: &Status) -> Option<Status> {
    let sizes = status.message().strip_prefix("Error, decoded message length too large: found ")?;
    let (found, limit) = sizes.strip_suffix(" bytes")?.split_once(" bytes, the limit is: ")?;
    Some(Status::resource_exhausted(format!("grpc: received message larger than max ({found} vs. {limit})")))
}

pub fn reply_too_large(bytes: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!("grpc: trying to send message larger than max ({bytes} vs. {limit})"))
}
