//! The outcome of an attempt at a job.

use std::{fmt, time::Duration};

use bytes::Bytes;

use super::lease::Stop;

/// What a handler returns: the job's result, or the reason why there is none.
pub type Outcome = Result<Bytes, JobError>;

/// Why an attempt produced no result. `?` converts any error into [`JobError::Retry`].
#[derive(Debug, PartialEq, Eq)]
pub enum JobError {
    /// The attempt has failed; the job is retried after its backoff.
    Retry(String),
    /// The attempt has failed; the job is retried after this time.
    RetryAfter(String, Duration),
    /// The attempt has failed, and the job must not be retried.
    Discard(String),
    /// The job runs again after this time, and the attempt does not count.
    Snooze(Duration),
    /// The job's arguments do not fit this handler, so it has done nothing. The job waits for a newer worker without
    /// using an attempt, and is discarded with this reason after an hour.
    Misfit(String),
    /// The attempt exceeded this timeout.
    TimedOut(Duration),
    /// The worker had to stop the job.
    Stopped(Stop),
    /// The work has succeeded, but its result cannot be stored for this reason. The job completes without one.
    NoResult(String),
}

impl<E: fmt::Display> From<E> for JobError {
    fn from(error: E) -> JobError {
        JobError::Retry(error.to_string())
    }
}
