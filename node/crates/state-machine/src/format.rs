//! Log format versions, and the features that each one introduces.
//!
//! A log starts in the oldest format, and the leader raises the format with an operation in the log. All replicas
//! therefore switch at the same point, and earlier entries replay exactly as they did in the release that wrote them.
//! The leader raises a log to [`LogFormat::FLOOR`] without asking anyone. For a newer format, it waits until every
//! member has reported that it reads that format.

use serde::{Deserialize, Serialize};

use crate::Table;

/// The format version of a log. It never decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogFormat(pub u32);

impl LogFormat {
    /// The newest format that this release reads.
    pub const NEWEST: LogFormat = LogFormat(10);

    /// The format that every node of a cluster reads. A node refuses a peer that does not.
    pub const FLOOR: LogFormat = LogFormat(9);

    #[must_use]
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.since()
    }
}

/// A behaviour that all replicas of a group must switch on together. A new operation needs no variant,
/// because no older entry contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Commands record how much time is known to have passed, and leases expire by that time.
    SteadyTime,
    /// Payloads do not count towards the size of the backlog, and a tick changes a bounded number of bytes.
    LargeBacklog,
    /// Long payloads of live jobs have rows of their own, and waiting jobs are also stored in blocks.
    PayloadRows,
    /// A job remembers its parents and gets their results, also from other groups.
    ParentResults,
    /// A scheduled job records the time that it was scheduled for, and missed runs are made up one at a time.
    ScheduleTimes,
    /// Retention counts the finished jobs of all groups together.
    ClusterRetention,
    /// Long values of keys are stored in separate rows, and are left out of the reply to a log entry.
    ValueRows,
    /// Sorts break ties by key. If a request has two errors, we report the same one as etcd.
    EtcdReplies,
    /// A long payload keeps its row when the job finishes.
    PayloadStoredOnce,
    /// Group 1 stores the cluster's settings and changes of address.
    StoredConfig,
    /// A job's long notes are excluded from its digest, so that they can be evicted from memory.
    NotesOnDisk,
    /// Ticks are short, and serve the queues in turn. New limits on ordering keys take effect incrementally.
    FairSteps,
    /// Finished jobs are deleted only by log entries. The settings that the cluster files agree on are in the log.
    LoggedRetention,
    /// A job records which of its conditions cancelled it, and the state database can look such jobs up by condition.
    CancelCauses,
    /// The end of a payload may be stored in pieces, which fill the pages of the state database.
    PayloadPieces,
    /// A schedule records that its last job has an outdated definition, and the next run supersedes that job.
    SupersededJobs,
    /// Retention has a limit in bytes, and can be restricted to completed jobs.
    RetentionBytes,
    /// Replacing a setting keeps the state of its unchanged fields: a rate's usage, and a schedule's missed runs.
    NarrowChanges,
    /// If a job in backoff blocks a schedule, running the schedule by hand retries that job.
    RunRetries,
    /// Shares do not charge for the bytes of parents' results, and charge less for an idempotency key.
    LowerCharges,
    /// A job that saw its parent fail gets no result, even if the parent was retried and has completed since.
    NoResultOfFailedParent,
    /// Retention tells failed jobs from the jobs that were cancelled on purpose. A purge records where it ends.
    FailedRetention,
    /// Log time can go back, and a job records whether its run-at time was given as a point in time.
    Rewinds,
    /// A job can complete without a result.
    MissingResults,
    /// A cancellation reaches the dependents of a job that completes all the same. A job whose parent has already
    /// failed is accepted, and cancelled.
    CancelsReachDependents,
    /// Retrying a finished job does not raise its maximum number of attempts.
    FixedMaxAttempts,
    /// The starts that a rate has counted also count against the rate that replaces it.
    RatesKeepStarts,
    /// The certificates of a removed user stay refused, and the record of a certificate says which keys it opens.
    ClosedAccess,
    /// A job does not start without a result that it reads, and a failed job keeps the results of its parents.
    RequiredInputs,
    /// A batch that has failed starts afresh when its name is used again.
    BatchRuns,
    /// A schedule remembers which times it has run. Only a jump of a similar length reverses an open step back.
    SettledSteps,
    /// A unique key belongs to a handler, and a cancellation releases it. A replacement must wait for the same things.
    KeysOfHandlers,
    /// A submit may record how far its import has got.
    Imports,
    /// Workers declare tasks, report timeouts themselves, and give back jobs whose arguments do not fit.
    Tasks,
    /// A state database may refer to a segment for a payload, which then follows the database in a snapshot.
    PayloadsInSegments,
}

impl Feature {
    /// Returns the first format that has this feature.
    #[must_use]
    pub const fn since(self) -> LogFormat {
        match self {
            Feature::SteadyTime
            | Feature::LargeBacklog
            | Feature::PayloadRows
            | Feature::ParentResults
            | Feature::ScheduleTimes
            | Feature::ClusterRetention
            | Feature::ValueRows
            | Feature::EtcdReplies => LogFormat(4),
            Feature::PayloadStoredOnce | Feature::StoredConfig | Feature::NotesOnDisk | Feature::FairSteps => {
                LogFormat(5)
            }
            Feature::LoggedRetention | Feature::CancelCauses | Feature::PayloadPieces => LogFormat(6),
            Feature::SupersededJobs | Feature::RetentionBytes => LogFormat(7),
            Feature::NarrowChanges | Feature::RunRetries => LogFormat(8),
            Feature::LowerCharges
            | Feature::NoResultOfFailedParent
            | Feature::FailedRetention
            | Feature::Rewinds
            | Feature::MissingResults
            | Feature::CancelsReachDependents
            | Feature::FixedMaxAttempts
            | Feature::RatesKeepStarts
            | Feature::ClosedAccess => LogFormat(9),
            Feature::RequiredInputs
            | Feature::BatchRuns
            | Feature::SettledSteps
            | Feature::KeysOfHandlers
            | Feature::Imports
            | Feature::Tasks
            | Feature::PayloadsInSegments => LogFormat(10),
        }
    }
}

/// The row that records the format in which a new log began. Written since [`Feature::RetentionBytes`].
pub(crate) const FIRST_FORMAT_ROW: u64 = 2;

/// Stores the log format, from format 5 on. A log in format 4 has no row here. We recognise that format by its record
/// of skipped time instead (see `Machine::format`).
#[derive(Clone, Debug)]
pub(crate) struct FormatTable;

impl Table for FormatTable {
    const NAME: &'static str = "log_format";
    type Key = u64;
    type Value = LogFormat;

    /// Excluded from the state hash. Otherwise a release that predates this table would compute a different hash, and
    /// set the database aside as corrupt.
    fn digest(_: &u64, _: &LogFormat) -> u64 {
        0
    }
}
