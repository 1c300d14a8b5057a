//! Converts between the state machine's types and the wire types.

use std::str::FromStr;

use bytes::Bytes;
use raftdeck_jobs::{
    Ack, Backoff, ClaimedJob, Failure, FinishedParent, Invalid, Job, JobId, JobState, Lease, LeaseRefusal, LeaseToken,
    MissingResult, NewJob, Progress, Renewed, Settled,
};
use raftdeck_shared::{query::error_line, states, wire};
use raftdeck_types::{LogTime, Millis, Subject};
use tonic::Status;

use crate::api::call::refusal::invalid;

/// Maximum length of the error shown for a group of jobs, or for a schedule's last job.
pub(super) const ERROR_CHARS: usize = 200;

/// Converts a new job, using defaults for any fields that the caller left out.
///
/// # Errors
/// Fails if the priority is out of range.
pub(super) fn new_job(job: wire::NewJob) -> Result<NewJob, Status> {
    let default = NewJob::default();
    let priority = match job.priority {
        None => default.priority,
        Some(n) => u8::try_from(n).map_err(|_| {
            invalid(Invalid { what: Subject::Priority, value: n.to_string(), limit: "the limit is 9".into() })
        })?,
    };
    Ok(NewJob {
        queue: if job.queue.is_empty() { default.queue } else { job.queue.into() },
        handler: job.handler.into(),
        priority,
        payload: job.payload.into(),
        run_at_ms: job.run_at_ms.map(LogTime),
        delay_ms: Millis(job.delay_ms),
        max_attempts: job.max_attempts.unwrap_or(default.max_attempts),
        timeout_ms: job.timeout_ms.map(Millis),
        backoff: job.retry_delay_ms.map_or(default.backoff, |delay_ms| Backoff::Fixed { delay_ms: Millis(delay_ms) }),
        idempotency_key: (!job.idempotency_key.is_empty()).then_some(job.idempotency_key),
    })
}

/// Parses an enum value by name. An empty name yields the default.
///
/// # Errors
/// Fails if the name is unknown.
pub(super) fn choice<T: Default + FromStr<Err = Invalid>>(word: &str) -> Result<T, Status> {
    if word.is_empty() {
        return Ok(T::default());
    }
    word.parse().map_err(invalid)
}

pub(super) fn progress(wire::Progress { steps, done, total, log }: wire::Progress) -> Box<Progress> {
    let steps = steps.into_iter().map(|step| (step.name.into(), step.value)).collect();
    Box::new(Progress { steps, done, total, log })
}

pub(super) fn lease(lease: Option<wire::LeaseRef>) -> Result<Lease, Status> {
    let lease = lease.ok_or_else(|| Status::invalid_argument("the request has no lease"))?;
    Ok(Lease { job: JobId(lease.job), token: LeaseToken(lease.token) })
}

pub(super) fn ack(ack: wire::Ack) -> Result<Ack, Status> {
    // A result that is too large is refused later. Its worker may not know of missing results, and would then take
    // them for empty ones in the job's dependents.
    let ack = if ack.lacks_result {
        wire::Ack::without_result(ack.lease, &String::from_utf8_lossy(&ack.result))
    } else {
        ack
    };
    let Lease { job, token } = lease(ack.lease)?;
    Ok(Ack { job, token, result: ack.result, lacks_result: ack.lacks_result })
}

pub(super) fn failure(failure: wire::Failure) -> Result<Failure, Status> {
    let Lease { job, token } = lease(failure.lease)?;
    let wire::Failure { mut error, retry_after_ms, non_retryable, .. } = failure;
    // Truncate instead of refusing. A refusal would lose the report, leaving the job to wait for its lease to expire.
    error.truncate(error.floor_char_boundary(raftdeck_types::limits::ERROR_BYTES_MAX));
    Ok(Failure { job, token, error, retry_after_ms: retry_after_ms.map(Millis), non_retryable })
}

/// Returns the job state with this number.
///
/// # Errors
/// Fails if this release does not know the state.
pub(super) fn known_state(number: i32) -> Result<JobState, Status> {
    let limit = JobState::ALL.len();
    let unknown = || Status::invalid_argument(format!("job state is {number}, the limits are 1 to {limit}"));
    states::from_number(number).ok_or_else(unknown)
}

/// Converts a claimed job into the message that its worker receives.
pub(super) fn claimed_to_wire(job: ClaimedJob, lease_ms: Millis) -> wire::ClaimedJob {
    let result_bytes: usize = job.parents.iter().flat_map(|parent| &parent.result).map(Bytes::len).sum();
    let parent = |FinishedParent { id, state, result, is_result_missing, is_optional, absent: _ }| wire::ParentJob {
        id: id.0,
        state: state.map_or(0, |state| state.number().into()),
        result,
        missing_result: if is_result_missing { MissingResult::of(id, result_bytes).to_string() } else { String::new() },
        result_is_optional: is_optional,
    };
    let (schedule, scheduled_at_ms) = job.scheduled.unzip();
    wire::ClaimedJob {
        id: job.id.0,
        token: job.token.0,
        attempt: job.attempt,
        max_attempts: job.max_attempts,
        lost_attempts: job.lost_attempts,
        deadline_ms: job.deadline_ms.0,
        timeout_ms: job.timeout_ms.unwrap_or_default().0,
        queue: job.queue.into(),
        handler: job.handler.into(),
        payload: job.payload.to_bytes(),
        lease_ms: lease_ms.0,
        backoff_ms: job.backoff_ms.0,
        schedule: schedule.unwrap_or_default().into(),
        scheduled_at_ms: scheduled_at_ms.map(u64::from),
        parents: job.parents.into_iter().map(parent).collect(),
        needs: job.needs.into_iter().map(Into::into).collect(),
        steps: job.steps.into_iter().map(|(name, value)| wire::Step { name: name.into(), value }).collect(),
    }
}

pub(super) fn renewal_to_wire(renewal: Result<Renewed, LeaseRefusal>) -> wire::LeaseRenewal {
    let (outcome, cancel_requested) = match renewal {
        Ok(renewed) => (wire::lease_renewal::Outcome::DeadlineMs(renewed.deadline_ms.0), renewed.cancel_requested),
        Err(refusal) => (wire::lease_renewal::Outcome::Refused(refusal.to_string()), false),
    };
    wire::LeaseRenewal { outcome: Some(outcome), cancel_requested }
}

pub(super) fn settled_to_wire(settled: Result<Settled, LeaseRefusal>) -> wire::Settled {
    match settled {
        Ok(Settled { state, repeated }) => {
            wire::Settled { state: state.number().into(), refused: String::new(), repeated_call: repeated }
        }
        Err(refusal) => wire::Settled { refused: refusal.to_string(), ..Default::default() },
    }
}

/// Returns the line of a job's error that says what went wrong.
pub(super) fn brief_error(job: &Job) -> String {
    error_line(job.end.error.as_deref().unwrap_or_default()).chars().take(ERROR_CHARS).collect()
}
