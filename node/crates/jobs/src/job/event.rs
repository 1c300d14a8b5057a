//! What applied operations did to jobs, for the console, metrics and transcripts.
//!
//! An event is a value; `shared/src/describe.rs` has its text. An operation that changed nothing has no event.

use raftdeck_types::{JobId, Name};

use super::FinishedJobs;

/// What an applied operation did.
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
    /// A bulk action has changed these jobs. A cancel that has ended them counts as a terminate.
    ChangedTogether {
        change: crate::JobChange,
        jobs: JobSpan,
    },
    /// The job is running; its worker is asked to stop.
    CancelRequested {
        job: JobId,
    },
    /// A job that waited for its time, or had failed for good, became available on request.
    Retried {
        job: JobId,
    },
    Suspended {
        job: JobId,
    },
    Unsuspended {
        job: JobId,
    },
    /// What these jobs waited for has happened.
    Unblocked {
        jobs: JobSpan,
    },
    /// A job that these jobs waited for did not complete, so they were cancelled.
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
    /// Finished jobs were deleted.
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

/// The jobs of one event: how many, and the first and the last of them. Others may lie between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobSpan {
    pub first: JobId,
    pub last: JobId,
    pub count: u64,
}

impl JobSpan {
    /// `None` without jobs.
    pub fn of(jobs: impl IntoIterator<Item = JobId>) -> Option<Self> {
        jobs.into_iter().fold(None, |span, job| {
            let (first, count) = span.map_or((job, 0), |span: Self| (span.first, span.count));
            Some(Self { first, last: job, count: count + 1 })
        })
    }
}
