//! Batches: named sets of jobs in one queue, for which other jobs can wait.
//!
//! A batch starts with its first job, and counts as finished whenever none of its jobs is live. There is no call to
//! close a batch, so it cannot get stuck open. A client simply submits the batch's jobs, and then the job that waits
//! for them. A running job may add more jobs to its batch. A batch has failed if one of its jobs was cancelled or
//! discarded and has not been retried since, or has completed after its cancellation. A name that is used again after
//! a failure has several *runs*, each of which is a batch of its own here (`batch_runs.rs`).

use std::collections::BTreeMap;

use raftdeck_state_machine::{Feature, Footprint as _, Set, Table, Tracked, footprint};
use raftdeck_types::{JobState, Name, scoped};
use serde::{Deserialize, Serialize};

use super::{Jobs, batch_runs::Failures};
use crate::{
    job::{
        Job,
        options::{Condition, Parent},
    },
    limits::FINISHED_BATCHES_MAX,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub live: u64,
    pub completed: u64,
    pub failed: u64,
    /// The `finish_seq` of the job that finished last.
    pub(super) finish_seq: u64,
    #[serde(
        skip_serializing_if = "Failures::is_unknown",
        deserialize_with = "raftdeck_state_machine::default_if_absent"
    )]
    pub(super) failures: Failures,
}

impl Batch {
    /// Returns the batch's state as if it were a single parent job.
    pub(crate) fn as_parent(&self) -> Parent {
        match (self.live, self.failed) {
            (0, 0) => Parent::Finished(JobState::Completed),
            (0, _) => Parent::Finished(JobState::Discarded),
            _ => Parent::Live,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct BatchTable;

impl Table for BatchTable {
    const NAME: &'static str = "batches";
    const IS_LARGE: bool = true;
    /// The queue and the batch name.
    type Key = Name;
    type Value = Batch;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Batches {
    pub(crate) table: Tracked<BatchTable>,
    /// The batches without live jobs, in the order in which they finished.
    finished: Set<(u64, Name)>,
}

footprint!(Batches { table, finished });

impl Job {
    /// Returns the queue and the run of the job's batch.
    pub fn scoped_batch(&self) -> Option<Name> {
        self.options.batch_run().map(|batch| scoped(&self.queue, batch))
    }
}

impl Batches {
    /// Estimates the memory used by finished batches.
    pub(crate) fn finished_bytes(&self) -> u64 {
        self.table.heap_bytes() * self.finished.len() as u64 / self.table.len().max(1) as u64
            + self.finished.heap_bytes()
    }

    /// Rebuilds the index after the table has been loaded.
    pub(crate) fn restore(&mut self) {
        let finished = self.table.iter().filter(|(_, batch)| batch.live == 0);
        self.finished = finished.map(|(name, batch)| (batch.finish_seq, name.clone())).collect();
    }

    /// Replaces the live counts with those found by a salvage. Missing jobs count as failed.
    pub(crate) fn set_live(&mut self, found: &BTreeMap<Name, u64>) {
        for name in Vec::from_iter(self.table.iter().map(|(name, _)| name).chain(found.keys()).cloned()) {
            let batch = self.table.get(&name).copied().unwrap_or_default();
            let live = found.get(&name).copied().unwrap_or(0);
            if live != batch.live {
                self.table
                    .insert(name, Batch { live, failed: batch.failed + batch.live.saturating_sub(live), ..batch });
            }
        }
        self.restore();
    }

    /// Counts a new job, or a failed job that is about to be retried.
    pub(crate) fn join(&mut self, job: &Job) {
        let Some(name) = job.scoped_batch() else { return };
        let mut batch = self.table.get(&name).copied().unwrap_or_default();
        self.finished.remove(&(batch.finish_seq, name.clone()));
        batch.live += 1;
        // A job that has finished is being retried, so it no longer counts as failed.
        batch.failed = batch.failed.saturating_sub(job.state.is_final().into());
        self.table.insert(name, batch);
    }
}

impl Jobs {
    pub fn batch(&self, queue: &str, name: &str) -> Option<Batch> {
        self.batches.table.get(&scoped(queue, name)).copied()
    }

    /// Counts a job that has finished.
    pub(crate) fn leave_batch(&mut self, job: &Job) {
        let Some(name) = job.scoped_batch() else { return };
        let Batches { table, finished } = &mut self.batches;
        let Some(batch) = table.get_mut(&name) else { return };
        batch.live -= 1;
        batch.finish_seq = self.finish_seq;
        if job.state_for_dependents() == JobState::Completed {
            batch.completed += 1;
        } else {
            if self.format.has(Feature::BatchRuns) {
                batch.add_failure(job);
            }
            batch.failed += 1;
        }
        if batch.live == 0 {
            finished.insert((batch.finish_seq, name.clone()));
        }
        if finished.len() > FINISHED_BATCHES_MAX
            && let Some((_, oldest)) = finished.pop_first()
        {
            table.remove(&oldest);
        }
        self.signal_batch(&name);
    }

    /// Signals the jobs that wait for a batch, if the batch has finished.
    pub(crate) fn signal_batch(&mut self, name: &Name) {
        if let Some(Parent::Finished(state)) = self.batches.table.get(name).map(Batch::as_parent) {
            let condition = Condition::Batch(name.clone());
            self.blocked.signal(&condition, Some(state), self.next_id);
            if state != JobState::Completed && self.blocked.waiting_for(&condition, self.next_id).next().is_some() {
                self.end_run(name);
            }
        }
    }
}
