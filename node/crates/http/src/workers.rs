//! Routes for workers: register, claim jobs, renew leases, and report outcomes.

use std::collections::BTreeMap;

use raftdeck_shared::{
    cluster::BUILT_IN_HANDLERS,
    tasks::MISFIT_DELAY_MS,
    wire::{self, lease_renewal::Outcome},
};
use raftdeck_types::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{
    call::{HttpCall, Idempotency},
    error::Error,
    jobs::Changed,
    new_job::NewJob,
    openapi::NAME,
    progress::Step,
    route::{Output, Route},
    values::{Data, Message, State, bytes, non_empty, text_or_base64},
};

const LEASE_MS_DEFAULT: u64 = 30_000;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            "PUT /v1/workers/{name}",
            "Register",
            "Register a worker with its handlers and tasks; repeat this every 30 s",
            register,
        ),
        Route::new("POST /v1/claims", "Claim", "Lease jobs, and wait for them if there are none", claim),
        Route::new("POST /v1/jobs/{id}/heartbeat", "Heartbeat", "Extend the lease of a job", heartbeat),
        Route::new("POST /v1/jobs/{id}/ack", "Ack", "Complete a job", ack),
        Route::new("POST /v1/jobs/{id}/fail", "Fail", "Fail an attempt", fail),
        Route::new("POST /v1/jobs/{id}/release", "Release", "Give a job back; the attempt does not count", release),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Worker {
    /// The handlers that the worker runs. Once registered, they accept jobs.
    #[schemars(length(max = limits::NAMES_MAX))]
    handlers: Vec<String>,
    /// Declares some of the handlers as tasks. Their jobs get the options that a submit leaves out.
    #[schemars(length(max = limits::NAMES_MAX))]
    tasks: Option<Vec<Task>>,
    /// The worker's labels, each with a concurrency limit for the jobs that need it; 0 means no limit.
    #[schemars(extend("maxProperties" = limits::LABELS_MAX))]
    labels: Option<BTreeMap<String, u32>>,
    /// Set this when the worker ends on purpose. It gets no more jobs, and is not reported as lost.
    stopping: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Task {
    /// The handler, its queue and its options, as in a submit.
    job: NewJob,
    /// The fields of a job's payload. The cluster shows them, but does not check them.
    arguments: Option<Vec<Argument>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Argument {
    name: String,
    /// The type, in the worker's language.
    r#type: Option<String>,
    /// Whether a job may leave the argument out. It may if there is a default.
    optional: Option<bool>,
    #[schemars(with = "Option<serde_json::Value>")]
    default: Option<Box<RawValue>>,
}

impl Task {
    fn into_wire(self) -> Result<wire::Task, Error> {
        let argument = |Argument { name, r#type, optional, default }| wire::Argument {
            name,
            r#type: r#type.unwrap_or_default(),
            optional: optional.unwrap_or(default.is_some()),
            default: default.map(|json| json.get().to_owned()).unwrap_or_default(),
        };
        let arguments = self.arguments.into_iter().flatten().map(argument).collect();
        Ok(wire::Task { job: Some(self.job.into_wire(None)?), arguments, ..Default::default() })
    }
}

#[derive(Serialize, JsonSchema)]
struct Registered {
    /// True if an operator has stopped this worker from getting new jobs.
    quiet: bool,
}

impl Output for Registered {}

async fn register(call: HttpCall, Worker { handlers, tasks, labels, stopping }: Worker) -> Result<Registered, Error> {
    // The node accepts the full set from an executor, but no executor uses HTTP.
    if let Some(name) = handlers.iter().find(|name| BUILT_IN_HANDLERS.contains(&name.as_str())) {
        let why = format!("{name:?} is built in, so the nodes would take its jobs; choose another name");
        return Err(Error::in_field("handlers", why));
    }
    let labels = labels.into_iter().flatten().map(|(name, capacity)| wire::Label { name, capacity }).collect();
    let request = wire::RegisterRequest {
        worker: call.path_parameter.clone(),
        handlers,
        labels,
        tasks: tasks.into_iter().flatten().map(Task::into_wire).collect::<Result<_, _>>()?,
        stopping: stopping.unwrap_or(false),
        session: None,
    };
    Ok(Registered { quiet: call.execute(request, Idempotency::Idempotent).await?.quiet })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Claim {
    #[schemars(example = &"w1")]
    #[schemars(regex(pattern = NAME))]
    worker: String,
    /// The handlers that the worker can run; `["*"]` means every handler in `queues`.
    #[schemars(length(min = 1, max = limits::NAMES_MAX))]
    handlers: Vec<String>,
    /// The queues to claim from. Defaults to all, but each of the worker's tasks only from the queue that it declares.
    #[schemars(length(max = limits::NAMES_MAX))]
    queues: Option<Vec<String>>,
    /// The maximum number of jobs to claim. Defaults to 1.
    #[schemars(range(min = 1, max = limits::CLAIM_JOBS_MAX))]
    max_jobs: Option<u32>,
    /// The duration of the lease. Defaults to 30 s.
    #[schemars(range(min = limits::LEASE_MS_MIN.0, max = limits::LEASE_MS_MAX.0))]
    lease_ms: Option<u64>,
    /// How long to wait for a job (long polling). Capped at 30 s.
    wait_ms: Option<u64>,
    /// Take one job of each queue in turn, instead of the most urgent ones of all.
    round_robin: Option<bool>,
    /// The worker stops an attempt at its timeout, and then fails it. The job keeps its lease and its key until then.
    reports_timeouts: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct Claimed {
    /// The claimed jobs. Empty if none became available in time.
    jobs: Vec<ClaimedJob>,
}

impl Output for Claimed {}

#[derive(Serialize, JsonSchema)]
struct ClaimedJob {
    id: u64,
    /// The fencing token. Every request about this attempt needs it.
    token: u64,
    queue: String,
    handler: String,
    /// The payload as text, or null if it is not UTF-8.
    payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    /// The number of this attempt, starting at 1.
    attempt: u32,
    max_attempts: u32,
    /// Send a heartbeat well before this time has passed.
    lease_ms: u64,
    /// The attempt ends after this time, even with heartbeats, unless the claim has `reports_timeouts`.
    timeout_ms: Option<u64>,
    schedule: Option<String>,
    /// The scheduled time of this run, if a schedule created the job.
    scheduled_at_ms: Option<u64>,
    /// The jobs that this job depends on through `after`.
    parents: Vec<Parent>,
    /// The steps that earlier attempts have reported.
    steps: Vec<Step>,
}

#[derive(Serialize, JsonSchema)]
struct Parent {
    id: u64,
    state: State,
    /// The parent's result. Null if it did not complete or was only awaited, or if the result is missing or not UTF-8.
    result: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
    /// Why the result of a completed parent is missing: it has none, or the results of all parents exceed 2 MiB.
    /// Only a job with `if_failed`, or one whose retry was forced, starts like that.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_result: Option<String>,
}

impl From<wire::ClaimedJob> for ClaimedJob {
    fn from(job: wire::ClaimedJob) -> ClaimedJob {
        let parent = |wire::ParentJob { id, state, result, missing_result, result_is_optional: _ }| {
            let (result, result_base64) = text_or_base64(result);
            Parent { id, state: state.into(), result, result_base64, missing_result: non_empty(missing_result) }
        };
        let (payload, payload_base64) = text_or_base64(Some(job.payload));
        ClaimedJob {
            id: job.id,
            token: job.token,
            queue: job.queue,
            handler: job.handler,
            payload,
            payload_base64,
            attempt: job.attempt,
            max_attempts: job.max_attempts,
            lease_ms: job.lease_ms,
            timeout_ms: Some(job.timeout_ms).filter(|ms| *ms > 0),
            schedule: non_empty(job.schedule),
            scheduled_at_ms: job.scheduled_at_ms,
            parents: job.parents.into_iter().map(parent).collect(),
            steps: job.steps.into_iter().map(Into::into).collect(),
        }
    }
}

async fn claim(call: HttpCall, claim: Claim) -> Result<Claimed, Error> {
    let request = wire::ClaimRequest {
        worker: claim.worker,
        queues: claim.queues.unwrap_or_default(),
        handlers: claim.handlers,
        max_jobs: claim.max_jobs.unwrap_or(1),
        lease_ms: claim.lease_ms.unwrap_or(LEASE_MS_DEFAULT),
        wait_ms: claim.wait_ms.unwrap_or(0),
        session: None,
        round_robin: claim.round_robin.unwrap_or(false),
        as_declared: false,
        reports_timeouts: claim.reports_timeouts.unwrap_or(false),
    };
    // Resending is safe. Any jobs that a lost attempt has leased become available again when their leases expire, just
    // as if the worker had resent the claim.
    let reply = call.execute(request, Idempotency::Idempotent).await?;
    Ok(Claimed { jobs: reply.jobs.into_iter().map(Into::into).collect() })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Heartbeat {
    token: u64,
    /// The new duration of the lease, counted from now. Usually the same as in the claim.
    #[schemars(range(min = limits::LEASE_MS_MIN.0, max = limits::LEASE_MS_MAX.0))]
    lease_ms: u64,
}

#[derive(Serialize, JsonSchema)]
struct Renewed {
    /// The new end of the lease.
    deadline_ms: u64,
    /// If true, stop working, then fail or release the job.
    cancel_requested: bool,
}

impl Output for Renewed {}

async fn heartbeat(call: HttpCall, Heartbeat { token, lease_ms }: Heartbeat) -> Result<Renewed, Error> {
    let leases = vec![wire::LeaseRef { job: call.id()?, token }];
    let reply =
        call.execute(wire::HeartbeatLeasesRequest { leases, lease_ms, session: None }, Idempotency::Idempotent).await?;
    let wire::LeaseRenewal { outcome, cancel_requested } = reply.renewals.into_iter().next().unwrap_or_default();
    match outcome {
        Some(Outcome::DeadlineMs(deadline_ms)) => Ok(Renewed { deadline_ms, cancel_requested }),
        Some(Outcome::Refused(why)) => Err(Error::conflict(why)),
        None => Err(tonic::Status::unknown("the group of the job does not answer").into()),
    }
}

/// Converts the reply to an ack, fail or release of one job. A refusal becomes a 409 error.
fn settled(id: u64, reply: wire::SettleReply) -> Result<Changed, Error> {
    let wire::Settled { state, refused, .. } = reply.settled.into_iter().next().unwrap_or_default();
    if refused.is_empty() { Ok(Changed { id, state: state.into() }) } else { Err(Error::conflict(refused)) }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Ack {
    token: u64,
    /// The result of the job. Beyond 64 KiB, the job completes without a result.
    result: Option<Data>,
    /// A binary result in base64. Use instead of `result`.
    result_base64: Option<String>,
}

async fn ack(call: HttpCall, Ack { token, result, result_base64 }: Ack) -> Result<Changed, Error> {
    let job = call.id()?;
    let result = bytes("result", result, result_base64)?;
    let acks = vec![wire::Ack::of(Some(wire::LeaseRef { job, token }), result)];
    settled(job, call.execute(wire::AckRequest { acks, session: None }, Idempotency::Idempotent).await?)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Fail {
    token: u64,
    /// The error message, truncated to 4 KiB.
    error: Message,
    /// The delay before the next attempt. Overrides the job's backoff.
    #[schemars(range(max = limits::RETRY_MS_MAX.0))]
    retry_after_ms: Option<u64>,
    /// Discard the job instead of retrying it.
    non_retryable: Option<bool>,
}

async fn fail(
    call: HttpCall,
    Fail { token, error: Message(error), retry_after_ms, non_retryable }: Fail,
) -> Result<Changed, Error> {
    let job = call.id()?;
    let non_retryable = non_retryable == Some(true);
    let failures =
        vec![wire::Failure { lease: Some(wire::LeaseRef { job, token }), error, retry_after_ms, non_retryable }];
    settled(job, call.execute(wire::FailRequest { failures, session: None }, Idempotency::Idempotent).await?)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Release {
    token: u64,
    /// The minimum delay before the job runs again.
    #[schemars(range(max = limits::RETRY_MS_MAX.0))]
    delay_ms: Option<u64>,
    /// Why the job's arguments do not fit this worker. The cluster then chooses the delay, and discards the job with
    /// this reason once such delays add up to an hour.
    misfit: Option<Message>,
}

async fn release(call: HttpCall, Release { token, delay_ms, misfit }: Release) -> Result<Changed, Error> {
    let job = call.id()?;
    let request = wire::ReleaseRequest {
        leases: vec![wire::LeaseRef { job, token }],
        delay_ms: delay_ms.unwrap_or(if misfit.is_some() { MISFIT_DELAY_MS } else { 0 }),
        misfit: misfit.map(|Message(why)| why).unwrap_or_default(),
        session: None,
    };
    settled(job, call.execute(request, Idempotency::NotIdempotent).await?)
}
