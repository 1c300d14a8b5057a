//! Maps refusals to gRPC statuses, so that all services use the same code and message for each reason.
//!
//! | code | meaning |
//! |---|---|
//! | FAILED_PRECONDITION | not done: another node, or this one a moment later, may do it |
//! | RESOURCE_EXHAUSTED | not done: there is no room now |
//! | ABORTED | not done: the cluster cannot make this change |
//! | OUT_OF_RANGE | not done: the state of a job or of the cluster does not allow it |
//! | PERMISSION_DENIED | not done: this user may not do it |
//! | UNIMPLEMENTED | not done: a member of the cluster must be upgraded first |
//! | UNKNOWN | the outcome is unknown: it may be done, or be done later |

use std::time::Duration;

use raftdeck_jobs::{Invalid, SessionRefusal};
use raftdeck_platform::address_book::AddressBook;
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{Refused, low_disks};
use raftdeck_shared::{
    calls::invalid_value,
    client::{LEADER_HEADER, MEMBERS_HEADER, SESSION_EXPIRED, SESSION_HEADER},
    groups::{EPOCH_HEADER, GROUP_HEADER, GROUPS_HEADER},
};
use raftdeck_types::Subject;
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};

use crate::{context::GroupContext, handle::RequestError};

/// Returns the status for a failed request. With several groups, adds headers that help the client route its retry.
pub(crate) fn refused(context: &GroupContext, error: &RequestError) -> Status {
    if matches!(error, RequestError::QueueFull) {
        context.observer.counts.refusals.overloaded();
    }
    let mut status = status(context, error);
    if context.handles.len() > 1 {
        let epoch = context.table.borrow().as_ref().and_then(|table| Some(table.groups().get(&context.group)?.epoch.0));
        let headers = status.metadata_mut();
        headers.insert(GROUP_HEADER, context.group.0.into());
        headers.insert(GROUPS_HEADER, context.handles.len().into());
        headers.insert(EPOCH_HEADER, epoch.unwrap_or(0).into());
    }
    status
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
pub(crate) fn invalid(value: Invalid) -> Status {
    invalid_value(value.what.name(), value.to_string())
}

/// Converts a refusal from a dry run into an error that clients will not retry.
///
/// On an idempotent call, clients treat `ABORTED` as a leader change and retry until they time out.
pub(crate) fn non_retryable(status: Status) -> Status {
    if status.code() == Code::Aborted { Status::invalid_argument(status.message()) } else { status }
}

fn code(error: &RequestError) -> Code {
    match error {
        RequestError::Refused(
            Refused::NotLeader { .. }
            | Refused::NoMajority
            | Refused::Transferring { .. }
            | Refused::Superseded
            | Refused::AskAgain(_),
        ) => Code::FailedPrecondition,
        RequestError::Refused(Refused::NotNow(_) | Refused::LosesQuorum(_)) => Code::Aborted,
        RequestError::Refused(Refused::ForeignLease { .. }) => Code::PermissionDenied,
        RequestError::Refused(Refused::UnknownHandler(_)) => Code::InvalidArgument,
        RequestError::Refused(Refused::OlderRelease(_)) => Code::Unimplemented,
        RequestError::Refused(
            Refused::LowDisks(_) | Refused::NoMemory(..) | Refused::Overloaded { .. } | Refused::Full(_),
        )
        | RequestError::QueueFull => Code::ResourceExhausted,
        RequestError::Refused(Refused::Unknown) | RequestError::Stopping => Code::Unknown,
    }
}

fn status(context: &GroupContext, error: &RequestError) -> Status {
    let book = &context.book;
    let message = match error {
        RequestError::Refused(Refused::NotLeader { leader }) => {
            return not_leader(book, context.node, context.redirect(*leader));
        }
        RequestError::Refused(Refused::UnknownHandler(why)) => {
            return invalid_value(Subject::HandlerName.name(), why.clone());
        }
        RequestError::Refused(Refused::LosesQuorum(shortfall)) => {
            let voters = shortfall.describe(|node| book.name_of(node));
            format!("the change would leave {voters}; a removal can be forced")
        }
        RequestError::Refused(Refused::LowDisks(disks)) => low_disks(disks, |node| book.name_of(*node)),
        RequestError::Refused(Refused::NoMemory(used, holder)) => {
            let group =
                if context.handles.len() > 1 { format!("in group {}, ", context.group.0) } else { String::new() };
            group + &used.describe(book.name_of(used.node), holder.as_deref())
        }
        RequestError::Refused(_) | RequestError::QueueFull | RequestError::Stopping => error.to_string(),
    };
    Status::new(code(error), message)
}

/// Returns a redirect. Its headers give the API addresses of all members, and of the leader if it is known.
fn not_leader(book: &AddressBook, here: NodeId, leader: Option<NodeId>) -> Status {
    let mut header = MetadataMap::new();
    let members: Vec<String> = book.members().into_iter().map(|member| member.api).collect();
    if let Ok(members) = members.join(",").parse() {
        header.insert(MEMBERS_HEADER, members);
    }
    let here = book.name_of(here);
    let message = match leader.and_then(|id| book.find(id)) {
        Some(leader) => {
            if let Ok(address) = leader.api.parse() {
                header.insert(LEADER_HEADER, address);
            }
            format!("{here} is not the leader, {} is", leader.name)
        }
        None => format!("{here} knows no leader"),
    };
    Status::with_metadata(Code::FailedPrecondition, message, header)
}

/// Returns the status for a request that was not confirmed before its timeout.
pub(crate) fn unconfirmed(timeout: Duration) -> Status {
    let timeout = timeout.as_millis();
    Status::unknown(format!("no majority confirmed the request within {timeout} ms; its outcome is unknown"))
}

/// Returns the status for a read on a node that is shutting down.
pub(crate) fn stopping() -> Status {
    Status::unavailable("the node is stopping")
}

/// Returns the status for a call that its session refused, with the reason in a header.
pub(crate) fn session_refused(refusal: SessionRefusal) -> Status {
    let reason = match refusal {
        SessionRefusal::Expired { .. } => SESSION_EXPIRED,
        SessionRefusal::Overtaken { .. } => "overtaken",
        SessionRefusal::Reused { .. } => "reused",
    };
    let mut header = MetadataMap::new();
    header.insert(SESSION_HEADER, MetadataValue::from_static(reason));
    Status::with_metadata(Code::FailedPrecondition, refusal.to_string(), header)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients retry a change of members, placement, users or settings after `FAILED_PRECONDITION`, but not after
    /// `ABORTED`.
    #[test]
    fn a_request_that_fails_because_the_leader_changes_may_be_retried() {
        let target = NodeId(2);
        for refusal in [Refused::NoMajority, Refused::Transferring { target }, Refused::Superseded] {
            assert_eq!(code(&refusal.clone().into()), Code::FailedPrecondition, "{refusal}");
        }
        assert_eq!(code(&Refused::NotNow("n2 is no member".into()).into()), Code::Aborted);
    }
}
