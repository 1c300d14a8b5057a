//! Errors with the codes and texts of etcd. Clients recognize them by their text.

use raftdeck_keys::Refusal;
use tonic::{Code, Status};

pub(super) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(super) fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub(super) fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(super) fn too_many() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

pub(super) fn refused(refusal: Refusal) -> Status {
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
