//! The routes of producers and operators: submit, read, cancel and retry jobs.

use std::time::Duration;

use axum::http::StatusCode;
use raftdeck_shared::{
    client::{ClientError, Revived},
    ids::JobId,
    states, wire,
};
use raftdeck_types::{JobState, duration};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    call::{Call, LEADER_WITHIN, Repeated},
    error::Error,
    new_job::NewJob,
    route::{Output, Route},
    values::{Nothing, State, some, text_or_base64},
};

/// Longest wait for the end of a job.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The pause between two looks at a job grows from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /v1/jobs", "Submit", "Submit a job", submit),
        Route::new("POST /v1/bulks", "SubmitBulk", "Submit up to 1000 jobs: all or none", submit_bulk),
        Route::new("GET /v1/jobs", "List", "List jobs, the newest first", list),
        Route::new("GET /v1/jobs/{id}", "Get", "Read a job, or wait for its end", get),
        Route::new("POST /v1/jobs/{id}/cancel", "Cancel", "Cancel a job", cancel),
        Route::new("POST /v1/jobs/{id}/retry", "Retry", "Run a waiting job now, or a failed one again", retry),
        Route::new("POST /v1/events/{name}", "Event", "Release the jobs that wait for an event", event),
    ]
}

#[derive(Serialize, JsonSchema)]
struct Submitted {
    id: u64,
    /// When it was submitted.
    state: State,
    /// The idempotency key was known, or another job has the unique key: this is that job.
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

fn repeated(jobs: &[wire::NewJob]) -> Repeated {
    if jobs.iter().any(|job| job.idempotency_key.is_empty()) { Repeated::DoesMore } else { Repeated::IsHarmless }
}

async fn submit(call: Call, job: NewJob) -> Result<Submitted, Error> {
    let job = job.into_wire(call.idempotency_key.clone())?;
    let repeated = repeated(std::slice::from_ref(&job));
    Ok(call
        .execute(wire::SubmitRequest { job: Some(job), session: None }, repeated)
        .await?
        .job
        .unwrap_or_default()
        .into())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Bulk {
    /// With `Idempotency-Key`, each gets that key followed by `/` and its place.
    jobs: Vec<NewJob>,
}

#[derive(Serialize, JsonSchema)]
struct SubmittedBulk {
    /// In the order of the request.
    jobs: Vec<Submitted>,
}

impl Output for SubmittedBulk {}

async fn submit_bulk(call: Call, Bulk { jobs }: Bulk) -> Result<SubmittedBulk, Error> {
    let key = |place| {
        call.idempotency_key.as_ref().map(|key| if key.is_empty() { String::new() } else { format!("{key}/{place}") })
    };
    let jobs =
        jobs.into_iter().enumerate().map(|(place, job)| job.into_wire(key(place))).collect::<Result<Vec<_>, _>>()?;
    let repeated = repeated(&jobs);
    let reply = call.execute(wire::SubmitBulkRequest { jobs, session: None }, repeated).await?;
    Ok(SubmittedBulk { jobs: reply.jobs.into_iter().map(Into::into).collect() })
}

/// A job, as it is in a list.
#[derive(Serialize, JsonSchema)]
struct Listed {
    id: u64,
    state: State,
    queue: String,
    handler: String,
    priority: u32,
    /// Attempts that have begun.
    attempt: u32,
    max_attempts: u32,
    /// Of the last attempt.
    error: Option<String>,
    submitted_at_ms: u64,
    /// It runs, or ran, no sooner.
    run_at_ms: u64,
    /// Of the last attempt.
    started_at_ms: Option<u64>,
    finished_at_ms: Option<u64>,
    /// That runs it now.
    worker: Option<String>,
    /// Jobs, batches and events, such as `job 17`.
    waits_for: Vec<String>,
    /// The one of `waits_for` whose end has cancelled it.
    cancelled_by: Option<String>,
    batch: Option<String>,
    key: Option<String>,
    unique_key: Option<String>,
    schedule: Option<String>,
    /// The time of its schedule for which it runs.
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
            error: some(job.error),
            submitted_at_ms: job.submitted_at_ms,
            run_at_ms: job.run_at_ms,
            started_at_ms: job.started_at_ms,
            finished_at_ms: job.finished_at_ms,
            worker: some(job.worker),
            waits_for: job.waits_for,
            cancelled_by: some(job.cancelled_by),
            batch: some(job.batch),
            key: some(job.key),
            unique_key: some(job.unique_key),
            schedule: some(job.schedule),
            scheduled_at_ms: job.scheduled_at_ms,
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct Job {
    #[serde(flatten)]
    listed: Listed,
    /// Null if it is not UTF-8.
    payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    /// Null until the job has completed, and if it is not UTF-8.
    result: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
}

impl Output for Job {}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Wait {
    /// Answer when the job has finished, or after this time: at most `60s`.
    #[schemars(example = &"100ms")]
    wait: Option<String>,
}

async fn get(call: Call, Wait { wait }: Wait) -> Result<Job, Error> {
    let wait = wait.map_or(Some(Duration::ZERO), |wait| duration::parse(&wait)).filter(|wait| *wait <= WAIT_MAX);
    let wait =
        wait.ok_or_else(|| Error::in_field("wait", format!("expected a duration such as 10s, at most {WAIT_MAX:?}")))?;
    let (id, deadline, mut pause) = (call.id()?, Instant::now() + wait, PAUSES.0);
    let is_open = |read: &Result<wire::Job, Error>| match read {
        Ok(job) => !states::from_number(job.state).is_some_and(JobState::is_final),
        Err(error) => error.status == StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut read = call.job(id).await;
    while is_open(&read) && Instant::now() < deadline {
        sleep(pause.min(deadline - Instant::now())).await;
        (read, pause) = (call.job(id).await, PAUSES.1.min(2 * pause));
    }
    let job = read?;
    let (payload, payload_base64) = text_or_base64(Some(job.payload.clone()));
    let (result, result_base64) =
        text_or_base64((job.state() == wire::JobState::Completed).then(|| job.result.clone()));
    Ok(Job { listed: job.into(), payload, payload_base64, result, result_base64 })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Filter {
    /// One state, or several with commas between them.
    state: Option<String>,
    queue: Option<String>,
    handler: Option<String>,
    batch: Option<String>,
    /// A part of the error, in any case.
    error: Option<String>,
    /// 50 if it is left out.
    #[schemars(range(min = 1, max = 1000))]
    limit: Option<u32>,
    /// The `next_before` of the last page.
    before: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
struct Page {
    jobs: Vec<Listed>,
    /// Null on the last page. Another page may have fewer jobs than the limit, or none.
    next_before: Option<u64>,
}

impl Output for Page {}

async fn list(call: Call, filter: Filter) -> Result<Page, Error> {
    let states = filter.state.iter().flat_map(|states| states.split(','));
    let states = states.map(|state| state.parse().map(|state: JobState| state.number().into()));
    if let Some(limit) = filter.limit.filter(|limit| !(1..=1000).contains(limit)) {
        return Err(Error::in_field("limit", format!("it is {limit}, the limits are 1 to 1000")));
    }
    let request = wire::ListRequest {
        states: states.collect::<Result<_, _>>().map_err(|why| Error::in_field("state", why))?,
        queue: filter.queue.unwrap_or_default(),
        handler: filter.handler.unwrap_or_default(),
        batch: filter.batch.unwrap_or_default(),
        error: filter.error.unwrap_or_default(),
        limit: filter.limit.unwrap_or(0),
        before_id: filter.before.unwrap_or(0),
        ..Default::default()
    };
    let page = call.node.reader().list(request, LEADER_WITHIN).await?;
    Ok(Page {
        next_before: page.more.then_some(page.next_before),
        jobs: page.jobs.into_iter().map(Into::into).collect(),
    })
}

/// A job after a change.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Changed {
    pub(crate) id: u64,
    /// After a cancel, `running` means that its worker is asked to stop.
    pub(crate) state: State,
}

impl Output for Changed {}

async fn cancel(call: Call, _: Nothing) -> Result<Changed, Error> {
    let id = call.id()?;
    let reply = call.execute(wire::CancelRequest { id, session: None }, Repeated::IsHarmless).await?;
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
    /// Also retry the jobs that its failure has cancelled.
    dependents: Option<bool>,
    /// Run a finished job now, whatever it depends on, and even if another job holds its unique key.
    force: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct Retried {
    id: u64,
    /// `blocked` if it waits again for what it depends on.
    state: State,
    /// It no longer waits for something that has not happened.
    overrode: bool,
    /// The jobs that were retried with it.
    dependents: Vec<u64>,
    /// For each dependent that stays cancelled, the reason.
    refused: Vec<String>,
}

impl Output for Retried {}

async fn retry(call: Call, Retry { dependents, force }: Retry) -> Result<Retried, Error> {
    let (id, call, revives) = (call.id()?, &call, dependents == Some(true));
    let request = wire::RetryRequest { id, force: force == Some(true), keep_waiting: revives, session: None };
    let reply = call.execute(request, Repeated::DoesMore).await?;
    // A job that was retried before may still have cancelled dependents.
    let has_begun = matches!(reply.state(), wire::JobState::Running | wire::JobState::Completed);
    if !(reply.refused.is_empty() || revives && has_begun) {
        return Err(Error::conflict(reply.refused));
    }
    let mut revived = Revived::default();
    if revives {
        let refused =
            |status: tonic::Status| ClientError::Refused { code: status.code(), message: status.message().into() };
        let retry = |request| async move { call.execute(request, Repeated::IsHarmless).await.map_err(refused) };
        let done = call.node.reader().retry_dependents_with(&[JobId(id)], LEADER_WITHIN, retry).await;
        revived = done.map_err(|why| {
            Error::new(StatusCode::GATEWAY_TIMEOUT, format!("job {id} was retried, but not all its dependents: {why}"))
        })?;
    }
    Ok(Retried {
        id,
        state: reply.state.into(),
        overrode: reply.overrode,
        dependents: revived.retried.into_iter().map(|id| id.0).collect(),
        refused: revived.refused.into_values().collect(),
    })
}

#[derive(Serialize, JsonSchema)]
struct Happened {
    /// The number of jobs that waited for it.
    waiting: u64,
}

impl Output for Happened {}

async fn event(call: Call, _: Nothing) -> Result<Happened, Error> {
    let request = wire::EventRequest { name: call.subject.clone(), session: None };
    Ok(Happened { waiting: call.execute(request, Repeated::DoesMore).await?.waiting })
}
