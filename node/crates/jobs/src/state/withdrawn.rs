//! Withdraws the records of finished jobs that were requeued or deleted by id.
//!
//! A withdrawn job still counts towards the sums over all jobs that ever finished, like a job deleted by retention
//! (`node/crates/replica/src/storage/jobs/deletion.rs`). Its record may be in the state database, on its way there, or
//! only in memory. That differs between replicas, so no reply may depend on it.

use std::collections::BTreeSet;

use raftdeck_state_machine::{Table, Tracked, footprint};
use raftdeck_types::{JobId, JobState};
use serde::{Deserialize, Serialize};

use super::Jobs;

/// The changes that storage must make for withdrawn records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Withdrawn {
    /// The jobs whose records must be deleted. Storage does this before writing other records, because the same job may
    /// have finished again. If a job finished and was deleted between two writes, its stored record is still a live
    /// one.
    pub jobs: BTreeSet<JobId>,
    /// The number of finished records that were withdrawn before storage took them. Storage only has to count these.
    pub unwritten: u64,
    /// The sum of the digests of the unwritten records.
    pub unwritten_digest: u64,
}

footprint!(Withdrawn { jobs }, fixed { unwritten, unwritten_digest });

/// Counters for finished jobs. They are not in [`Meta`](crate::persist::Meta), because its format cannot be extended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinishedCounters {
    /// How often a finished job went back to its queue.
    pub(crate) requeued: u64,
    /// The last log entry that deleted finished jobs on request.
    pub(crate) deleted_at: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct FinishedCounterTable;

impl Table for FinishedCounterTable {
    const NAME: &'static str = "finished_numbers";
    type Key = u64;
    type Value = FinishedCounters;

    /// Excluded from the state hash, so that the hash matches releases without this table.
    fn digest(_: &u64, _: &FinishedCounters) -> u64 {
        0
    }
}

/// The only row of the table.
const ROW: u64 = 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct Withdrawals {
    pub(crate) counters: Tracked<FinishedCounterTable>,
    /// Changes that have not been passed to storage yet.
    new: Withdrawn,
    /// Jobs whose old record the state database may still have.
    hidden: BTreeSet<JobId>,
}

footprint!(Withdrawals { counters, new, hidden });

impl Withdrawals {
    pub(crate) fn counters(&self) -> FinishedCounters {
        self.counters.get(&ROW).copied().unwrap_or_default()
    }

    pub(crate) fn set_counters(&mut self, counters: FinishedCounters) {
        self.counters.insert(ROW, counters);
    }

    pub(crate) fn take(&mut self) -> Withdrawn {
        std::mem::take(&mut self.new)
    }

    /// Called once storage has deleted these records. Stops hiding them, unless a job has been withdrawn again since.
    pub(crate) fn persisted(&mut self, written: &Withdrawn) {
        self.hidden.retain(|job| !written.jobs.contains(job) || self.new.jobs.contains(job));
    }
}

impl Jobs {
    /// Removes the record of a finished job from the state.
    pub(crate) fn withdraw(&mut self, id: JobId) {
        // Storage may never see this record, although a failed job may need its result.
        if let Some(job) = self.finished.get(&id).filter(|job| job.state == JobState::Completed).cloned() {
            self.offer_result(id, job.result());
        }
        let Withdrawals { new, hidden, .. } = &mut self.withdrawals;
        // If storage has not taken the finished record yet, it never will. Add the record to the digest sums here
        // instead.
        if let Some(job) = self.finished.remove(&id)
            && self.changed.remove(&id)
        {
            let digest = job.digest();
            self.finished_digest = self.finished_digest.wrapping_add(digest);
            new.unwritten += 1;
            new.unwritten_digest = new.unwritten_digest.wrapping_add(digest);
        }
        new.jobs.insert(id);
        hidden.insert(id);
    }

    /// Returns the jobs whose finished record is obsolete but may still be in the state database.
    pub fn withdrawn(&self) -> &BTreeSet<JobId> {
        &self.withdrawals.hidden
    }
}
