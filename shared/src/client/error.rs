//! How a request fails.

use std::error::Error as _;

use thiserror::Error;
use tonic::{Code, Status};

use super::NotConnected;
use crate::calls::CLUSTER_HEADER;

pub use crate::calls::{LEADER_HEADER, MEMBERS_HEADER, SESSION_HEADER};

/// The value of [`SESSION_HEADER`] for a session that the cluster no longer knows.
pub const SESSION_EXPIRED: &str = "expired";

/// A request without a reply.
#[derive(Clone, Debug, Error)]
pub enum ClientError {
    /// Nothing was done: the request reached no node that could decide it.
    #[error("{0}")]
    NotDone(String),
    /// Nothing was done: a node decided against it.
    #[error("{message}")]
    Refused {
        /// The kind of refusal.
        code: Code,
        /// One line: the thing, the limit, the value.
        message: String,
    },
    /// The request was sent and no reply came: it may have been done, or may be done later.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl ClientError {
    /// For a read that precedes an operation: whatever became of the read, the operation was not sent.
    pub(super) fn before_sending(self) -> ClientError {
        if let ClientError::Unknown(reason) = self { ClientError::NotDone(reason) } else { self }
    }

    pub(super) fn refused(status: &Status) -> ClientError {
        ClientError::Refused { code: status.code(), message: status.message().to_owned() }
    }
}

/// Describes a status in one line.
#[must_use]
pub fn describe(status: &Status) -> String {
    if let Some(failure) = NotConnected::in_status(status) {
        return failure.to_string();
    }
    match status.message().lines().next() {
        Some(line) if !line.is_empty() => line.to_owned(),
        Some(_) | None => status.code().description().to_owned(),
    }
}

/// Why a node that runs does not let the caller in, if that is how a request failed.
#[must_use]
pub fn refusal(status: &Status) -> Option<String> {
    if let Some(failure) = NotConnected::in_status(status).filter(|failure| failure.is_refusal()) {
        return Some(failure.to_string());
    }
    match status.code() {
        Code::Unauthenticated | Code::PermissionDenied => Some(status.message().to_owned()),
        Code::FailedPrecondition if is_from_other_cluster(status) => Some(status.message().to_owned()),
        _ => None,
    }
}

/// Whether a node has refused a call because the client expects another cluster.
#[must_use]
pub fn is_from_other_cluster(status: &Status) -> bool {
    status.metadata().contains_key(CLUSTER_HEADER)
}

/// Whether there was no connection to a node of the cluster, so that none can have seen the request.
#[must_use]
pub fn never_sent(status: &Status) -> bool {
    NotConnected::in_status(status).is_some() || is_from_other_cluster(status)
}

/// Whether a status looks like a node's refusal, but the connection has failed. Tonic reports two errors of HTTP/2 with these codes,
/// and only a status that the transport made has a source. The node may have executed the call.
pub(crate) fn is_failure_of_connection(status: &Status) -> bool {
    let looks_like_refusal = matches!(status.code(), Code::ResourceExhausted | Code::PermissionDenied);
    looks_like_refusal && status.source().is_some() && !never_sent(status)
}
