//! Hands the inputs of failed jobs to storage, which keeps them until the jobs are retried or deleted.
//!
//! An *input* is the fact that a parent has completed, along with its result. Only storage knows which failed jobs
//! exist, so we offer it each input that it could not find in a job's record, and it keeps those that a failed job has.
//! No operation reads them: the leader looks them up, and proposes them with a retry.
//!
//! A parent in another group may complete only after a retry of its own. It therefore remembers who was waiting when it
//! failed, and sends its result to those groups.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftdeck_state_machine::{Feature, Footprint, tree_bytes};
use raftdeck_types::{JobId, JobState};

use super::Jobs;
use crate::job::{
    Job,
    options::{JobOption, JobOptions},
};

/// The result of a completed parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    Result(Bytes),
    /// The result is in [`RESULT_TABLE`](crate::RESULT_TABLE), until the same write deletes it there.
    Evicted,
    NoResult,
}

/// The inputs that the state database does not have yet, by parent.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailedInputs {
    offered: BTreeMap<JobId, Input>,
    being_written: BTreeMap<JobId, Input>,
}

impl Footprint for FailedInputs {
    /// The results are shared with an entry or another table, and are gone after the next write.
    fn heap_bytes(&self) -> u64 {
        tree_bytes::<(JobId, Input)>(self.offered.len() + self.being_written.len())
    }
}

impl FailedInputs {
    pub(crate) fn take(&mut self) -> BTreeMap<JobId, Input> {
        self.being_written.extend(self.offered.clone());
        std::mem::take(&mut self.offered)
    }

    pub(crate) fn persisted(&mut self, written: &BTreeMap<JobId, Input>) {
        self.being_written.retain(|parent, _| !written.contains_key(parent));
    }
}

impl Jobs {
    /// Returns a parent's input if it is on its way to the state database.
    pub fn unwritten_input(&self, parent: JobId) -> Option<Input> {
        let FailedInputs { offered, being_written } = &self.failed_inputs;
        let both = [offered.get(&parent), being_written.get(&parent)];
        both.into_iter().flatten().max_by_key(|input| **input != Input::NoResult).cloned()
    }

    /// Offers an input to storage. `bytes` is the size of the result.
    fn offer_input(&mut self, parent: JobId, input: Input, bytes: usize) {
        let has_result = self.failed_inputs.offered.get(&parent).is_some_and(|known| *known != Input::NoResult);
        if self.format.has(Feature::RequiredInputs) && !has_result {
            self.failed_inputs.offered.insert(parent, input);
            self.changed_bytes += bytes as u64;
        }
    }

    /// Offers what a completed parent has passed on.
    pub(crate) fn offer_result(&mut self, parent: JobId, result: Option<&Bytes>) {
        let input = result.cloned().map_or(Input::NoResult, Input::Result);
        self.offer_input(parent, input, result.map_or(0, Bytes::len));
    }

    /// Offers the results that are kept for a job that has just ended without completing, and records in the job which
    /// groups are waiting for it.
    pub(super) fn keep_inputs(&mut self, job: &mut Job) {
        if !self.format.has(Feature::RequiredInputs) {
            return;
        }
        for parent in job.options.parents() {
            if let Some(kept) = self.results.get(parent) {
                self.offer_input(parent, kept.in_memory().map_or(Input::Evicted, Input::Result), kept.len());
            }
        }
        for &child in self.outbox.watched.get(&job.id.0).into_iter().flatten() {
            let is_of_group = |option: &JobOption| awaiting(option).is_some_and(|other| other.group() == child.group());
            let others = job.options.iter().filter(|option| !is_of_group(option)).cloned();
            job.options = JobOptions::new(others.chain([JobOption::AwaitedBy(child)]).collect());
        }
    }

    /// Tells the groups that saw a job fail that it has now completed. Returns whether there are any.
    pub(super) fn answer_former_watchers(&mut self, job: &Job) -> bool {
        let children = Vec::from_iter(job.options.iter().filter_map(awaiting));
        for &child in &children {
            self.outbox.answer(job.id, child, JobState::Completed);
        }
        !children.is_empty()
    }
}

fn awaiting(option: &JobOption) -> Option<JobId> {
    if let JobOption::AwaitedBy(child) = option { Some(*child) } else { None }
}
