//! Errors as HTTP status codes with a JSON body.

use axum::{
    http::{
        HeaderValue, StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use raftdeck_shared::calls::INVALID_HEADER;
use raftdeck_types::Subject;
use schemars::JsonSchema;
use serde::Serialize;
use tonic::{Code, Status};

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Error {
    #[serde(skip)]
    pub(crate) status: StatusCode,
    /// A one-sentence description of the error.
    pub(crate) error: String,
    /// The invalid field or parameter, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
}

impl Error {
    pub(crate) fn new(status: StatusCode, error: impl Into<String>) -> Error {
        Error { status, error: error.into(), field: None }
    }

    /// Returns a 400 error for an invalid field or parameter.
    pub(crate) fn in_field(field: &str, why: impl std::fmt::Display) -> Error {
        Error { status: StatusCode::BAD_REQUEST, error: format!("{field}: {why}"), field: Some(field.into()) }
    }

    /// Returns the error for a job whose state does not allow the request.
    pub(crate) fn conflict(why: String) -> Error {
        Error::new(StatusCode::CONFLICT, why)
    }
}

/// Returns the reply to a request that was refused before it reached a route.
#[must_use]
pub fn refusal(status: Status) -> Response {
    Error::from(status).into_response()
}

/// Maps a gRPC status code to an HTTP status. 503 says that nothing was done, and 504 that the outcome is unknown.
pub(crate) fn status_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::OutOfRange => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::FailedPrecondition | Code::Aborted | Code::Unimplemented => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => StatusCode::GATEWAY_TIMEOUT,
        Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Error {
        let code = status.code();
        let message = status.message();
        // For an invalid value, the node says in a header what was invalid. We translate that to the JSON field.
        let subject = status.metadata().get(INVALID_HEADER).and_then(|name| Subject::named(name.to_str().ok()?));
        match subject.zip(subject.and_then(Subject::http_field)) {
            Some((Subject::Payload | Subject::PayloadOfSchedule | Subject::SumOfPayloads | Subject::Result, field)) => {
                Error { field: Some(field.into()), ..Error::new(StatusCode::PAYLOAD_TOO_LARGE, message) }
            }
            // The message already names the field.
            Some((subject, field)) if subject.name().starts_with(field) => {
                Error { field: Some(field.into()), ..Error::new(StatusCode::BAD_REQUEST, message) }
            }
            Some((_, field)) => Error::in_field(field, message),
            None => Error::new(status_code(code), message),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(mut self) -> Response {
        self.error = raftdeck_shared::calls::cut_error(&self.error).into_owned();
        let json = serde_json::to_string(&self).expect("texts are JSON") + "\n";
        let mut response = (self.status, [(CONTENT_TYPE, "application/json")], json).into_response();
        let extra_header = match self.status {
            StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, "Bearer")),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => Some((RETRY_AFTER, "1")),
            _ => None,
        };
        if let Some((name, value)) = extra_header {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }
}
