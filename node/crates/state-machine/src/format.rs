//! The format of a log, and the features that each format brings.
//!
//! A log begins in the oldest format. Its leader raises the format with an entry, once every member has said that it reads
//! the new one. So all replicas switch at the same entry, and the entries before it replay as they did in the release that
//! wrote them.

use serde::{Deserialize, Serialize};

use crate::Table;

/// The format that a log has reached. It never falls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogFormat(pub u32);

impl LogFormat {
    /// The newest format that this release reads.
    pub const NEWEST: LogFormat = LogFormat(8);

    #[must_use]
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.since()
    }
}

/// A behaviour that all replicas of a group must share. The formats before 4 only added operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Commands say how much time has certainly passed, and leases run by that time.
    SteadyTime,
    /// The log records which bootstrap it descends from, so a group can be recovered.
    Origin,
    /// A backlog counts without its payloads, and a tick changes a bounded number of bytes.
    LargeBacklog,
    /// Long payloads of live jobs have rows of their own, and waiting jobs are also stored in blocks.
    PayloadRows,
    /// A job remembers its parents and gets their results, also from other groups.
    ParentResults,
    /// A job records the time of its schedule, and missed times run one after the other.
    ScheduleTimes,
    /// Retention counts the finished jobs of all groups together.
    ClusterRetention,
    /// Long values of keys have rows of their own, and the reply to an entry leaves them out.
    ValueRows,
    /// Sorts break ties by key, and of two errors the reply has the one that etcd reports.
    EtcdReplies,
    /// Large operations on keys run in pieces.
    KeyPieces,
    /// The row of a long payload stays when its job finishes.
    PayloadStoredOnce,
    /// An operation carries its entry for the audit log.
    Audit,
    /// A user has several roles, and prefixes of keys.
    Grants,
    /// Group 1 keeps the settings of the cluster, and changed addresses.
    StoredConfig,
    /// Replicas ask each other for records that are corrupt.
    Repair,
    /// A step of a bulk action is one operation.
    BulkSteps,
    /// What a user adds is charged to that user, who may have a share.
    Shares,
    /// A claim can take from its queues in turn.
    RoundRobin,
    /// The texts of a job that has many are no part of its digest, so they can leave memory.
    NotesOnDisk,
    /// Ticks are short, and queues take turns in them. New limits for ordering keys take effect in steps.
    FairSteps,
    /// Only an entry deletes finished jobs, and the settings on which the files agree are in the log.
    LoggedRetention,
    /// A job records which of its conditions has cancelled it, and the state database finds such jobs by their conditions.
    CancelCauses,
    /// Nodes ask each other for the prospect of a call without wrapping that call.
    Predictions,
    /// A queue says how long its jobs may wait.
    MaxWait,
    /// The end of a payload may be stored in pieces, which fill the pages of the state database.
    PayloadPieces,
    /// A schedule records that its last job has a replaced definition, and the next run supersedes that job.
    SupersededJobs,
    /// Group 1 records the client certificates that were issued or presented.
    CertificateRecords,
    /// Group 1 records the files that differ when its members change, so that the change alters no setting.
    RecordedFiles,
    /// A queue says which share of its jobs may be discarded.
    MaxDiscarded,
    /// A job names the one of which it is a retry.
    RetryOf,
    /// After a recovery, ids, tokens and revisions continue at a number that follows from the time.
    Epochs,
    /// Retention has a bound in bytes, and can delete completed jobs alone.
    RetentionBytes,
    /// A restored group can be held until an operator releases it.
    Hold,
    /// The payloads of a submit may be compressed in the log.
    CompressedPayloads,
    /// Replacing a setting keeps the state of the fields that did not change: the used part of a rate, and the missed times of a schedule.
    NarrowChanges,
    /// Running a schedule by hand retries the job that blocks it during its backoff.
    RunRetries,
}

impl Feature {
    /// The first format that has it.
    #[must_use]
    pub const fn since(self) -> LogFormat {
        match self {
            Feature::Audit | Feature::Grants | Feature::StoredConfig => LogFormat(5),
            Feature::SteadyTime
            | Feature::Origin
            | Feature::LargeBacklog
            | Feature::PayloadRows
            | Feature::ParentResults
            | Feature::ScheduleTimes
            | Feature::ClusterRetention
            | Feature::ValueRows
            | Feature::EtcdReplies
            | Feature::KeyPieces => LogFormat(4),
            Feature::Shares | Feature::RoundRobin | Feature::NotesOnDisk | Feature::FairSteps => LogFormat(5),
            Feature::PayloadStoredOnce | Feature::Repair | Feature::BulkSteps => LogFormat(5),
            Feature::LoggedRetention
            | Feature::CancelCauses
            | Feature::Predictions
            | Feature::MaxWait
            | Feature::PayloadPieces => LogFormat(6),
            Feature::SupersededJobs
            | Feature::CertificateRecords
            | Feature::RecordedFiles
            | Feature::MaxDiscarded
            | Feature::RetryOf
            | Feature::Epochs
            | Feature::RetentionBytes
            | Feature::Hold
            | Feature::CompressedPayloads => LogFormat(7),
            Feature::NarrowChanges | Feature::RunRetries => LogFormat(8),
        }
    }
}

/// The row of the format with which a new log began, from [`Feature::RetentionBytes`] on.
pub(crate) const FIRST_FORMAT_ROW: u64 = 2;

/// Has a row from format 5 on. Format 4 has none: it begins with the first skipped time.
#[derive(Clone, Debug)]
pub(crate) struct FormatTable;

impl Table for FormatTable {
    const NAME: &'static str = "log_format";
    type Key = u64;
    type Value = LogFormat;

    /// A release that does not know this table would take a database with another state hash for corrupt, and set it aside.
    fn digest(_: &u64, _: &LogFormat) -> u64 {
        0
    }
}
