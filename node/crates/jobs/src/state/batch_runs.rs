//! Lets the name of a failed batch be used again.
//!
//! A failure is *over* once a job that waited for the batch has learnt of it, or once the failed jobs are deleted. If
//! the batch has no live job then, its next job begins a new *run*. Until then we cannot tell a new run from one that
//! is still being submitted, so the failure counts.
//!
//! A job stays with the run that it joined or waited for, even if it is retried days later. Its options name the run:
//! the first run has the name of the batch, and a later one adds `#` and the id of its first job.

use raftdeck_state_machine::Feature;
use raftdeck_types::{JobId, JobState, Name, scoped};
use serde::{Deserialize, Serialize};

use super::{Jobs, batches::Batch};
use crate::job::{
    Job,
    options::{JobOption, JobOptions},
};

/// What a run knows about its failed jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Failures {
    #[default]
    Unknown,
    /// They are cancelled or discarded, and these are their lowest and their highest id.
    Between(JobId, JobId),
    Over,
}

/// A run without live jobs, whose failure is over if none of its failed jobs exists any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRun {
    /// As [`Job::scoped_batch`].
    pub name: Name,
    pub first_failed: JobId,
    pub last_failed: JobId,
    /// Changes if another job of the run finishes.
    finish_seq: u64,
}

/// Returns the name that clients use for a run.
#[must_use]
pub fn batch_of_run(run: &str) -> &str {
    run.split_once('#').map_or(run, |(batch, _)| batch)
}

impl Failures {
    pub(super) fn is_unknown(&self) -> bool {
        *self == Failures::Unknown
    }
}

impl Batch {
    /// Records a failed job, before it is counted.
    pub(super) fn add_failure(&mut self, job: &Job) {
        self.failures = match self.failures {
            Failures::Over => Failures::Over,
            // The job has completed after its cancellation. A search among completed jobs would take too long.
            _ if job.state == JobState::Completed => Failures::Unknown,
            _ if self.failed == 0 => Failures::Between(job.id, job.id),
            Failures::Between(first, last) => Failures::Between(first.min(job.id), last.max(job.id)),
            Failures::Unknown => Failures::Unknown,
        };
    }
}

impl Jobs {
    /// Returns the newest run of a batch, with its name.
    pub(crate) fn current_run(&self, queue: &str, batch: &str) -> Option<(&Name, &Batch)> {
        // No other name sorts between those of the runs, since "$" follows "#" and no name has either.
        let name = scoped(queue, batch);
        self.batches.table.last_before(&*format!("{name}$")).filter(|(run, _)| batch_of_run(run) == name)
    }

    /// Returns the run that a new job would join, if deleting its failed jobs ends it.
    pub fn failed_run(&self, queue: &str, batch: &str) -> Option<FailedRun> {
        let (name, run) = self.current_run(queue, batch).filter(|(_, run)| run.live == 0 && run.failed > 0)?;
        let Failures::Between(first_failed, last_failed) = run.failures else { return None };
        Some(FailedRun { name: name.clone(), first_failed, last_failed, finish_seq: run.finish_seq })
    }

    /// Ends a run whose failed jobs the leader has not found, unless the run has changed since.
    pub(crate) fn end_purged_run(&mut self, purged: &FailedRun) {
        if self.batches.table.get(&purged.name).is_some_and(|run| run.live == 0 && run.finish_seq == purged.finish_seq)
        {
            self.end_run(&purged.name);
        }
    }

    pub(super) fn end_run(&mut self, name: &Name) {
        if self.format.has(Feature::BatchRuns) {
            self.batches.table.get_mut(name).expect("the caller has found it").failures = Failures::Over;
        }
    }

    /// Replaces the names of batches in the options of a new job with the names of their runs.
    pub(crate) fn choose_runs(&mut self, id: JobId, queue: &str, options: &mut JobOptions) {
        for option in options.iter_mut() {
            let joins = matches!(option, JobOption::Batch(_));
            let (JobOption::Batch(batch) | JobOption::AfterBatch { batch, .. }) = option else { continue };
            let Some((name, &run)) = self.current_run(queue, batch) else { continue };
            let name = name.clone();
            if joins && run.failures == Failures::Over {
                if run.live == 0 && run.failed > 0 {
                    *batch = format!("{batch}#{:020}", id.0).into();
                    continue;
                }
                // The run goes on, so the next job that waits for it must learn of its failures again.
                self.batches.table.get_mut(&name).expect("found above").failures = Failures::Unknown;
            }
            *batch = name[queue.len() + 1..].into();
        }
    }
}
