//! Routes for producers and operators: submit, read, cancel and retry jobs.

use std::time::Duration;

use axum::http::StatusCode;
use raftdeck_shared::{states, wire};
use raftdeck_types::limits;
use raftdeck_types::{JobState, duration};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    call::{self, HttpCall, Idempotency},
    error::Error,
    new_job::NewJob,
    progress::Progress,
    route::{Output, Route},
    values::{Nothing, State, non_empty, text_or_base64},
};

/// The maximum time that a request may wait for a job to finish.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /v1/jobs", "Submit", "Submit a job", submit),
        Route::new(
            "POST /v1/bulks",
            "SubmitBulk",
            "Submit up to 1000 jobs: all or none within each group",
            submit_bulk,
        ),
        Route::new("GET /v1/jobs/{id}", "Get", "Read a job, or wait for its end", get),
        Route::new("POST /v1/jobs/{id}/cancel", "Cancel", "Cancel a job", cancel),
        Route::new("POST /v1/jobs/{id}/retry", "Retry", "Run a waiting job now, or a failed one again", retry),
        Route::new("POST /v1/events/{name}", "Event", "Release the jobs that wait for an event", event),
    ]
}

#[derive(Serialize, JsonSchema)]
struct Submitted {
    id: u64,
    /// The state of the job when it was submitted.
    state: State,
    /// True if an existing job with the same idempotency key or unique key was returned.
    duplicate: bool,
}

impl From<wire::Submitted> for Submitted {
    fn from(job: wire::Submitted) -> Submitted {
        Submitted { id: job.id, state: job.state.into(), duplicate: job.duplicate }
    }
}

impl Output for Submitted {
    const CREATES: bool = true;

    fn created(&self) -> Option<String> {
        (!self.duplicate).then(|| format!("/v1/jobs/{}", self.id))
    }
}

/// Returns whether a submit is safe to resend. That is only the case if every job has an idempotency key.
fn idempotency(jobs: &[wire::NewJob]) -> Idempotency {
    if jobs.iter().any(|job| job.idempotency_key.is_empty()) {
        Idempotency::NotIdempotent
    } else {
        Idempotency::Idempotent
    }
}

async fn submit(call: HttpCall, job: NewJob) -> Result<Submitted, Error> {
    let job = job.into_wire(call.idempotency_key.clone())?;
    let idempotency = idempotency(std::slice::from_ref(&job));
    Ok(call
        .execute(wire::SubmitRequest { job: Some(job), session: None }, idempotency)
        .await?
        .job
        .unwrap_or_default()
        .into())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Bulk {
    /// The jobs to submit. With `Idempotency-Key`, each job's key is the header, `/`, and its position.
    #[schemars(length(min = 1, max = limits::BULK_JOBS_MAX))]
    jobs: Vec<NewJob>,
}

#[derive(Serialize, JsonSchema)]
struct SubmittedBulk {
    /// The submitted jobs, in request order.
    jobs: Vec<Submitted>,
}

impl Output for SubmittedBulk {}

async fn submit_bulk(call: HttpCall, Bulk { jobs }: Bulk) -> Result<SubmittedBulk, Error> {
    // Derive each job's key from the header and the job's position. An empty header stays empty, and is refused below.
    let key = |index| {
        call.idempotency_key.as_ref().map(|key| if key.is_empty() { String::new() } else { format!("{key}/{index}") })
    };
    let jobs =
        jobs.into_iter().enumerate().map(|(index, job)| job.into_wire(key(index))).collect::<Result<Vec<_>, _>>()?;
    let idempotency = idempotency(&jobs);
    let reply = call.execute(wire::SubmitBulkRequest { jobs, session: None }, idempotency).await?;
    Ok(SubmittedBulk { jobs: reply.jobs.into_iter().map(Into::into).collect() })
}

/// A job, as it is in a list.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Listed {
    id: u64,
    state: State,
    queue: String,
    handler: String,
    priority: u32,
    /// The number of attempts started so far.
    attempt: u32,
    max_attempts: u32,
    /// The error of the last attempt. If the job has completed: why it has no result.
    error: Option<String>,
    submitted_at_ms: u64,
    /// The earliest time at which the job may start.
    run_at_ms: u64,
    /// The start time of the last attempt.
    started_at_ms: Option<u64>,
    finished_at_ms: Option<u64>,
    /// The worker that is running the job.
    worker: Option<String>,
    /// The jobs, batches and events that the job waits for, such as `job 17`.
    waits_for: Vec<String>,
    /// The dependency in `waits_for` that caused the job to be cancelled.
    cancelled_by: Option<String>,
    batch: Option<String>,
    key: Option<String>,
    unique_key: Option<String>,
    schedule: Option<String>,
    /// The scheduled time of this run, if a schedule created the job.
    scheduled_at_ms: Option<u64>,
}

impl From<wire::Job> for Listed {
    fn from(job: wire::Job) -> Listed {
        Listed {
            id: job.id,
            state: job.state.into(),
            queue: job.queue,
            handler: job.handler,
            priority: job.priority,
            attempt: job.attempt,
            max_attempts: job.max_attempts,
            error: non_empty(job.error),
            submitted_at_ms: job.submitted_at_ms,
            run_at_ms: job.run_at_ms,
            started_at_ms: job.started_at_ms,
            finished_at_ms: job.finished_at_ms,
            worker: non_empty(job.worker),
            waits_for: job.waits_for,
            cancelled_by: non_empty(job.cancelled_by),
            batch: non_empty(job.batch),
            key: non_empty(job.key),
            unique_key: non_empty(job.unique_key),
            schedule: non_empty(job.schedule),
            scheduled_at_ms: job.scheduled_at_ms,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Job {
    #[serde(flatten)]
    listed: Listed,
    /// The payload as text, or null if it is not UTF-8.
    payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    /// The result as text. Null if the job has not completed, has no result, or the result is not UTF-8.
    result: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
    /// The progress that a worker has reported, or null.
    progress: Option<Progress>,
}

impl From<wire::Job> for Job {
    fn from(job: wire::Job) -> Job {
        let (payload, payload_base64) = text_or_base64(Some(job.payload.clone()));
        let (result, result_base64) = text_or_base64(job.result().ok().cloned());
        let progress = job.progress.as_deref().cloned().map(Into::into);
        Job { listed: job.into(), payload, payload_base64, result, result_base64, progress }
    }
}

impl Output for Job {}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Wait {
    /// Wait up to this long for the job to finish, at most `60s`.
    #[schemars(example = &"100ms")]
    wait: Option<String>,
}

async fn get(call: HttpCall, Wait { wait }: Wait) -> Result<Job, Error> {
    let wait = wait.map_or(Some(Duration::ZERO), |wait| duration::parse(&wait)).filter(|wait| *wait <= WAIT_MAX);
    let wait =
        wait.ok_or_else(|| Error::in_field("wait", format!("expected a duration such as 10s, at most {WAIT_MAX:?}")))?;
    let id = call.id()?;
    let deadline = Instant::now() + wait;
    // We keep waiting while the job is unfinished, and while there is no leader.
    let keeps_waiting = |read: &Result<wire::Job, Error>| match read {
        Ok(job) => !states::from_number(job.state).is_some_and(JobState::is_final),
        Err(error) => error.status == StatusCode::SERVICE_UNAVAILABLE,
    };
    let request = || {
        let wait_ms = duration::millis(deadline.saturating_duration_since(Instant::now()));
        wire::GetRequest { id, wait_ms, ..Default::default() }
    };
    // The leader does the waiting, but it may answer early, so poll until the deadline.
    let job = loop {
        let read = call::read(|| call.node.get(request())).await.map(|reply| reply.job.unwrap_or_default());
        if !keeps_waiting(&read) || Instant::now() >= deadline {
            break read?;
        }
        sleep(call::RETRY_DELAY).await;
    };
    Ok(job.into())
}

/// A job after a change.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Changed {
    pub(crate) id: u64,
    /// After a cancel, `running` means that its worker is asked to stop.
    pub(crate) state: State,
}

impl Output for Changed {}

async fn cancel(call: HttpCall, _: Nothing) -> Result<Changed, Error> {
    let id = call.id()?;
    let reply = call.execute(wire::CancelRequest { id, session: None }, Idempotency::Idempotent).await?;
    match states::from_number(reply.state) {
        Some(state @ (JobState::Completed | JobState::Discarded)) => {
            Err(Error::conflict(format!("job {id} is {state} already")))
        }
        _ => Ok(Changed { id, state: reply.state.into() }),
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Retry {
    /// Also retry dependent jobs that were cancelled by the failure.
    dependents: Option<bool>,
    /// Run the job now, ignoring its dependencies, missing results and its unique key.
    force: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct Retried {
    id: u64,
    /// The new state: `blocked` if the job waits for its dependencies again.
    state: State,
    /// True if the retry bypassed an unmet dependency.
    overrode: bool,
    /// The ids of dependent jobs that were also retried.
    dependents: Vec<u64>,
    /// For each dependent that stays cancelled, the reason.
    refused: Vec<String>,
}

impl Output for Retried {}

async fn retry(call: HttpCall, Retry { dependents, force }: Retry) -> Result<Retried, Error> {
    let id = call.id()?;
    let request = wire::RetryRequest { id, force: force == Some(true), ..Default::default() };
    let mut dependents_reply = wire::BulkReply::default();
    let reply = if dependents == Some(true) {
        dependents_reply = call
            .node
            .retry_dependents(wire::RetryDependentsRequest { retry: Some(request), ..Default::default() })
            .await?;
        dependents_reply.retry.take().unwrap_or_default()
    } else {
        call.execute(request, Idempotency::NotIdempotent).await?
    };
    // A refusal is a conflict, with one exception: the job was already retried, and the caller also asked to retry its
    // cancelled dependents.
    let is_only_for_dependents = dependents == Some(true) && reply.frees_dependents();
    if !reply.refused.is_empty() && !is_only_for_dependents {
        return Err(Error::conflict(reply.refused));
    }
    Ok(Retried {
        id,
        state: reply.state.into(),
        overrode: reply.overrode,
        dependents: dependents_reply.dependents,
        refused: dependents_reply.refusals.into_values().collect(),
    })
}

#[derive(Serialize, JsonSchema)]
struct Happened {
    /// The number of jobs that waited for it.
    waiting: u64,
}

impl Output for Happened {}

async fn event(call: HttpCall, _: Nothing) -> Result<Happened, Error> {
    let request = wire::EventRequest { name: call.path_parameter.clone(), session: None };
    Ok(Happened { waiting: call.execute(request, Idempotency::NotIdempotent).await?.waiting })
}
