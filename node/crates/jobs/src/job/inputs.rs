//! Which results of its parents a job needs.
//!
//! A job *reads* each parent for which it does not only wait. It *needs* a result that it reads, unless it also runs
//! after a failure of that parent, or a person has forced it. It never starts without a result that it needs.

use std::collections::BTreeSet;

use raftdeck_types::JobId;
use serde::{Deserialize, Serialize};

use super::options::{IfFailed, JobOption, JobOptions};
use crate::limits::{PARENT_RESULTS_BYTES_MAX, RESULT_BYTES_MAX};

/// Why a job does not get the result of a completed parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MissingResult {
    #[error("job {0} has no result, or has been deleted")]
    Absent(JobId),
    #[error("the result of job {0} does not fit: the limit for all parents is {PARENT_RESULTS_BYTES_MAX} bytes")]
    TooLarge(JobId),
}

impl MissingResult {
    /// `other_bytes` is the size of the results that the job does get.
    #[must_use]
    pub fn of(parent: JobId, other_bytes: usize) -> MissingResult {
        let is_full = other_bytes + RESULT_BYTES_MAX > PARENT_RESULTS_BYTES_MAX;
        if is_full { MissingResult::TooLarge(parent) } else { MissingResult::Absent(parent) }
    }
}

/// Returns the parents whose results a job with these options reads.
pub fn read_parents<'a>(options: impl Iterator<Item = &'a JobOption>) -> BTreeSet<JobId> {
    let mut parents = BTreeSet::new();
    let mut only_awaited = BTreeSet::new();
    for option in options {
        match *option {
            JobOption::After { job, if_failed } | JobOption::Parent { job, if_failed, .. }
                if if_failed != IfFailed::Only =>
            {
                parents.insert(job);
            }
            JobOption::WithoutResult(parent) => drop(only_awaited.insert(parent)),
            _ => {}
        }
    }
    &parents - &only_awaited
}

impl JobOptions {
    /// Returns the parents whose results the job needs, whether or not they have finished.
    pub(crate) fn needed_parents(&self) -> BTreeSet<JobId> {
        // A schedule's job only has a parent in order to wait for the previous run.
        if self.scheduled().is_some() || self.iter().any(|option| *option == JobOption::Forced) {
            return BTreeSet::new();
        }
        let must_succeed = |option: &&JobOption| match option {
            JobOption::After { if_failed, .. } | JobOption::Parent { if_failed, .. } => *if_failed == IfFailed::Cancel,
            _ => true,
        };
        read_parents(self.iter().filter(must_succeed))
    }

    /// Returns the first result that the job needs of a finished parent, but would not get. `size_of` returns the size
    /// of a result that we have.
    pub(crate) fn missing_result(&self, size_of: impl Fn(JobId) -> Option<usize>) -> Option<MissingResult> {
        let needed = self.needed_parents();
        let mut bytes = 0;
        let mut missing = None;
        for (parent, _) in self.finished_parents().filter(|(parent, _)| needed.contains(parent)) {
            match size_of(parent).filter(|size| bytes + size <= PARENT_RESULTS_BYTES_MAX) {
                Some(size) => bytes += size,
                None => missing = missing.or(Some(parent)),
            }
        }
        missing.map(|parent| MissingResult::of(parent, bytes))
    }
}
