//! A job as it is submitted, now or on a schedule.

use raftdeck_shared::wire;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{
    error::Error,
    values::{Data, Moment, bytes, moment_ms},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewJob {
    #[schemars(example = &"echo")]
    handler: String,
    /// `default` if it is left out.
    queue: Option<String>,
    /// The input of the handler, at most 1 MiB.
    payload: Option<Data>,
    /// Instead of `payload`, for bytes that are no text.
    payload_base64: Option<String>,
    /// 0 runs first, 9 last; 5 if it is left out.
    #[schemars(range(max = 9))]
    priority: Option<u32>,
    /// It starts no sooner.
    #[serde(alias = "run_at_ms")]
    run_at: Option<Moment>,
    /// Instead of `run_at`: no sooner than this from now.
    delay_ms: Option<u64>,
    /// 25 if it is left out.
    max_attempts: Option<u32>,
    /// The time limit of one attempt.
    timeout_ms: Option<u64>,
    /// A fixed delay between attempts, instead of a growing one.
    retry_delay_ms: Option<u64>,
    /// It is discarded unless it starts within this time.
    expires_ms: Option<u64>,
    /// Instead of the header `Idempotency-Key`.
    idempotency_key: Option<String>,
    unique: Option<Unique>,
    /// It starts after these have finished, and gets the results of the jobs among them.
    after: Option<Vec<After>>,
    /// It starts after these events.
    events: Option<Vec<String>>,
    /// The jobs of a queue with the same key run one at a time, in their order.
    key: Option<String>,
    /// Its key takes turns with the other keys of the queue, in this proportion.
    weight: Option<u32>,
    /// It runs only on a worker with these labels.
    needs: Option<Vec<String>>,
    /// It belongs to this batch of its queue.
    batch: Option<String>,
    /// It waits until an operator unsuspends it.
    suspended: Option<bool>,
    fence: Option<Fence>,
    /// It is accepted although no worker has registered its handler yet.
    allow_unknown_handler: Option<bool>,
}

/// While a job holds this key, no other job of its queue gets it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Unique {
    key: String,
    /// `finished` (the default) or `started`.
    until: Option<String>,
    /// Instead of `until`: for this long.
    period_ms: Option<u64>,
    /// `return` the other job (the default), `reject` this one, `replace` its work, or `debounce`: replace its time, too.
    if_exists: Option<String>,
}

/// The id of a job, or a job or a batch with what happens if it fails.
#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected the id of a job, or an object with `job` or `batch`, and perhaps `if_failed`"
)]
enum After {
    Id(u64),
    Job {
        job: u64,
        /// `cancel` this job (the default), `run` it, or run it `only` then.
        if_failed: Option<String>,
    },
    Batch {
        batch: String,
        if_failed: Option<String>,
    },
}

/// The submit is refused unless this fencing token holds the lock.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Fence {
    lock: String,
    token: i64,
}

impl From<After> for wire::After {
    fn from(after: After) -> wire::After {
        let (job, batch, if_failed) = match after {
            After::Id(job) => (job, String::new(), None),
            After::Job { job, if_failed } => (job, String::new(), if_failed),
            After::Batch { batch, if_failed } => (0, batch, if_failed),
        };
        wire::After { job, batch, if_failed: if_failed.unwrap_or_default() }
    }
}

impl NewJob {
    /// `header_key` is the idempotency key that the request has given it.
    pub(crate) fn into_wire(self, header_key: Option<String>) -> Result<wire::NewJob, Error> {
        if self.idempotency_key.as_ref().zip(header_key.as_ref()).is_some_and(|(own, header)| own != header) {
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
        Ok(wire::NewJob {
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
        })
    }
}
