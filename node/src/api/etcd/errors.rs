//! Errors with etcd's codes and messages, since clients match on the text. Within the node, each status also keeps its
//! typed cause.

use std::{error::Error, sync::Arc};

use raftdeck_keys::Refusal;
use tonic::{Code, Status};

#[derive(Debug, thiserror::Error)]
#[error("etcdserver: no leader")]
struct NoLeader;

fn caused_by(code: Code, cause: impl Error + Send + Sync + 'static) -> Status {
    let mut status = Status::new(code, cause.to_string());
    status.set_source(Arc::new(cause));
    status
}

pub(crate) fn no_leader() -> Status {
    caused_by(Code::Unavailable, NoLeader)
}

pub(crate) fn is_no_leader(status: &Status) -> bool {
    status.source().is_some_and(|cause| cause.is::<NoLeader>())
}

pub(crate) fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub(crate) fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(crate) fn too_many() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

/// Converts the store's refusal to a status with the code that etcd uses for it.
pub(crate) fn refused(refusal: Refusal) -> Status {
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
    caused_by(code, refusal)
}

/// Returns whether an action was refused for its size, in which case it can be retried as `Op::Large`.
pub(crate) fn is_too_costly(status: &Status) -> bool {
    status.source().and_then(|cause| cause.downcast_ref()) == Some(&Refusal::TooCostly)
}

/// Translates tonic's error for an oversized request into the error that grpc-go returns.
pub(crate) fn to_grpc_go_error(status: &Status) -> Option<Status> {
    let sizes = status.message().strip_prefix("Error, decoded message length too large: found ")?;
    let (found, limit) = sizes.strip_suffix(" bytes")?.split_once(" bytes, the limit is: ")?;
    Some(Status::resource_exhausted(format!("grpc: received message larger than max ({found} vs. {limit})")))
}

pub(crate) fn reply_too_large(bytes: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!("grpc: trying to send message larger than max ({bytes} vs. {limit})"))
}
