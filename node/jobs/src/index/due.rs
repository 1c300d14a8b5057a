//! The time index: which job is due next.
//!
//! A job is in it at most once, under its [`Job::due_ms`]: the time at which it becomes available, or at which its
//! lease or its attempt ends.

use raftdeck_machine::Skipped;
use raftdeck_types::{JobId, JobState};

use super::sorted::Sorted;
use crate::job::Job;

/// The jobs that wait for a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Due {
    /// By log time.
    waiting: Sorted<(u64, JobId)>,
    /// By steady time.
    running: Sorted<(u64, JobId)>,
}

impl Due {
    fn of(&mut self, job: &Job) -> &mut Sorted<(u64, JobId)> {
        if job.state == JobState::Running { &mut self.running } else { &mut self.waiting }
    }

    pub(crate) fn insert(&mut self, job: &Job) {
        if let Some(due_ms) = job.due_ms() {
            self.of(job).insert((due_ms, job.id));
        }
    }

    /// Adds jobs without options that wait for their time.
    pub(crate) fn insert_all(&mut self, jobs: impl Iterator<Item = (u64, JobId)>) {
        jobs.for_each(|job| self.waiting.insert(job));
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        if let Some(due_ms) = job.due_ms() {
            self.of(job).remove((due_ms, job.id));
        }
    }

    /// The job that is due first, and when in log time.
    pub(crate) fn first(&self, skipped: Skipped) -> Option<(u64, JobId)> {
        let running = self.running.first().map(|(due_ms, id)| (skipped.to_log(due_ms), id));
        self.waiting.first().into_iter().chain(running).min()
    }
}
