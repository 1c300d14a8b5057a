//! The outcome of a job's last attempt, and of the job itself.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use raftdeck_state_machine::digest;
use raftdeck_types::{JobId, JobState, LeaseToken, LogTime, Millis};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub result: Bytes,
    /// The error of the last attempt. A completed job has one only if it has no result, and it then says why.
    pub error: Option<String>,
    /// The last accepted ack or fail, kept in order to answer repeats.
    pub settled: Option<Settlement>,
    pub finished_at_ms: Option<LogTime>,
    /// The job's position in the order in which jobs finished, starting at 1.
    pub finish_seq: Option<u64>,
}

/// An ack or fail that was accepted. We keep it so that a repeat of the request gets the same reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    pub token: LeaseToken,
    pub outcome: Outcome,
    /// Digest of the result or error. A request with a different digest is not a repeat.
    pub digest: u64,
    /// The job's state after the ack or fail.
    pub state: JobState,
}

/// How a worker ended an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Ack,
    Fail,
    /// An ack that arrived after someone had cancelled the job.
    AckAfterCancel,
}

impl Settlement {
    /// Returns the state that a finished job has for the jobs that were waiting for it. They follow an accepted
    /// cancellation, even if the job has completed all the same.
    pub(crate) fn state_for_dependents(settled: Option<Settlement>, state: JobState) -> JobState {
        let was_cancelled = settled.is_some_and(|settled| settled.outcome == Outcome::AckAfterCancel);
        if was_cancelled { JobState::Cancelled } else { state }
    }
}

/// An [`End`] that is allocated on first write. Inline, it would be a third of a job's size, and millions of waiting
/// jobs do not need one.
#[derive(Clone, Debug, Default, Eq)]
pub struct LazyEnd(Option<Box<End>>);

static EMPTY: End = End { result: Bytes::new(), error: None, settled: None, finished_at_ms: None, finish_seq: None };

impl Deref for LazyEnd {
    type Target = End;

    fn deref(&self) -> &End {
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl DerefMut for LazyEnd {
    fn deref_mut(&mut self) -> &mut End {
        self.0.get_or_insert_default()
    }
}

impl PartialEq for LazyEnd {
    fn eq(&self, other: &LazyEnd) -> bool {
        **self == **other
    }
}

impl Serialize for LazyEnd {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        End::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for LazyEnd {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LazyEnd, D::Error> {
        End::deserialize(deserializer).map(|end| LazyEnd((end != EMPTY).then(|| Box::new(end))))
    }
}

/// A worker's report that an attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub job: JobId,
    /// The token of the claim that leased the job.
    pub token: LeaseToken,
    pub error: String,
    /// How long to wait before the next attempt. Overrides the job's backoff.
    pub retry_after_ms: Option<Millis>,
    /// If true, the job is not retried even if it has attempts left.
    pub non_retryable: bool,
}

impl Failure {
    /// Hashes the failure, to recognise a repeated report for a lease.
    pub(crate) fn digest(&self) -> u64 {
        digest(&(&self.error, self.retry_after_ms, self.non_retryable))
    }
}

/// Hashes the result, to recognise a repeated ack of a lease.
pub(crate) fn ack_digest(result: &Bytes) -> u64 {
    digest(result)
}
