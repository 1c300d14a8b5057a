//! Remembers which *lost* (discarded) jobs an operator has recently dismissed. An operator dismisses jobs by deleting
//! them, or by changing the fraction of discards that their queue tolerates.
//!
//! A replica that has restarted has no statistics on earlier losses, so it needs this record to resolve the problems
//! that were reported for them. The record is not part of the replicated state. Forgetting a dismissal only makes its
//! problem last longer.

use std::collections::VecDeque;

use raftdeck_types::{JobId, LogTime};

use crate::job::FinishedJobs;

/// How many single jobs and how many sets of jobs we remember. The oldest are forgotten first.
const JOBS_MAX: usize = 1_024;
const SETS_MAX: usize = 32;

#[derive(Clone, Debug, Default)]
pub(super) struct Dismissals {
    jobs: VecDeque<JobId>,
    sets: VecDeque<FinishedJobs>,
}

impl Dismissals {
    pub(super) fn add_job(&mut self, job: JobId) {
        self.jobs.truncate(JOBS_MAX - 1);
        self.jobs.push_front(job);
    }

    pub(super) fn add_set(&mut self, set: FinishedJobs) {
        self.sets.truncate(SETS_MAX - 1);
        self.sets.push_front(set);
    }

    /// Returns whether a job that was lost at `lost_ms` has been dismissed, by id or as part of a set.
    pub(super) fn cover(&self, queue: &str, job: JobId, lost_ms: LogTime) -> bool {
        let covers =
            |set: &FinishedJobs| set.queue.as_ref().is_none_or(|only| only == queue) && lost_ms < set.before_ms;
        self.jobs.contains(&job) || self.sets.iter().any(covers)
    }
}
