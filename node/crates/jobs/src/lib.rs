//! The job service of Raftdeck: a pure function from log entries to jobs.
//!
//! A [`Machine`] applies committed log entries in order and returns a [`Reply`] for each call in them. The machine is
//! deterministic: it uses no clock, disk, randomness or unordered collections. The current time is the timestamp that
//! the leader put on the entry ("log time"), jitter is a hash, and tokens and ids are derived from the log. Replicas
//! that have applied the same entries therefore have the same jobs, replies and state hash.
//!
//! Leases and timeouts are measured in "steady time", which is log time minus any skipped clock jumps.
//!
//! # The states of a job
//!
//! ```text
//! submit     -> available | scheduled (runs later) | blocked (waits for jobs or events) | suspended
//! unblock    blocked -> scheduled | available | cancelled (a parent did not complete)
//! come due   scheduled | retryable -> available
//! claim      available -> running          counts an attempt; the token is the claim's log index
//! heartbeat  running -> running            extends the lease; the reply says whether a cancel was requested
//! ack        running -> completed
//! fail       running -> retryable | discarded (no attempts left, or not retryable)
//! lease ends running -> retryable | discarded    an expired lease or a timeout counts as a failed attempt
//! cancel     not running -> cancelled
//! cancel     running -> running            sets a flag; an ack still completes the job, any other end cancels it,
//!                                          and the jobs that wait for it see it as cancelled in either case
//! retry      scheduled | retryable | blocked | suspended -> available    runs the job now; attempts are not reset
//! retry      cancelled | discarded -> available | blocked    grants one more attempt if none are left
//! release    running -> available | scheduled (snooze)       the attempt does not count
//! suspend    scheduled | available | retryable -> suspended
//! unsuspend  suspended -> scheduled | available
//! terminate  any live state -> cancelled   immediately; the token is refused from then on
//! expire     scheduled | available | blocked | suspended -> discarded    the job did not start in time
//! ```
//!
//! # Invariants
//!
//! A job is *live* until it is completed, cancelled or discarded. After that, it is *finished*. The code checks these
//! rules with `debug_assert!`, in tests and seeds. A panic in a node would recur on every replica and at every start.
//!
//! - A job has at most one lease at a time, and each lease has a greater token than the previous one.
//! - A worker can only change a running job with the current token. Other tokens are refused (`state/lease.rs`).
//! - An exact repeat of an accepted ack or fail gets the same reply and changes nothing.
//! - A finished job does not change, except that a cancelled or discarded job can be retried.
//! - Pausing a queue only stops workers from claiming its jobs. Everything else continues (`index/paused.rs`).
//! - Only a tick acts on the passing of time. A late ack is accepted if it reaches the log before the tick that would
//!   have expired its lease. The one exception is that a claim discards an expired job instead of starting it.
//! - A bulk submit is atomic.
//! - Each scheduled time is handled once, in the log entry that advances the schedule (`schedule`).
//! - `apply` accepts whatever is in the log. Request limits are checked before an operation is proposed
//!   ([`Op::validate`]), so that replicas cannot diverge when a limit differs between two releases.
//!
//! # Where to start
//!
//! - `ops` has one file for each operation.
//! - `state` holds the state that operations change, and enforces its rules.
//! - `job` is the record of a single job, and `index` has the indexes over all jobs.
//! - `leader` decides what to propose, and `service.rs` connects the service to the replicated log.
//!
//! Live jobs are kept in memory. A finished job is evicted once it has been written to the state database. No reply
//! depends on whether that has happened yet (`index/recent.rs`).

mod choice;
mod codec;
pub mod compression;
mod index;
mod job;
mod leader;
pub mod limits;
mod ops;
mod persist;
mod salvage;
mod schedule;
mod service;
mod state;
#[cfg(test)]
mod tests;

/// The replicated state machine of the job service.
pub type Machine = raftdeck_state_machine::Machine<Jobs>;
/// One log entry.
pub type Command = raftdeck_state_machine::Command<Op>;
/// A request in the log.
pub type Call = raftdeck_state_machine::Call<Op>;
/// What must be written to the state database.
pub type Changes = raftdeck_state_machine::Changes<Jobs>;

pub use self::{
    codec::Logged,
    index::{
        counts::QueueCounts,
        fences::LockReading,
        ordering::Line,
        recent::{MissingRecent, Recent},
        setbacks::{FlowId, FlowSetbacks, Setback},
    },
    job::{
        ActiveLease, DiscardReason, FinishedJobs, HistoryEvent, HistoryKind, Job,
        backoff::Backoff,
        end::{End, Failure, LazyEnd, Outcome, Settlement},
        ending::Ending,
        event::{JobEvent, JobSpan},
        inputs::{MissingResult, read_parents},
        new_job::{NewJob, Submitted},
        notes::Notes,
        options::{Condition, IfFailed, JobOption, JobOptions, Parent},
        payload::Payload,
        time_rewind::Moved,
        unique::{IfExists, Unique, Until},
    },
    leader::{
        lookup::Lookup,
        outbox_sender::{Arrival, Departure, OutboxBatch, OutboxSender, REMIND_EVERY_MS},
        waiting::WaitingClaims,
    },
    ops::*,
    persist::{JobRecords, LiveSummary, Meta, RestoreError, Stored},
    salvage::Census,
    schedule::{
        CatchUp, ClockChange, Cron, Extras, Fire, Overlap, SCHEDULE_TABLE, Schedule, ScheduleState, Timing, Zone,
    },
    state::{
        Jobs,
        activity::{Activity, LastStart, LostRuns, Outcomes, Presence, WorkerEvent},
        backlog::{Backlog, LaneId},
        batch_runs::{FailedRun, batch_of_run},
        batches::Batch,
        block::Block,
        excerpt::Excerpt,
        failed_inputs::Input,
        idempotency::IdempotencyEntry,
        imports::{ImportChange, ImportProgress, ImportStep},
        lease::{Lease, LeaseRefusal, LeaseStatus, Settled},
        ledger::{Amount, ResourceKind, Usage, user_of_worker},
        limit_reached::Limit,
        losses::{Discards, Losses, Series},
        outbox::{Message, MessageKind},
        queue_limits::{QueueLimits, Rate},
        results::{AbsentResult, FinishedParent, Parents, RESULT_TABLE},
        shares::Share,
        statistics::HandlerStatistics,
        tasks::{Declaration, Task},
        time_rewinds::SubmitOrder,
        unique::FixedPart,
        withdrawn::Withdrawn,
        workers::Worker,
    },
};
pub use raftdeck_state_machine::{Answer, DecodeError, SessionCall, SessionEntry, SessionId, SessionRefusal};
pub use raftdeck_types::{
    JobId, JobState, LeaseToken, Name, Progress, UnknownState, check_queue_name, partitions, tag, validation::Invalid,
};
