//! The bounds of the state, and with them the limits of requests.
//!
//! Bounds decide what is dropped and how much one entry may do. They are part of the function that replicas compute, so another
//! value is another log format.

pub use raftdeck_state_machine::{SESSION_BYTES_MAX, SESSION_TTL_MS, SESSIONS_MAX};
pub use raftdeck_types::limits::*;

/// A live job with at least this payload has a row for it in the state database, so that neither a start nor a change of the
/// job reads it. Smaller payloads are not looked for there, so a larger limit would need a migration.
pub const PAYLOAD_ROW_BYTES_MIN: usize = 512;

/// Most live jobs; beyond them, submits are refused. Memory or disk ends long before.
pub const LIVE_JOBS_MAX: usize = 1_000_000_000;
/// From so many live jobs on, a schedule fires only into a queue with less than [`SHORT_QUEUE_JOBS`]. Before the log has format 4, it does
/// not fire at all, and submits are refused.
pub const MANY_JOBS: usize = 2_000_000;
pub const SHORT_QUEUE_JOBS: u64 = 1_000;
/// A generous figure for a warm job without its payload, where the real one is not at hand.
pub const JOB_BYTES: u64 = 1000;
/// A tick ends when it has changed jobs with so many bytes of payloads.
pub const TICK_BYTES_MAX: u64 = 16 << 20;
/// Most idempotency keys, all of which are in memory; beyond them, submits with new keys are refused.
pub const KEYS_MAX: usize = 2_000_000;
/// How long an idempotency key is kept.
pub const KEY_TTL_MS: u64 = DAY_MS;
/// Most queues that may be paused: they are looked up for every claim, and part of every status.
pub const PAUSED_QUEUES_MAX: usize = 1000;
/// Most registered workers.
pub const WORKERS_MAX: usize = 10_000;
/// How long the registration of a worker lasts unless it is repeated.
pub const WORKER_TTL_MS: u64 = 120_000;
/// Most handlers that workers may register.
pub const HANDLERS_MAX: usize = 10_000;
/// How long a handler is known at least, after its last worker has gone.
pub const HANDLER_TTL_MS: u64 = 30 * DAY_MS;
/// Most batches without live jobs that are known; beyond them, the one that finished first is forgotten.
pub const FINISHED_BATCHES_MAX: usize = 100_000;
/// Most schedules.
pub const SCHEDULES_MAX: usize = 10_000;
/// A share of jobs is given in parts per million.
pub const WHOLE_PPM: u32 = 1_000_000;
/// Most queues with limits.
pub const LIMITED_QUEUES_MAX: usize = 10_000;
/// How late a schedule may fire before the time counts as missed. Electing a leader takes less.
pub const LATE_MS_MAX: u64 = 10_000;
/// Times that the history of a schedule has.
pub const FIRES_KEPT: u32 = 1000;
/// Times that all histories have together; beyond them, each time replaces earlier ones of its schedule.
pub const FIRES_MAX: usize = 500_000;
/// Most times that one backfill may run.
pub const BACKFILL_MAX: usize = 1000;
/// Most queues without live jobs that are known; beyond them, the one that is idle for longest is forgotten.
pub const IDLE_QUEUES_MAX: usize = 10_000;
/// How long a queue without live jobs is known.
pub const IDLE_QUEUE_TTL_MS: u64 = 7 * DAY_MS;
/// Finished jobs whose last answer is kept for a repeated ack or fail.
pub const RECENT_MAX: usize = 10_000;
/// Events kept in the history of a job; beyond them the oldest is dropped and counted.
pub const HISTORY_MAX: usize = 64;
/// Longest note of one event of a history; a longer one is cut.
pub const NOTE_BYTES_MAX: usize = 256;
/// A claim stops once the payloads it hands out reach this size; it always hands out one job if there is one.
pub const CLAIM_BYTES_MAX: usize = BULK_BYTES_MAX;
/// Most bytes of parents' results that one job gets, and that one log entry brings.
pub const PARENT_RESULTS_BYTES_MAX: usize = 2 << 20;
/// Most jobs one tick moves, and most keys it drops; what is left is still due, and the next tick moves it.
pub const TICK_MOVES_MAX: u32 = 10_000;
/// The same from log format 5 on, for each kind of work by itself.
pub const STEP_MOVES_MAX: u32 = 1_000;
/// How much work that others have left an operation does on its way, from log format 5 on. Ticks do the rest.
pub const PASSING_MOVES_MAX: u32 = 16;
/// The maximum number of users with a share.
pub const SHARES_MAX: usize = 10_000;

/// The bounds of the state as values, so that tests can reach them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) keys_max: usize,
    pub(crate) key_ttl_ms: u64,
    pub(crate) paused_max: usize,
    pub(crate) limited_max: usize,
    pub(crate) schedules_max: usize,
    pub(crate) fires_kept: u32,
    pub(crate) fires_max: usize,
    pub(crate) idle_queues_max: usize,
    pub(crate) idle_queue_ttl_ms: u64,
    pub(crate) recent_max: usize,
    pub(crate) claim_bytes_max: usize,
    pub(crate) tick_moves_max: u32,
}

impl Bounds {
    pub(crate) const STANDARD: Self = Self {
        keys_max: KEYS_MAX,
        key_ttl_ms: KEY_TTL_MS,
        paused_max: PAUSED_QUEUES_MAX,
        limited_max: LIMITED_QUEUES_MAX,
        schedules_max: SCHEDULES_MAX,
        fires_kept: FIRES_KEPT,
        fires_max: FIRES_MAX,
        idle_queues_max: IDLE_QUEUES_MAX,
        idle_queue_ttl_ms: IDLE_QUEUE_TTL_MS,
        recent_max: RECENT_MAX,
        claim_bytes_max: CLAIM_BYTES_MAX,
        tick_moves_max: TICK_MOVES_MAX,
    };
}
