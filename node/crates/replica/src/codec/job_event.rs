//! Converts a job event, which describes what a log entry did to jobs or queues, to its wire type.

use raftdeck_jobs::{FinishedJobs, JobChange, JobEvent, JobId, JobSpan};
use raftdeck_shared::wire::{JobIds, JobsClaimed, JobsPurged, jobs_changed::Event};

pub(super) fn to_wire(event: JobEvent) -> Event {
    let span = |span: JobSpan| JobIds { first: span.first.0, last: span.last.0, count: span.count };
    let one = |job: JobId| JobIds { first: job.0, last: job.0, count: 1 };
    match event {
        JobEvent::Submitted { jobs } => Event::Submitted(span(jobs)),
        JobEvent::Claimed { jobs, worker } => {
            Event::Claimed(JobsClaimed { jobs: Some(span(jobs)), worker: worker.to_string() })
        }
        JobEvent::Completed { jobs } => Event::Completed(span(jobs)),
        JobEvent::Failed { jobs } => Event::Failed(span(jobs)),
        JobEvent::Released { jobs } => Event::Released(span(jobs)),
        JobEvent::Unblocked { jobs } => Event::Unblocked(span(jobs)),
        JobEvent::ParentFailed { jobs } => Event::ParentFailed(span(jobs)),
        JobEvent::Cancelled { job } => Event::Cancelled(one(job)),
        JobEvent::ChangedTogether { jobs, change } => match change {
            JobChange::Terminate => Event::Cancelled(span(jobs)),
            JobChange::Suspend => Event::Suspended(span(jobs)),
            JobChange::Unsuspend => Event::Unsuspended(span(jobs)),
        },
        JobEvent::CancelRequested { job } => Event::CancelRequested(one(job)),
        JobEvent::Retried { job } => Event::Retried(one(job)),
        JobEvent::Suspended { job } => Event::Suspended(one(job)),
        JobEvent::Unsuspended { job } => Event::Unsuspended(one(job)),
        JobEvent::QueuePaused { queue } => Event::QueuePaused(queue.to_string()),
        JobEvent::QueueResumed { queue } => Event::QueueResumed(queue.to_string()),
        JobEvent::Purged { jobs: FinishedJobs { queue, state, before_ms, through_seq: _ } } => {
            Event::Purged(JobsPurged {
                queue: queue.map(String::from).unwrap_or_default(),
                state: state.map_or(0, |state| state.number().into()),
                before_ms: before_ms.0,
            })
        }
        JobEvent::Deleted { jobs } => Event::Deleted(span(jobs)),
        JobEvent::TimePassed { moved } => Event::Due(moved.into()),
        JobEvent::Refused { reason } => Event::Refused(reason),
    }
}
