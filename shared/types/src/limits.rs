//! Limits on requests. A node checks them before proposing an operation, and not again when applying it.

use crate::{LogTime, Millis};

/// Largest payload of a job.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// Largest result of a job.
pub const RESULT_BYTES_MAX: usize = 64 << 10;
/// Longest name of a queue, a handler or a worker.
pub const NAME_BYTES_MAX: usize = 128;
/// Maximum number of queues, and of handlers, in one claim.
pub const NAMES_MAX: usize = 256;
/// Longest idempotency key.
pub const KEY_BYTES_MAX: usize = 256;
/// How long an idempotency key is kept, and the longest period of a unique key. Changing it requires a new log format.
pub const KEY_TTL_MS: Millis = Millis::DAY;
/// Longest error a worker may report.
pub const ERROR_BYTES_MAX: usize = 4096;
/// Maximum number of jobs in one bulk submit.
pub const BULK_JOBS_MAX: usize = 1000;
/// Maximum total size of the payloads in one bulk submit, or of the results in one batch of acks.
pub const BULK_BYTES_MAX: usize = 4 << 20;
/// Maximum number of jobs in one claim.
pub const CLAIM_JOBS_MAX: u32 = 1000;
/// Maximum number of leases in one heartbeat, and of acks or failures in one batch.
pub const LEASES_MAX: usize = 1000;
/// Shortest lease.
pub const LEASE_MS_MIN: Millis = Millis(1_000);
/// Longest lease.
pub const LEASE_MS_MAX: Millis = Millis::DAY;
/// Longest execution timeout.
pub const TIMEOUT_MS_MAX: Millis = Millis::DAY;
/// Maximum number of attempts of a job.
pub const ATTEMPTS_MAX: u32 = 1000;
/// The least urgent priority. 0 is the most urgent.
pub const PRIORITY_MAX: u8 = 9;
/// Longest delay of a job.
pub const DELAY_MS_MAX: Millis = Millis::DAY.times(3650);
/// Latest run-at time, in Unix milliseconds: the end of 9999, the last four-digit year.
pub const RUN_AT_MS_MAX: LogTime = LogTime(253_402_300_799_999);
/// Longest wait before a retry.
pub const RETRY_MS_MAX: Millis = Millis::DAY.times(30);
/// Maximum number of jobs and events that one job may wait for.
pub const OPTIONS_MAX: usize = 100;
/// Maximum number of labels that a job may require, or a worker may have.
pub const LABELS_MAX: usize = 16;
/// Maximum weight of a key.
pub const WEIGHT_MAX: u32 = 1000;
/// Maximum number of steps of a job.
pub const STEPS_MAX: usize = 100;
/// Maximum total size of a job's steps, including their names.
pub const STEP_BYTES_MAX: usize = 64 << 10;
/// The number of most recent lines that are kept of a job's log.
pub const LOG_LINES_MAX: usize = 20;
/// Longest line in the log of a job.
pub const LOG_LINE_BYTES_MAX: usize = 256;
/// Maximum number of jobs per period of a rate limit.
pub const RATE_JOBS_MAX: u32 = 1_000_000;
/// Shortest period of a rate limit.
pub const RATE_MS_MIN: Millis = Millis(1000);
/// Longest period of a rate limit.
pub const RATE_MS_MAX: Millis = Millis::DAY;
/// How far back a schedule may catch up on missed runs.
pub const CATCH_UP_MS_MAX: Millis = Millis::DAY.times(30);
/// Longest jitter of a schedule.
pub const JITTER_MS_MAX: Millis = Millis::DAY;
/// Largest payload of a schedule's jobs.
pub const SCHEDULE_PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a time zone's rules.
pub const ZONE_BYTES_MAX: usize = 16 << 10;
