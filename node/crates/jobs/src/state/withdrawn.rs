//! Finished jobs whose records leave the state: they went back to their queue, or were deleted by id.
//!
//! The sums of all jobs that ever finished keep them, as they keep those that are too old (`node/crates/replica/src/storage/jobs/deletion.rs`). The
//! record may be in the state database, on its way there, or only in memory; which of them differs from replica to replica, and
//! no reply depends on it.

use std::collections::BTreeSet;

use raftdeck_state_machine::{Table, Tracked, footprint};
use raftdeck_types::JobId;
use serde::{Deserialize, Serialize};

use super::Jobs;

/// The changes that storage must make for withdrawn records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Withdrawn {
    /// Their records are deleted before others are written, because the same job may have finished again. The record of a job
    /// that finished and was deleted between two writes is still that of a live job.
    pub jobs: BTreeSet<JobId>,
    /// How many finished records were never handed out. Storage only counts them.
    pub unwritten: u64,
    /// The sum of the digests of these.
    pub unwritten_digest: u64,
}

footprint!(Withdrawn { jobs }, fixed { unwritten, unwritten_digest });

/// Numbers about finished jobs that [`Meta`](crate::persist::Meta) does not have, because its format cannot grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinishedNumbers {
    /// How often a finished job went back to its queue.
    pub(crate) requeued: u64,
    /// The last log entry that deleted finished jobs on request.
    pub(crate) deleted_at: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct FinishedNumbersTable;

impl Table for FinishedNumbersTable {
    const NAME: &'static str = "finished_numbers";
    type Key = u64;
    type Value = FinishedNumbers;

    /// 0, so that the state hash is that of releases without this table.
    fn digest(_: &u64, _: &FinishedNumbers) -> u64 {
        0
    }
}

/// The only row of the table.
const ROW: u64 = 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct Withdrawals {
    pub(crate) numbers: Tracked<FinishedNumbersTable>,
    /// Changes that have not been passed to storage yet.
    new: Withdrawn,
    /// Jobs whose old record the state database may still have.
    hidden: BTreeSet<JobId>,
}

footprint!(Withdrawals { numbers, new, hidden });

impl Withdrawals {
    pub(crate) fn numbers(&self) -> FinishedNumbers {
        self.numbers.get(&ROW).copied().unwrap_or_default()
    }

    pub(crate) fn set_numbers(&mut self, numbers: FinishedNumbers) {
        self.numbers.insert(ROW, numbers);
    }

    pub(crate) fn take(&mut self) -> Withdrawn {
        std::mem::take(&mut self.new)
    }

    pub(crate) fn persisted(&mut self, written: &Withdrawn) {
        self.hidden.retain(|job| !written.jobs.contains(job) || self.new.jobs.contains(job));
    }
}

impl Jobs {
    /// Removes the record of a finished job from the state.
    pub(crate) fn withdraw(&mut self, id: JobId) {
        let Withdrawals { new, hidden, .. } = &mut self.withdrawals;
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

    /// Jobs whose finished record is no longer true, although the state database may still have it.
    pub fn withdrawn(&self) -> &BTreeSet<JobId> {
        &self.withdrawals.hidden
    }
}
