//! How an attempt at a job ends.

use std::{fmt, time::Duration};

use bytes::Bytes;

use super::lease::Stop;

/// The result of a job, or why it has none.
pub type Outcome = Result<Bytes, JobError>;

/// Why an attempt has no result. `?` turns any error into [`JobError::Retry`].
#[derive(Debug, PartialEq, Eq)]
pub enum JobError {
    /// The attempt has failed; the job is retried after its backoff.
    Retry(String),
    /// The attempt has failed; the job is retried after this time.
    RetryAfter(String, Duration),
    /// Another attempt is of no use.
    Discard(String),
    /// The job runs again after this time, and the attempt does not count.
    Snooze(Duration),
    /// The attempt has reached this time limit.
    TimedOut(Duration),
    /// The job had to stop.
    Stopped(Stop),
}

impl<E: fmt::Display> From<E> for JobError {
    fn from(error: E) -> JobError {
        JobError::Retry(error.to_string())
    }
}
