//! Events that describe the effects of applied operations, for the console, metrics and transcripts.
//!
//! Events are plain data, and `shared/src/describe.rs` turns them into text. An operation that changes nothing emits no
//! event, unless it is refused.

use raftdeck_types::{JobId, Name};

use super::FinishedJobs;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobEvent {
    /// New jobs were submitted; duplicates under an idempotency key are not counted.
    Submitted {
        jobs: JobSpan,
    },
    Claimed {
        jobs: JobSpan,
        worker: Name,
    },
    Completed {
        jobs: JobSpan,
    },
    /// Attempts failed; the jobs may be retried.
    Failed {
        jobs: JobSpan,
    },
    /// Workers gave jobs back.
    Released {
        jobs: JobSpan,
    },
    Cancelled {
        job: JobId,
    },
    /// A bulk action changed these jobs. A bulk cancel that ended them is reported as a terminate.
    ChangedTogether {
        change: crate::JobChange,
        jobs: JobSpan,
    },
    /// The job is running; its worker is asked to stop.
    CancelRequested {
        job: JobId,
    },
    /// A job was made available on request, either ahead of its time or after it had failed permanently.
    Retried {
        job: JobId,
    },
    Suspended {
        job: JobId,
    },
    Unsuspended {
        job: JobId,
    },
    /// The conditions that these jobs waited for were met.
    Unblocked {
        jobs: JobSpan,
    },
    /// These jobs were cancelled because a job that they depend on did not complete.
    ParentFailed {
        jobs: JobSpan,
    },
    QueuePaused {
        queue: Name,
    },
    QueueResumed {
        queue: Name,
    },
    Purged {
        jobs: FinishedJobs,
    },
    Deleted {
        jobs: JobSpan,
    },
    /// Due jobs became available, and expired leases ended.
    TimePassed {
        moved: u32,
    },
    /// An operation was refused as a whole, for this reason.
    Refused {
        reason: String,
    },
}

/// Summarises the jobs of an event by their count and the first and last id. Unrelated jobs may lie in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobSpan {
    pub first: JobId,
    pub last: JobId,
    pub count: u64,
}

impl JobSpan {
    pub fn of(jobs: impl IntoIterator<Item = JobId>) -> Option<Self> {
        jobs.into_iter().fold(None, |span, job| {
            let (first, count) = span.map_or((job, 0), |span: Self| (span.first, span.count));
            Some(Self { first, last: job, count: count + 1 })
        })
    }
}
