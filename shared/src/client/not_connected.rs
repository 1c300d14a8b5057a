//! Diagnoses why a connection to a node failed.

use std::{error::Error, fmt, io, sync::Arc, time::Duration};

use rustls::{AlertDescription, CertificateError};
use tonic::{Code, Status};

use crate::wire::ProblemCause;

/// A connection failure that happened before any request was sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
#[non_exhaustive]
pub struct NotConnected {
    /// The probable cause.
    pub cause: ProblemCause,
    pub detail: String,
    /// Whether the node's certificate has expired, according to our clock.
    pub is_certificate_expired: bool,
}

impl NotConnected {
    pub fn new(cause: ProblemCause, detail: impl Into<String>) -> NotConnected {
        NotConnected { cause, detail: detail.into(), is_certificate_expired: false }
    }

    #[must_use]
    pub fn silent(limit: Duration) -> NotConnected {
        NotConnected::new(ProblemCause::NoAnswer, format!("no answer within {} ms", limit.as_millis()))
    }

    pub(super) fn insecure(cause: ProblemCause, why: impl fmt::Display) -> NotConnected {
        NotConnected::new(cause, format!("no secure connection: {why}"))
    }

    /// Classifies a TLS error. `if_closed` is the cause to report if the node simply closed the connection.
    pub(super) fn of_tls(error: &io::Error, if_closed: ProblemCause) -> NotConnected {
        use rustls::Error::{AlertReceived, General, InvalidCertificate, InvalidMessage};
        let certificate = |why: &dyn fmt::Display| NotConnected::insecure(ProblemCause::Certificate, why);
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
                certificate(&"no authority that this end trusts has signed the certificate of the node")
            }
            Some(InvalidCertificate(why)) => NotConnected {
                is_certificate_expired: matches!(
                    why,
                    CertificateError::Expired | CertificateError::ExpiredContext { .. }
                ),
                ..certificate(&format_args!("the certificate of the node is invalid: {why}"))
            },
            Some(AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError)) => {
                certificate(&"no authority that the node trusts has signed the certificate of this end")
            }
            Some(AlertReceived(AlertDescription::CertificateExpired)) => {
                certificate(&"by the clock of the node, the certificate of this end has expired or is not valid yet")
            }
            Some(General(why)) => NotConnected::insecure(ProblemCause::OtherCluster, why),
            Some(InvalidMessage(_)) => {
                NotConnected::insecure(ProblemCause::TlsMismatch, "the other end does not speak TLS")
            }
            Some(other) => certificate(other),
            None => NotConnected::insecure(if_closed, "the node closed the connection"),
        }
    }

    /// Returns the connection failure behind a status, if the request was never sent.
    #[must_use]
    pub fn in_status(status: &Status) -> Option<&NotConnected> {
        std::iter::successors(status.source(), |error| (*error).source()).find_map(|error| error.downcast_ref())
    }

    /// Works out the probable cause of a failed first call on a connection.
    #[must_use]
    pub fn of_first_call(status: &Status, has_tls: bool) -> NotConnected {
        if let Some(failure) = NotConnected::in_status(status) {
            return failure.clone();
        }
        let cause = match status.code() {
            Code::FailedPrecondition => ProblemCause::OtherCluster,
            Code::Unimplemented => {
                return NotConnected::new(ProblemCause::OtherCluster, "another service answers at this port");
            }
            Code::Unauthenticated | Code::PermissionDenied => ProblemCause::Certificate,
            Code::Unavailable | Code::Unknown | Code::Internal if !has_tls && status.source().is_some() => {
                let why = "the connection was closed; a cluster with TLS needs a certificate (--cert)";
                return NotConnected::new(ProblemCause::TlsMismatch, why);
            }
            Code::DeadlineExceeded | Code::Cancelled => ProblemCause::NoAnswer,
            _ => ProblemCause::Unspecified,
        };
        NotConnected::new(cause, super::describe(status))
    }

    /// Returns true if the other end is running, but one side rejects the other.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self.cause, ProblemCause::Certificate | ProblemCause::TlsMismatch | ProblemCause::OtherCluster)
    }

    /// Ranks the failure: a rejection is highest, then a closed port. Of several failures, we report the highest.
    pub(super) fn rank(&self) -> (bool, bool) {
        (self.is_refusal(), self.cause == ProblemCause::ClosedPort)
    }
}

impl From<NotConnected> for Status {
    fn from(failure: NotConnected) -> Status {
        let code = if failure.cause == ProblemCause::NoAnswer { Code::DeadlineExceeded } else { Code::Unavailable };
        let mut status = Status::new(code, failure.detail.clone());
        status.set_source(Arc::new(failure));
        status
    }
}
