//! The errors of client requests.

use std::error::Error as _;

use thiserror::Error;
use tonic::{Code, Status};

use super::NotConnected;
use crate::calls::CLUSTER_HEADER;

pub use crate::calls::{LEADER_HEADER, MEMBERS_HEADER, SESSION_HEADER};

/// The value of [`SESSION_HEADER`] for a session that the cluster no longer knows.
pub const SESSION_EXPIRED: &str = "expired";

/// Why a request failed. The variant tells the caller whether the request may have taken effect.
#[derive(Clone, Debug, Error)]
pub enum ClientError {
    /// The request had no effect, because it never reached a node that could execute it.
    #[error("{0}")]
    NotDone(String),
    /// The request had no effect, because a node refused it.
    #[error("{message}")]
    Refused {
        /// The kind of refusal.
        code: Code,
        /// A one-line reason, such as which value exceeded which limit.
        message: String,
    },
    /// The request was sent, but no reply came. It may have been executed, or may still be executed later.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl ClientError {
    /// Turns `Unknown` into `NotDone`. Use this when a preliminary read fails, since the operation itself was never
    /// sent.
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

/// Returns the reason if the request failed because a running node denied the caller access.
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

/// Returns true if a node refused the call because the client expects a different cluster.
#[must_use]
pub fn is_from_other_cluster(status: &Status) -> bool {
    status.metadata().contains_key(CLUSTER_HEADER)
}

/// Returns true if the request never reached a node of this cluster.
#[must_use]
pub fn never_sent(status: &Status) -> bool {
    NotConnected::in_status(status).is_some() || is_from_other_cluster(status)
}

/// Returns true if the connection failed, although the status code looks like a refusal. The node may then have
/// executed the call. Tonic maps two HTTP/2 errors to these codes, and only a status from the transport has a source.
pub(crate) fn is_failure_of_connection(status: &Status) -> bool {
    let looks_like_refusal = matches!(status.code(), Code::ResourceExhausted | Code::PermissionDenied);
    looks_like_refusal && status.source().is_some() && !never_sent(status)
}
