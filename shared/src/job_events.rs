//! Describes the effects of log entries on jobs and queues.

use raftdeck_types::JobState;

use crate::{
    states::from_number,
    wire::{JobIds, JobsChanged, jobs_changed::Event},
};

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

/// Formats an event's jobs, such as `job 7` or `3 jobs (7..9)`.
#[must_use]
pub fn jobs(ids: &JobIds) -> String {
    if ids.count == 1 {
        format!("job {}", ids.first)
    } else {
        format!("{} jobs ({}..{})", ids.count, ids.first, ids.last)
    }
}
