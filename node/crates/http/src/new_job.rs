//! The JSON form of a new job, used for submits and schedules.

use raftdeck_shared::wire;
use raftdeck_types::limits;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{
    error::Error,
    openapi::{NAME, QUEUE},
    values::{Data, Moment, bytes, moment_ms},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewJob {
    #[schemars(example = &"echo")]
    #[schemars(regex(pattern = NAME))]
    handler: String,
    /// The queue of the job. Defaults to that of its task, or else to `default`. A task may declare the other options too.
    #[schemars(regex(pattern = QUEUE))]
    queue: Option<String>,
    /// The input of the handler, at most 1 MiB.
    payload: Option<Data>,
    /// A binary payload in base64. Use instead of `payload`.
    payload_base64: Option<String>,
    /// The priority: 0 runs first, 9 last. Defaults to 5.
    #[schemars(range(max = 9))]
    priority: Option<u32>,
    /// The earliest time at which the job may start.
    #[serde(alias = "run_at_ms")]
    run_at: Option<Moment>,
    /// Delay the job by this long. Use instead of `run_at`.
    #[schemars(range(max = limits::DELAY_MS_MAX.0))]
    delay_ms: Option<u64>,
    /// The maximum number of attempts. Defaults to 25.
    #[schemars(range(min = 1, max = limits::ATTEMPTS_MAX))]
    max_attempts: Option<u32>,
    /// The timeout for each attempt.
    #[schemars(range(min = 1, max = limits::TIMEOUT_MS_MAX.0))]
    timeout_ms: Option<u64>,
    /// A fixed delay between attempts, instead of a growing one.
    #[schemars(range(max = limits::RETRY_MS_MAX.0))]
    retry_delay_ms: Option<u64>,
    /// Discard the job unless it starts within this time.
    #[schemars(range(min = 1, max = limits::DELAY_MS_MAX.0))]
    expires_ms: Option<u64>,
    /// Makes the submit safe to repeat. An alternative to the `Idempotency-Key` header.
    #[schemars(length(min = 1, max = limits::KEY_BYTES_MAX))]
    idempotency_key: Option<String>,
    unique: Option<Unique>,
    /// Jobs or batches that must finish first. The job receives the results of the listed jobs.
    #[schemars(length(max = limits::OPTIONS_MAX))]
    after: Option<Vec<After>>,
    /// Events that must occur before the job starts.
    #[schemars(length(max = limits::OPTIONS_MAX), inner(regex(pattern = NAME)))]
    events: Option<Vec<String>>,
    /// The ordering key. Jobs with the same queue and key run one at a time, in order.
    #[schemars(length(max = limits::NAME_BYTES_MAX))]
    key: Option<String>,
    /// The weight of `key` for fair scheduling among the queue's keys.
    #[schemars(range(min = 1, max = limits::WEIGHT_MAX))]
    weight: Option<u32>,
    /// Labels that a worker must have to run the job.
    #[schemars(length(max = limits::LABELS_MAX), inner(regex(pattern = NAME)))]
    needs: Option<Vec<String>>,
    /// The batch to add the job to, within its queue.
    #[schemars(regex(pattern = NAME))]
    batch: Option<String>,
    /// Hold the job until an operator unsuspends it.
    suspended: Option<bool>,
    fence: Option<Fence>,
    /// Accept the job even if no worker has registered its handler yet.
    allow_unknown_handler: Option<bool>,
}

/// A unique key, which only one job of a queue can hold at a time.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object such as {\"key\": \"order-17\"}")]
struct Unique {
    #[schemars(length(min = 1, max = limits::NAME_BYTES_MAX))]
    key: String,
    /// Hold the key until the job has `finished` (the default) or `started`.
    #[schemars(extend("enum" = ["finished", "started", null]))]
    until: Option<String>,
    /// Hold the key for this long. Use instead of `until`.
    #[schemars(range(max = limits::KEY_TTL_MS.0))]
    period_ms: Option<u64>,
    /// If a job holds the key: `return` it (the default), `reject` the new job, `replace` it, or `debounce` (also reschedule it).
    #[schemars(extend("enum" = ["return", "reject", "replace", "debounce", null]))]
    if_exists: Option<String>,
}

/// A dependency: a job id, or an object with a job or a batch and a failure policy.
#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected the id of a job, or an object with `job` or `batch`, and perhaps `if_failed` or `wait_only`"
)]
enum After {
    Id(u64),
    Job {
        job: u64,
        /// If the dependency fails: `cancel` this job (the default), `run` it anyway, or run it `only` in that case.
        if_failed: Option<String>,
        /// Only wait for the job, and do not read its result.
        wait_only: Option<bool>,
    },
    Batch {
        batch: String,
        if_failed: Option<String>,
    },
}

/// The submit is refused unless this fencing token holds the lock.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object such as {\"lock\": \"nightly\", \"token\": 17}")]
struct Fence {
    #[schemars(length(min = 1, max = limits::KEY_BYTES_MAX))]
    lock: String,
    token: i64,
}

impl From<After> for wire::After {
    fn from(after: After) -> wire::After {
        let (job, batch, if_failed, wait_only) = match after {
            After::Id(job) => (job, String::new(), None, None),
            After::Job { job, if_failed, wait_only } => (job, String::new(), if_failed, wait_only),
            After::Batch { batch, if_failed } => (0, batch, if_failed, None),
        };
        wire::After { job, batch, if_failed: if_failed.unwrap_or_default(), wait_only: wait_only.unwrap_or_default() }
    }
}

impl NewJob {
    /// Converts the job to its wire form. `header_key` is the idempotency key from the request's header.
    pub(crate) fn into_wire(self, header_key: Option<String>) -> Result<wire::NewJob, Error> {
        if self.idempotency_key.as_ref().zip(header_key.as_ref()).is_some_and(|(in_body, header)| in_body != header) {
            return Err(Error::in_field("idempotency_key", "it differs from the header Idempotency-Key"));
        }
        let idempotency_key = self.idempotency_key.or(header_key);
        if idempotency_key.as_deref() == Some("") {
            return Err(Error::in_field("idempotency_key", "it is empty, and would protect nothing"));
        }
        let unique = |Unique { key, until, period_ms, if_exists }| wire::Unique {
            key,
            until: until.unwrap_or_default(),
            period_ms: period_ms.unwrap_or(0),
            if_exists: if_exists.unwrap_or_default(),
        };
        let is_empty = |list: &Option<Vec<String>>| list.as_ref().is_some_and(Vec::is_empty);
        let empty_on_purpose = [
            ("delay_ms", self.delay_ms == Some(0)),
            ("after", self.after.as_ref().is_some_and(Vec::is_empty)),
            ("events", is_empty(&self.events)),
            ("needs", is_empty(&self.needs)),
            ("key", self.key.as_deref() == Some("")),
            ("batch", self.batch.as_deref() == Some("")),
            ("suspended", self.suspended == Some(false)),
        ];
        let unset = empty_on_purpose.into_iter().filter(|(_, is_empty)| *is_empty).map(|(name, _)| name.to_owned());
        Ok(wire::NewJob {
            unset: unset.collect(),
            is_task: false,
            handler: self.handler,
            queue: self.queue.unwrap_or_default(),
            payload: bytes("payload", self.payload, self.payload_base64)?,
            priority: self.priority,
            run_at_ms: moment_ms("run_at", self.run_at)?,
            delay_ms: self.delay_ms.unwrap_or(0),
            max_attempts: self.max_attempts,
            timeout_ms: self.timeout_ms,
            retry_delay_ms: self.retry_delay_ms,
            expires_ms: self.expires_ms,
            idempotency_key: idempotency_key.unwrap_or_default(),
            unique: self.unique.map(unique),
            after: self.after.into_iter().flatten().map(Into::into).collect(),
            events: self.events.unwrap_or_default(),
            key: self.key.unwrap_or_default(),
            weight: self.weight,
            needs: self.needs.unwrap_or_default(),
            batch: self.batch.unwrap_or_default(),
            suspended: self.suspended.unwrap_or(false),
            fence: self.fence.map(|Fence { lock, token }| Box::new(wire::Fence { lock, token })),
            allow_unknown_handler: self.allow_unknown_handler.unwrap_or(false),
            retry_of: 0,
        })
    }
}
