//! What log entries did to jobs and queues: the message for each event, and its text.

use raftdeck_jobs::{FinishedJobs, JobEvent, JobId, JobSpan, JobState};

use crate::{
    states::from_number,
    wire::{JobIds, JobsChanged, JobsClaimed, JobsPurged, jobs_changed::Event},
};

impl From<JobEvent> for Event {
    fn from(event: JobEvent) -> Event {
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
            JobEvent::CancelRequested { job } => Event::CancelRequested(one(job)),
            JobEvent::Retried { job } => Event::Retried(one(job)),
            JobEvent::Suspended { job } => Event::Suspended(one(job)),
            JobEvent::Unsuspended { job } => Event::Unsuspended(one(job)),
            JobEvent::QueuePaused { queue } => Event::QueuePaused(queue.to_string()),
            JobEvent::QueueResumed { queue } => Event::QueueResumed(queue.to_string()),
            JobEvent::Purged { jobs: FinishedJobs { queue, state, before_ms } } => Event::Purged(JobsPurged {
                queue: queue.map(String::from).unwrap_or_default(),
                state: state.map_or(0, |state| state.number().into()),
                before_ms,
            }),
            JobEvent::Deleted { jobs } => Event::Deleted(span(jobs)),
            JobEvent::TimePassed { moved } => Event::Due(moved.into()),
            JobEvent::Refused { reason } => Event::Refused(reason),
        }
    }
}

/// Describes what a log entry did to jobs or queues.
#[must_use]
pub fn describe(event: &JobsChanged) -> Option<String> {
    Some(match event.event.as_ref()? {
        Event::Submitted(ids) => format!("{} submitted", jobs(ids)),
        Event::Claimed(claim) => format!("{} claimed by {}", jobs(&claim.jobs.unwrap_or_default()), claim.worker),
        Event::Completed(ids) => format!("{} completed", jobs(ids)),
        Event::Failed(ids) => format!("{} failed", jobs(ids)),
        Event::Released(ids) => format!("{} released by their worker", jobs(ids)),
        Event::Unblocked(ids) => format!("{} unblocked", jobs(ids)),
        Event::ParentFailed(ids) => format!("{} cancelled: a dependency did not complete", jobs(ids)),
        Event::Cancelled(ids) => format!("{} cancelled", jobs(ids)),
        Event::CancelRequested(ids) => format!("cancellation of {} requested", jobs(ids)),
        Event::Retried(ids) => format!("{} retried", jobs(ids)),
        Event::Suspended(ids) => format!("{} suspended", jobs(ids)),
        Event::Unsuspended(ids) => format!("{} unsuspended", jobs(ids)),
        Event::QueuePaused(queue) => format!("queue {queue} paused"),
        Event::QueueResumed(queue) => format!("queue {queue} resumed"),
        Event::Due(1) => "1 job is now due".into(),
        Event::Due(count) => format!("{count} jobs are now due"),
        Event::Purged(purged) => {
            let queue = if purged.queue.is_empty() { String::new() } else { format!(" of queue {}", purged.queue) };
            format!("{} jobs{queue} purged", from_number(purged.state).map_or("finished", JobState::as_str))
        }
        Event::Deleted(ids) => format!("{} deleted", jobs(ids)),
        Event::Refused(why) => why.clone(),
    })
}

/// Names the jobs of an event.
#[must_use]
pub fn jobs(ids: &JobIds) -> String {
    if ids.count == 1 {
        format!("job {}", ids.first)
    } else {
        format!("{} jobs ({}..{})", ids.count, ids.first, ids.last)
    }
}
