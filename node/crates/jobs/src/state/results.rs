//! Keeps the results of completed parents for their children.
//!
//! A finished job is evicted from memory, may be deleted, and may belong to another group. We therefore keep one copy
//! of its result here for all its children, until the last child has finished and all other groups have received it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_state_machine::{Feature, Table, Tracked, footprint};
use raftdeck_types::{JobId, JobState};
use serde::{Deserialize, Serialize};

use super::{Jobs, ledger::ResourceKind};
use crate::{
    job::{
        Job,
        options::{Condition, JobOption, Parent},
    },
    limits::PARENT_RESULTS_BYTES_MAX,
};

#[derive(Clone, Debug)]
pub(crate) struct ResultTable;

impl Table for ResultTable {
    const NAME: &'static str = "parent_results";
    const IS_LARGE: bool = true;
    type Key = u64;
    type Value = Bytes;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Results {
    pub(crate) table: Tracked<ResultTable>,
    /// Pairs of a finished parent and one of its live children.
    readers: BTreeSet<(JobId, JobId)>,
}

footprint!(Results { table, readers });

/// A finished parent, as it is sent to the child's worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedParent {
    pub id: JobId,
    /// `None` if the parent was deleted before its state could be read.
    pub state: Option<JobState>,
    /// `None` if the parent did not complete, or the result is withheld or beyond [`PARENT_RESULTS_BYTES_MAX`].
    pub result: Option<Bytes>,
}

/// The states and results of parents that the leader has looked up. A parent is missing if its group did not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parents {
    pub states: BTreeMap<JobId, Parent>,
    pub results: BTreeMap<JobId, Bytes>,
}

impl Parents {
    /// Merges in other lookups. Results that would not fit into a log entry are omitted.
    pub fn extend(&mut self, readings: impl IntoIterator<Item = Parents>) {
        let mut bytes: usize = self.results.values().map(Bytes::len).sum();
        for Parents { states, results } in readings {
            self.states.extend(states);
            for (job, result) in results {
                if bytes + result.len() <= PARENT_RESULTS_BYTES_MAX {
                    bytes += result.len();
                    self.results.insert(job, result);
                }
            }
        }
    }

    pub(crate) fn weight_bytes(&self) -> usize {
        16 * self.states.len() + self.results.values().map(Bytes::len).sum::<usize>()
    }
}

impl Results {
    pub(super) fn add_reader(&mut self, child: &Job) {
        self.readers.extend(child.options.finished_parents().map(|(parent, _)| (parent, child.id)));
    }

    pub(super) fn remove_reader(&mut self, child: &Job) {
        for (parent, _) in child.options.finished_parents() {
            self.readers.remove(&(parent, child.id));
        }
    }

    /// Returns the oldest live child that has recorded this parent as finished.
    fn first_reader(&self, parent: JobId) -> Option<JobId> {
        self.readers.range((parent, JobId(0))..=(parent, JobId(u64::MAX))).next().map(|(_, child)| *child)
    }

    pub(crate) fn get(&self, parent: JobId) -> Option<&Bytes> {
        self.table.get(&parent.0)
    }

    /// Returns the parents of a job that is being claimed.
    pub(crate) fn parents_of(&self, child: &Job) -> Vec<FinishedParent> {
        // A schedule's job only has a parent in order to wait for the previous run, so don't report that parent.
        if child.options.scheduled().is_some() {
            return Vec::new();
        }
        let mut bytes_left = PARENT_RESULTS_BYTES_MAX;
        let parent = |(id, state)| {
            let is_withheld = child.options.iter().any(|option| *option == JobOption::WithoutResult(id));
            let result = self.get(id).filter(|result| result.len() <= bytes_left && !is_withheld).cloned();
            bytes_left -= result.as_ref().map_or(0, Bytes::len);
            FinishedParent { id, state, result }
        };
        child.options.finished_parents().map(parent).collect()
    }
}

impl Jobs {
    pub fn kept_results(&self) -> impl Iterator<Item = JobId> {
        self.results.table.iter().map(|(parent, _)| JobId(*parent))
    }

    /// Keeps the result of a completed job, if a job or the outbox needs it.
    pub(crate) fn keep_result(&mut self, parent: JobId, result: &Bytes) {
        if self.format.has(Feature::ParentResults) && self.results.get(parent).is_none() && self.needs_result(parent) {
            // Charge the result to the owner of one of the children.
            let reader = self.children(parent).next().or_else(|| self.job(self.results.first_reader(parent)?));
            let owner = reader.as_ref().and_then(|reader| reader.options.owner());
            self.ledger.charge(owner, ResourceKind::Results, &parent, result.len());
            // Copy the result, because the original may keep a whole log entry's buffer alive.
            self.results.table.insert(parent.0, Bytes::copy_from_slice(result));
        }
    }

    /// Drops the result of a job, unless a job or the outbox still needs it.
    pub(crate) fn release_result(&mut self, parent: JobId) {
        if self.results.get(parent).is_some() && !self.needs_result(parent) {
            self.results.table.remove(&parent.0);
            self.ledger.refund(ResourceKind::Results, &parent);
        }
    }

    /// Returns whether a child still waits for the parent or may read its result, or another group has yet to get it.
    fn needs_result(&self, parent: JobId) -> bool {
        self.blocked.waiting_for(&Condition::Finished(parent), self.next_id).next().is_some()
            || self.results.first_reader(parent).is_some()
            || self.outbox.has_answer(parent)
    }

    /// Finds a parent in this group that completed after the leader looked it up. The leader must then read its result.
    pub(crate) fn outdated_parent(&self, read: &Parents) -> Option<JobId> {
        let unfinished = read.states.iter().filter(|(_, read)| **read != Parent::Finished(JobState::Completed));
        unfinished.map(|(job, _)| *job).find(|job| self.is_result_missing(*job))
    }

    /// Returns whether a job has recently completed and its result is not kept here.
    pub(super) fn is_result_missing(&self, job: JobId) -> bool {
        let has_completed = self.recents.get(job).is_some_and(|recent| recent.state == JobState::Completed);
        self.format.has(Feature::ParentResults) && has_completed && self.results.get(job).is_none()
    }
}
