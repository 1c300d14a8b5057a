//! Limits on the size of the state and of requests.
//!
//! These bounds decide what is evicted and how much work one log entry may do. All replicas must use the same values,
//! so changing one requires a new log format.

use raftdeck_types::Millis;

pub use raftdeck_state_machine::{SESSION_BYTES_MAX, SESSION_TTL_MS, SESSIONS_MAX};
pub use raftdeck_types::limits::*;

/// A live job's payload gets its own row in the state database from this size on, so that neither startup nor a change
/// to the job has to read it. We never look for a row for smaller payloads, so raising this needs a migration.
pub const PAYLOAD_ROW_BYTES_MIN: usize = 512;

/// Maximum number of live jobs. Further submits are refused. In practice, memory or disk runs out long before.
pub const LIVE_JOBS_MAX: usize = 1_000_000_000;
/// With this many live jobs, a schedule only fires if its queue has fewer than [`SHORT_QUEUE_JOBS`] jobs. Before log
/// format 4, schedules do not fire at all at this point, and submits are refused.
pub const MANY_JOBS: usize = 2_000_000;
pub const SHORT_QUEUE_JOBS: u64 = 1_000;
/// A generous estimate of the memory of an unpacked job without its payload, used where the real size is unknown.
pub const JOB_BYTES: u64 = 1000;
/// A tick stops once the payloads of the jobs that it has changed add up to this size.
pub const TICK_BYTES_MAX: u64 = 16 << 20;
/// Maximum number of paused queues. They are looked up for every claim and included in every status.
pub const PAUSED_QUEUES_MAX: usize = 1000;
/// Maximum number of registered workers.
pub const WORKERS_MAX: usize = 10_000;
/// How long a worker's registration lasts unless the worker renews it.
pub const WORKER_TTL_MS: Millis = Millis(120_000);
/// Maximum number of handlers that workers may register.
pub const HANDLERS_MAX: usize = 10_000;
/// How long we remember a handler, at least, after its last worker has gone.
pub const HANDLER_TTL_MS: Millis = Millis::DAY.times(30);
/// Maximum number of declared tasks.
pub const TASKS_MAX: usize = 10_000;
/// Maximum size of one task's declaration.
pub const TASK_BYTES_MAX: usize = 64 << 10;
/// Maximum size of all declarations of a worker.
pub const WORKER_TASKS_BYTES_MAX: usize = 1 << 20;
/// How long a job waits in all for a worker that its arguments fit. This outlasts a deploy.
pub const MISFIT_MS_MAX: Millis = Millis(3_600_000);
/// Maximum number of finished batches to remember. The batch that finished first is evicted first.
pub const FINISHED_BATCHES_MAX: usize = 100_000;
pub const SCHEDULES_MAX: usize = 10_000;
/// 100 % in parts per million, the unit for fractions of jobs.
pub const WHOLE_PPM: u32 = 1_000_000;
/// Maximum number of queues with limits.
pub const LIMITED_QUEUES_MAX: usize = 10_000;
/// How late a schedule may fire before the run counts as missed. This is longer than a leader election.
pub const LATE_MS_MAX: Millis = Millis(10_000);
/// Maximum number of entries in a schedule's history.
pub const FIRES_KEPT: u32 = 1000;
/// Maximum number of entries in all schedule histories. Beyond this, a new entry evicts older ones of its schedule.
pub const FIRES_MAX: usize = 500_000;
/// Maximum number of runs in one backfill.
pub const BACKFILL_MAX: usize = 1000;
/// Maximum number of idle queues (without live jobs) to remember. The longest idle queue is evicted first.
pub const IDLE_QUEUES_MAX: usize = 10_000;
/// How long we remember an idle queue.
pub const IDLE_QUEUE_TTL_MS: Millis = Millis::DAY.times(7);
/// Number of finished jobs whose last reply we keep, in order to answer a repeated ack or fail.
pub const RECENT_MAX: usize = 10_000;
/// Maximum number of events in a job's history. Older events are dropped, and only counted.
pub const HISTORY_MAX: usize = 64;
/// Maximum length of a history event's note. Longer notes are truncated.
pub const NOTE_BYTES_MAX: usize = 256;
/// Maximum total payload size for one claim. A claim always returns at least one job if any is available.
pub const CLAIM_BYTES_MAX: usize = BULK_BYTES_MAX;
/// Maximum total size of the parent results that one job receives, or that one log entry carries.
pub const PARENT_RESULTS_BYTES_MAX: usize = 2 << 20;
/// Maximum number of jobs that one tick moves, and of keys that it drops. The next tick handles the rest.
pub const TICK_MOVES_MAX: u32 = 10_000;
/// The corresponding maximum from log format 5 on. It applies to each kind of work separately.
pub const STEP_MOVES_MAX: u32 = 1_000;
/// Maximum number of pending changes, such as dropping expired keys, that an operation makes on top of its own work.
/// Applies from log format 5 on. Ticks do the rest.
pub const EXTRA_MOVES_MAX: u32 = 16;
/// Number of steps of log time backwards that we remember.
pub const REWINDS_KEPT: usize = 100;

/// How many unfinished imports a group remembers for each user.
pub const IMPORTS_MAX: usize = 1000;
/// If log time goes back by less than this, no scheduled run is repeated. As in cron, a longer step counts as the
/// correction of a clock that was plainly wrong, and a time that has run too early runs again when it really comes.
pub const SMALL_REWIND_MS: Millis = Millis(3 * 60 * 60 * 1000);
/// Maximum number of users with a share, i.e. a quota.
pub const SHARES_MAX: usize = 10_000;

/// The bounds as runtime values, so that tests can lower them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) key_ttl_ms: Millis,
    pub(crate) paused_max: usize,
    pub(crate) limited_max: usize,
    pub(crate) schedules_max: usize,
    pub(crate) fires_kept: u32,
    pub(crate) fires_max: usize,
    pub(crate) idle_queues_max: usize,
    pub(crate) idle_queue_ttl_ms: Millis,
    pub(crate) recent_max: usize,
    pub(crate) claim_bytes_max: usize,
    pub(crate) tick_moves_max: u32,
}

impl Bounds {
    pub(crate) const STANDARD: Self = Self {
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
