//! Warns about side effects of a retry: jobs may run early or after their expiry, and their dependents stay cancelled.

use raftdeck_shared::{
    states,
    wire::{JobState, JobTiming},
};
use raftdeck_text::{count, format_span_ms};

use super::{by_id::JobLookup, dependents::Dependents, selected::Jobs, text::count_jobs};
use crate::command::Preview;

/// Adds the number of expired jobs, and of jobs that are not due yet, to the preview.
pub(crate) fn add_timing(jobs: &Jobs, runs_expired: bool, preview: &mut Preview) {
    let timing = match jobs {
        Jobs::Unread => return,
        Jobs::ById { found, read_at_ms } => timing_of(found, *read_at_ms),
        Jobs::Counted { summary, .. } => summary.timing.unwrap_or_default(),
    };
    let expired = count_jobs(timing.expired);
    if timing.expired > 0 && runs_expired {
        preview.warnings.push(format!("{expired} had expired, and will run all the same"));
    } else if timing.expired > 0 {
        preview.note += &format!(" Skipped without --force: {expired} that had expired.");
    }
    if timing.not_due > 0 {
        let jobs_early = count_jobs(timing.not_due);
        let line =
            format!("{jobs_early} not yet due will run early, by up to {}", format_span_ms(timing.last_due_in_ms));
        // Running early is the point of retrying a scheduled job, so a hint is enough. Other jobs get a warning,
        // because no list shows that a cancelled job is not due yet.
        if are_all_scheduled(jobs) {
            preview.hints.push(line);
        } else {
            preview.warnings.push(line);
        }
    }
}

/// Counts the jobs that have expired or are not due yet. For a filter, the nodes compute these counts instead.
fn timing_of(found: &[JobLookup], now_ms: u64) -> JobTiming {
    let mut timing = JobTiming::default();
    for job in found.iter().filter_map(JobLookup::job) {
        let Some(state) = states::from_number(job.state) else { continue };
        // Our clock may be behind the cluster's clock. The current time cannot be earlier than a timestamp that the
        // cluster has already put on the job.
        let now_ms = now_ms.max(job.finished_at_ms.unwrap_or(job.submitted_at_ms));
        timing.append(JobTiming::of_job(state, job.run_at_ms, job.expires_at_ms, now_ms));
    }
    timing
}

fn are_all_scheduled(jobs: &Jobs) -> bool {
    match jobs {
        Jobs::Unread => false,
        Jobs::ById { found, .. } => {
            found.iter().filter_map(JobLookup::job).all(|job| job.state() == JobState::Scheduled)
        }
        Jobs::Counted { summary, .. } => summary.groups.iter().all(|group| group.state() == JobState::Scheduled),
    }
}

/// Describes the dependents of a retry with `--dependents`.
pub(crate) fn add_retried_dependents(dependents: Dependents, preview: &mut Preview) {
    let Dependents::Counted(jobs) = dependents else {
        preview.note += " Dependent jobs could not be counted: they are retried too.";
        return;
    };
    preview.note += &format!(" Up to {}: retried too.", count(jobs, "dependent job"));
}

/// Describes the dependents of a retry without `--dependents`.
pub(crate) fn add_abandoned_dependents(dependents: Dependents, preview: &mut Preview) {
    match dependents {
        Dependents::Counted(0) => {}
        Dependents::Counted(jobs) => {
            let jobs = count(jobs, "dependent job");
            preview.hints.push(format!("{jobs} will stay cancelled; `retry ID --dependents` retries those of a job"));
        }
        Dependents::Unknown => preview.note += " Dependent jobs could not be counted: cancelled ones stay cancelled.",
    }
}
