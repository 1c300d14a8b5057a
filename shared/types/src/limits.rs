//! The limits of requests. A node checks them before it proposes an operation; applying the log does not check them again.

/// Largest payload of a job.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// Largest result of a job.
pub const RESULT_BYTES_MAX: usize = 64 << 10;
/// Longest name of a queue, a handler or a worker.
pub const NAME_BYTES_MAX: usize = 128;
/// Most queues, and most handlers, one claim may name.
pub const NAMES_MAX: usize = 256;
/// Longest idempotency key.
pub const KEY_BYTES_MAX: usize = 256;
/// Longest error a worker may report.
pub const ERROR_BYTES_MAX: usize = 4096;
/// Most jobs in one bulk.
pub const BULK_JOBS_MAX: usize = 1000;
/// Most bytes of payloads in one bulk, and of results in one batch of acks.
pub const BULK_BYTES_MAX: usize = 4 << 20;
/// Most jobs in one claim.
pub const CLAIM_JOBS_MAX: u32 = 1000;
/// Most leases in one heartbeat, acks in one batch, failures in one batch.
pub const LEASES_MAX: usize = 1000;
/// Shortest lease.
pub const LEASE_MS_MIN: u64 = 1_000;
/// Longest lease.
pub const LEASE_MS_MAX: u64 = DAY_MS;
/// Longest execution timeout.
pub const TIMEOUT_MS_MAX: u64 = DAY_MS;
/// Most attempts a job may ask for.
pub const ATTEMPTS_MAX: u32 = 1000;
/// The last priority; 0 is the first.
pub const PRIORITY_MAX: u8 = 9;
/// Longest delay of a job.
pub const DELAY_MS_MAX: u64 = 3650 * DAY_MS;
/// Latest run-at time, unix ms: the end of the year 9999, the last with four digits.
pub const RUN_AT_MS_MAX: u64 = 253_402_300_799_999;
/// Longest wait before a retry.
pub const RETRY_MS_MAX: u64 = 30 * DAY_MS;
/// Most jobs and events that one job may wait for.
pub const OPTIONS_MAX: usize = 100;
/// Most labels that a job may need, or a worker may have.
pub const LABELS_MAX: usize = 16;
/// Greatest weight of a key.
pub const WEIGHT_MAX: u32 = 1000;
/// Most steps of a job.
pub const STEPS_MAX: usize = 100;
/// Most bytes of all steps of a job, with their names.
pub const STEP_BYTES_MAX: usize = 64 << 10;
/// Lines that are kept of the log of a job: the last ones.
pub const LOG_LINES_MAX: usize = 20;
/// Longest line in the log of a job.
pub const LOG_LINE_BYTES_MAX: usize = 256;
/// Most jobs of a rate.
pub const RATE_JOBS_MAX: u32 = 1_000_000;
/// Shortest period of a rate.
pub const RATE_MS_MIN: u64 = 1000;
/// Longest period of a rate.
pub const RATE_MS_MAX: u64 = DAY_MS;
/// Longest time for which a schedule makes up what it missed.
pub const CATCH_UP_MS_MAX: u64 = 30 * DAY_MS;
/// Longest jitter of a schedule.
pub const JITTER_MS_MAX: u64 = DAY_MS;
/// Largest payload of the jobs of a schedule.
pub const SCHEDULE_PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// Largest rules of a time zone.
pub const ZONE_BYTES_MAX: usize = 16 << 10;

pub const DAY_MS: u64 = 24 * 60 * 60 * 1000;
