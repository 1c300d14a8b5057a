//! Why a request was not done, as a status code and JSON.

use axum::{
    http::{
        HeaderValue, StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use raftdeck_shared::calls::INVALID_HEADER;
use schemars::JsonSchema;
use serde::Serialize;
use tonic::{Code, Status};

/// The name of a value in [`INVALID_HEADER`], and the field that has the value.
const FIELDS: &[(&str, &str)] = &[
    ("handler name", "handler"),
    ("queue name", "queue"),
    ("queue", "queue"),
    ("number of partitions", "queue"),
    ("payload", "payload"),
    ("payload of a schedule", "payload"),
    ("sum of payloads", "payload"),
    ("result", "result"),
    ("priority", "priority"),
    ("run-at time", "run_at"),
    ("delay", "delay_ms"),
    ("snooze", "delay_ms"),
    ("number of attempts", "max_attempts"),
    ("execution timeout", "timeout_ms"),
    ("backoff", "retry_delay_ms"),
    ("expiry", "expires_ms"),
    ("idempotency key", "idempotency_key"),
    ("unique key", "unique.key"),
    ("end of a unique key", "unique.until"),
    ("period of a unique key", "unique.period_ms"),
    ("if-exists", "unique.if_exists"),
    ("if-failed", "after"),
    ("batch to wait for", "after"),
    ("number of conditions of a job", "after"),
    ("number of conditions of a suspended job", "after"),
    ("batch name", "batch"),
    ("key", "key"),
    ("weight", "weight"),
    ("lock name", "fence.lock"),
    ("bulk", "jobs"),
    ("worker name", "worker"),
    ("list of handlers", "handlers"),
    ("list of queues", "queues"),
    ("number of jobs to claim", "max_jobs"),
    ("lease", "lease_ms"),
    ("progress", "done"),
    ("step name", "step.name"),
    ("sum of steps", "step.value"),
    ("retry-after", "retry_after_ms"),
    ("schedule name", "name"),
    ("job of a schedule", "job"),
    ("time zone", "time_zone"),
    ("overlap", "overlap"),
    ("catch-up time", "catch_up_ms"),
    ("catch-up", "catch_up"),
    ("clock change", "clock_change"),
    ("jitter", "jitter_ms"),
    ("start time", "start"),
    ("end time", "end"),
    ("note", "note"),
    ("cron expression", "cron"),
    ("interval", "cron"),
    ("second", "cron"),
    ("minute", "cron"),
    ("hour", "cron"),
    ("day of the month", "cron"),
    ("day of the week", "cron"),
    ("month", "cron"),
];

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Error {
    #[serde(skip)]
    pub(crate) status: StatusCode,
    /// A one-sentence description of the error.
    error: String,
    /// The invalid field or parameter, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
}

impl Error {
    pub(crate) fn new(status: StatusCode, error: impl Into<String>) -> Error {
        Error { status, error: error.into(), field: None }
    }

    pub(crate) fn in_field(field: &str, why: impl std::fmt::Display) -> Error {
        Error { status: StatusCode::BAD_REQUEST, error: format!("{field}: {why}"), field: Some(field.into()) }
    }

    /// The job is not in a state that allows the request.
    pub(crate) fn conflict(why: String) -> Error {
        Error::new(StatusCode::CONFLICT, why)
    }
}

/// Returns the reply to a request that was refused before it reached a route.
#[must_use]
pub fn refusal(status: Status) -> Response {
    Error::from(status).into_response()
}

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
        let (code, message) = (status.code(), status.message());
        let invalid = status.metadata().get(INVALID_HEADER);
        match FIELDS.iter().find(|(value, _)| invalid.is_some_and(|invalid| invalid == value)) {
            Some((_, field @ ("payload" | "result"))) => {
                Error { status: StatusCode::PAYLOAD_TOO_LARGE, error: message.into(), field: Some((*field).into()) }
            }
            Some((value, field)) if value.starts_with(field) => {
                Error { field: Some((*field).into()), ..Error::new(StatusCode::BAD_REQUEST, message) }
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
        let advice = match self.status {
            StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, "Bearer")),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => Some((RETRY_AFTER, "1")),
            _ => None,
        };
        response.headers_mut().extend(advice.map(|(name, value)| (name, HeaderValue::from_static(value))));
        response
    }
}
