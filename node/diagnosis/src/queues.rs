//! The rules about jobs: backlogs, workers, handlers and schedules. [`crate::scan`] takes their samples.
//!
//! No text has an error or a payload, because every role may read a status.

use raftdeck_jobs::{Activity, JobId, Name, ScheduleFailures};
use raftdeck_shared::wire::Problem;

use crate::{
    Kind,
    waiting::{IDLE_MS, Obstacle},
};

const LONG_WAIT_MS: u64 = 600_000;
const LONG_RUN_MS: u64 = 300_000;

/// A run is unusual if it takes so many times as long as the longest that has completed.
const UNUSUAL_FACTOR: u64 = 10;

const FAILURES_MIN: u32 = 5;

/// So many completed attempts in a row show that a handler works again.
const SUCCESSES_MIN: u32 = 5;

/// How long a failure counts if no job waits for a retry.
const FAILURE_COUNTS_MS: u64 = 3_600_000;
const LOSS_COUNTS_MS: u64 = 120_000;

/// How long a lost worker counts if others carry on.
const COVERED_LOSS_COUNTS_MS: u64 = 20_000;
const SCHEDULE_FAILURES_MIN: u64 = 3;

/// The available jobs of one queue and handler, of which the oldest has waited for some time.
#[derive(Clone, Debug)]
pub struct BacklogSample {
    pub obstacle: Obstacle,
    pub waiting: u64,
    pub oldest_ms: u64,
    pub last_start_ms: u64,
    pub is_growing: bool,
}

#[derive(Clone, Debug)]
pub struct RunSample {
    pub job: JobId,
    pub worker: Name,
    pub started_ms: u64,
    pub cancelled_ms: Option<u64>,
    pub has_timeout: bool,
    /// The longest completed run of its queue and handler.
    pub longest_ms: Option<u64>,
    /// Jobs wait in its queue, and none of its handler has started lately.
    pub blocks_others: bool,
}

fn since(since_ms: u64, kind: Kind, detail: String) -> Problem {
    Problem { since_ms, ..kind.problem(0, detail) }
}

pub fn backlog(sample: &BacklogSample, now_ms: u64) -> Option<Problem> {
    let is_old = now_ms.saturating_sub(sample.oldest_ms) >= LONG_WAIT_MS;
    let stalled_ms = sample.oldest_ms.max(sample.last_start_ms);
    let detail = format!("{} ({} waiting)", sample.obstacle, sample.waiting);
    match &sample.obstacle {
        Obstacle::Paused => Some(since(stalled_ms, Kind::Paused, detail)),
        Obstacle::NoWorker { .. } | Obstacle::QuietWorker(_) | Obstacle::OtherQueues(_) => {
            Some(since(stalled_ms, Kind::NoWorker, detail))
        }
        Obstacle::RunningLimit(_) => {
            (is_old || sample.is_growing).then(|| since(sample.oldest_ms, Kind::Throttled, detail))
        }
        Obstacle::RateLimit(rate) => {
            let drain_ms = sample.waiting.saturating_mul(rate.period_ms) / u64::from(rate.jobs.max(1));
            let is_too_slow = is_old || sample.is_growing || drain_ms >= LONG_WAIT_MS;
            is_too_slow.then(|| since(sample.oldest_ms, Kind::Throttled, detail))
        }
        Obstacle::BusyWorkers => is_old.then(|| since(sample.oldest_ms, Kind::Backlog, detail)),
    }
}

/// `since_ms` is the time from which many jobs of a queue have waited behind their keys.
pub fn held_by_keys(waiting: u64, since_ms: u64, is_stuck: bool, now_ms: u64) -> Option<Problem> {
    let is_old = now_ms.saturating_sub(since_ms) >= LONG_WAIT_MS;
    (is_old || is_stuck)
        .then(|| since(since_ms, Kind::HeldByKeys, format!("{waiting} jobs wait behind their ordering keys")))
}

pub fn stuck_job(sample: &RunSample, now_ms: u64) -> Option<Problem> {
    let RunSample { job, worker, .. } = sample;
    if let Some(cancelled_ms) = sample.cancelled_ms
        && now_ms.saturating_sub(cancelled_ms) >= IDLE_MS
    {
        return Some(since(
            cancelled_ms,
            Kind::JobStuck,
            format!("job {job} is stuck on {worker}, and ignores its cancel"),
        ));
    }
    let unusual_ms = sample.longest_ms.map(|longest_ms| longest_ms.saturating_mul(UNUSUAL_FACTOR));
    let limit_ms = if sample.blocks_others {
        unusual_ms.unwrap_or(LONG_RUN_MS).max(IDLE_MS)
    } else {
        unusual_ms?.max(LONG_RUN_MS)
    };
    let is_stuck = !sample.has_timeout && now_ms.saturating_sub(sample.started_ms) >= limit_ms;
    is_stuck.then(|| since(sample.started_ms, Kind::JobStuck, format!("job {job} seems stuck on {worker}")))
}

pub fn failing_handler(handler: &str, activity: &Activity, has_retries: bool, now_ms: u64) -> Option<Problem> {
    let failed = activity.outcomes.failed();
    let attempts = activity.outcomes.attempts();
    let is_failing =
        failed >= FAILURES_MIN && 2 * failed > attempts && activity.outcomes.successes_in_a_row() < SUCCESSES_MIN;
    let failures = activity.failures?;
    let is_recent = has_retries || now_ms.saturating_sub(failures.last_ms) < FAILURE_COUNTS_MS;
    if !is_failing || !is_recent {
        return None;
    }
    let detail = format!("{handler} fails: {failed} of the last {attempts} attempts");
    Some(since(failures.first_ms, Kind::HandlerFailing, detail))
}

pub fn lost_worker(activity: &Activity, now_ms: u64) -> Option<Problem> {
    let loss = activity.last_loss.as_ref()?;
    let counts_ms = if activity.has_completed_since_loss { COVERED_LOSS_COUNTS_MS } else { LOSS_COUNTS_MS };
    let is_recent = now_ms.saturating_sub(loss.at_ms) < counts_ms;
    is_recent
        .then(|| since(loss.at_ms, Kind::WorkerLost, format!("worker {} was lost: its lease expired", loss.worker)))
}

pub fn failing_schedule(failures: &ScheduleFailures) -> Option<Problem> {
    if !failures.has_discarded && failures.attempts < SCHEDULE_FAILURES_MIN {
        return None;
    }
    Some(since(
        failures.first_ms,
        Kind::ScheduleFailing,
        format!("the schedule fails, last in job {}", failures.last_job),
    ))
}

pub fn full_queue(waiting: u64, limit: u32) -> Option<Problem> {
    let is_full = waiting >= u64::from(limit);
    is_full.then(|| Kind::QueueFull.problem(0, format!("submits are refused at the limit of {limit} waiting")))
}
