//! The job service of Raftdeck: a pure function from log entries to jobs.
//!
//! A [`Machine`] applies committed log entries in order and gives a [`Reply`] for each call in them. It has no clock,
//! no disk, no randomness and no unordered collections: time is the stamp that the leader put on the entry, jitter is a
//! hash, tokens and ids are derived from the log. Replicas that applied the same entries therefore hold the same jobs,
//! gave the same replies and have the same state hash.
//!
//! # The states of a job
//!
//! ```text
//! submit             -> scheduled (its run-at time is in the future) | available | blocked (it waits for others)
//! finish, event  blocked -> scheduled | available | cancelled (a job before it did not complete)
//! time     scheduled | retryable -> available
//! claim    available -> running      attempt + 1, token = log index of the claim, deadline
//! heartbeat  running -> running      deadline extended; the reply says whether a cancel was requested
//! ack        running -> completed
//! fail       running -> retryable | discarded (exhausted, non_retryable)
//! expiry     running -> retryable | discarded     the same rule: an expired lease counts as an attempt
//! timeout    running -> retryable | discarded     the same rule
//! cancel     not running -> cancelled;  running -> a flag, then ack -> completed, fail | expiry | timeout -> cancelled
//! retry    scheduled | retryable | blocked -> available     on request, before its time; the attempts count on
//! retry    cancelled | discarded -> available     with one more attempt if none is left
//! release    running -> available | scheduled (snooze)     the attempt does not count
//! suspend  scheduled | available | retryable -> suspended -> scheduled | available;  a job can also be submitted as suspended
//! terminate  any live state -> cancelled     at once; the token is refused from then on
//! expire   scheduled | available | blocked | suspended -> discarded     it did not start in time
//! ```
//!
//! # Invariants
//!
//! - A job has at most one live lease, and its tokens only grow.
//! - Only the holder of the live token changes a running job, apart from time; every other worker is refused
//!   (`lease.rs`).
//! - An exact repeat of an accepted ack or fail gets the same answer again and changes nothing.
//! - A finished job does not change, except that a cancelled or discarded one can be retried.
//! - Workers get no jobs of a paused queue; everything else that happens to its jobs continues (`paused.rs`).
//! - Only a tick acts on the passing of time: a late ack that reached the log before the tick that would have expired
//!   its lease is accepted. The exception is a claim: it discards an expired job instead of starting it.
//! - A bulk is atomic.
//! - Each time of a schedule is handled once, in the entry that moves the schedule on (`schedule`).
//! - `apply` accepts whatever the log holds: limits on requests are checked before an operation is proposed
//!   ([`Op::validate`]), for a limit that moved between two releases must not make two replicas disagree.
//!
//! # Where to start
//!
//! `ops` has one file for each operation. `state` is what they change, with its rules; `job` is the record of one job, and
//! `index` finds jobs. `leader` decides what is proposed, and `service.rs` is the contract with the log.
//!
//! Live jobs are in memory, finished ones only until the state database has them. No reply depends on whether a
//! finished job has left memory (`recent.rs`).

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

/// The job service behind the log.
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
        event::{JobEvent, JobSpan},
        new_job::{NewJob, Submitted},
        notes::Notes,
        options::{Condition, IfFailed, JobOption, JobOptions, Parent},
        payload::Payload,
        unique::{IfExists, Unique, Until},
    },
    leader::{
        lookup::Lookup,
        outbox_sender::{Arrival, OutboxBatch, OutboxSender, REMIND_EVERY_MS},
        waiting::WaitingClaims,
    },
    ops::*,
    persist::{JobRecords, LiveSummary, Meta, RestoreError, Stored},
    salvage::Census,
    schedule::{CatchUp, ClockChange, Cron, Extras, Fire, Overlap, Schedule, ScheduleState, Timing, Zone},
    state::{
        Jobs,
        activity::{Activity, LastStart, LostRuns, Outcomes, Presence, WorkerEvent},
        backlog::{Backlog, LaneId},
        batches::Batch,
        block::Block,
        excerpt::Excerpt,
        idempotency::IdempotencyEntry,
        lease::{Lease, LeaseRefusal, Settled, Standing},
        ledger::{Amount, Holding, Usage, user_of_worker},
        limit_reached::Limit,
        losses::{Discards, Losses, Series},
        outbox::{Message, MessageKind},
        queue_limits::{QueueLimits, Rate},
        results::{FinishedParent, Parents},
        shares::Share,
        statistics::HandlerStatistics,
        withdrawn::Withdrawn,
        workers::Worker,
    },
};
pub use raftdeck_state_machine::{Answer, DecodeError, SessionCall, SessionEntry, SessionId, SessionRefusal};
pub use raftdeck_types::{
    JobId, JobState, LeaseToken, Name, Progress, UnknownState, check_queue_name, partitions, tag, validation::Invalid,
};
