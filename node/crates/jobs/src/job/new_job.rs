//! A job as a client submits it, its validation, and the reply that the client gets.

use raftdeck_state_machine::digest;
use raftdeck_types::{
    JobId, JobState, LogTime, Millis, Name, Subject, queue_name,
    validation::{Invalid, at_most, between, name},
};
use serde::{Deserialize, Serialize};

use super::{backoff::Backoff, options::JobOption, payload::Payload};
use crate::limits::{
    ATTEMPTS_MAX, DELAY_MS_MAX, KEY_BYTES_MAX, PAYLOAD_BYTES_MAX, PRIORITY_MAX, RETRY_MS_MAX, RUN_AT_MS_MAX,
    TIMEOUT_MS_MAX,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewJob {
    pub queue: Name,
    pub handler: Name,
    /// 0 runs first, 9 last.
    pub priority: u8,
    /// The input of the handler.
    pub payload: Payload,
    /// The earliest time at which the job may run, in Unix milliseconds.
    pub run_at_ms: Option<LogTime>,
    /// How long after the submit the job may run at the earliest.
    pub delay_ms: Millis,
    /// The maximum number of attempts. Expired leases and timeouts count as attempts.
    pub max_attempts: u32,
    /// How long an attempt may take, regardless of heartbeats.
    pub timeout_ms: Option<Millis>,
    pub backoff: Backoff,
    /// A second submit with the same key gets the first submit's reply, and creates no job.
    pub idempotency_key: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submitted {
    pub id: JobId,
    /// The job's initial state.
    pub state: JobState,
    /// The index of the log entry that created the job.
    pub index: u64,
    /// True if no job was created, because an earlier submit used the same idempotency key or unique key.
    pub duplicate: bool,
}

impl Default for NewJob {
    fn default() -> Self {
        Self {
            queue: "default".into(),
            handler: Name::default(),
            priority: 5,
            payload: Payload::default(),
            run_at_ms: None,
            delay_ms: Millis::ZERO,
            max_attempts: 25,
            timeout_ms: None,
            backoff: Backoff::default(),
            idempotency_key: None,
        }
    }
}

impl NewJob {
    pub fn validate(&self) -> Result<(), Invalid> {
        queue_name(Subject::QueueName, &self.queue)?;
        name(Subject::HandlerName, &self.handler)?;
        at_most(Subject::Priority, self.priority, PRIORITY_MAX, "")?;
        at_most(Subject::Payload, self.payload.len(), PAYLOAD_BYTES_MAX, " bytes")?;
        at_most(Subject::Delay, self.delay_ms, DELAY_MS_MAX, " ms")?;
        at_most(Subject::RunAtTime, self.run_at_ms.unwrap_or(LogTime::ZERO), RUN_AT_MS_MAX, " ms")?;
        if self.run_at_ms.is_some() && self.delay_ms > Millis::ZERO {
            let value = format!("{} ms beside a run-at time", self.delay_ms);
            return Err(Invalid { what: Subject::Delay, value, limit: "only one of the two may be given".into() });
        }
        between(Subject::NumberOfAttempts, self.max_attempts, 1, ATTEMPTS_MAX, "")?;
        if let Some(timeout_ms) = self.timeout_ms {
            between(Subject::ExecutionTimeout, timeout_ms, Millis(1), TIMEOUT_MS_MAX, " ms")?;
        }
        match self.backoff {
            Backoff::Polynomial => {}
            Backoff::Fixed { delay_ms } => at_most(Subject::Backoff, delay_ms, RETRY_MS_MAX, " ms")?,
        }
        self.idempotency_key.as_deref().map_or(Ok(()), validate_key)
    }

    /// Hashes the request, excluding its idempotency key.
    pub fn digest(&self, options: &[JobOption]) -> u64 {
        for option in options {
            if let JobOption::Requested(digest) = option {
                return *digest;
            }
        }
        let NewJob {
            queue,
            handler,
            priority,
            payload,
            run_at_ms,
            delay_ms,
            max_attempts,
            timeout_ms,
            backoff,
            idempotency_key: _,
        } = self;
        let job = digest(&(queue, handler, priority, payload, run_at_ms, delay_ms, max_attempts, timeout_ms, backoff));
        if options.is_empty() { job } else { digest(&(job, options)) }
    }

    /// Returns whether the job has neither a delay nor a run-at time.
    pub(crate) fn is_due(&self) -> bool {
        self.delay_ms == Millis::ZERO && self.run_at_ms.is_none()
    }

    /// Estimates the job's size in a request. The constant stands for its fixed-size fields.
    pub(crate) fn weight_bytes(&self) -> usize {
        let names = self.queue.len() + self.handler.len() + self.idempotency_key.as_ref().map_or(0, String::len);
        48 + names + self.payload.len()
    }
}

fn validate_key(value: &str) -> Result<(), Invalid> {
    let what = Subject::IdempotencyKey;
    if value.is_empty() {
        return Err(Invalid { what, value: "empty".into(), limit: "at least one character is needed".into() });
    }
    at_most(what, value.len(), KEY_BYTES_MAX, " bytes")?;
    if value.chars().any(char::is_control) {
        let limit = "control characters are not allowed".into();
        return Err(Invalid { what, value: format!("{value:?}"), limit });
    }
    Ok(())
}
