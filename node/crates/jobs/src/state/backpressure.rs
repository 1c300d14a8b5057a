//! Backpressure for ticks. The payload of a *cold* job is only in the state database, so storage must read and rewrite
//! it when a tick changes the job. We slow ticks down to what storage can handle.

use std::sync::Arc;

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::JobId;

use super::{Jobs, dependencies::Affected};
use crate::{
    job::Job,
    limits::{EXTRA_MOVES_MAX, JOB_BYTES, STEP_MOVES_MAX, TICK_BYTES_MAX},
};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backpressure {
    /// Payload bytes of the jobs that came due or got a signal in the current operation. The same on all replicas.
    operation_bytes: u64,
    /// Bytes of cold jobs changed by ticks, which storage has not taken yet (`untaken`) or is writing (`unwritten`).
    untaken: u64,
    unwritten: u64,
}

impl Backpressure {
    pub(crate) fn begin_operation(&mut self) {
        self.operation_bytes = 0;
    }

    /// Called when storage takes the pending changes and starts to write them.
    pub(crate) fn taken(&mut self) {
        self.unwritten += std::mem::take(&mut self.untaken);
    }

    /// Called when storage has finished writing.
    pub(crate) fn written(&mut self) {
        self.unwritten = 0;
    }

    /// Returns whether storage is so far behind that the leader should not propose ticks for due jobs.
    pub(crate) fn is_behind(&self) -> bool {
        self.untaken + self.unwritten >= TICK_BYTES_MAX
    }
}

impl Jobs {
    /// Returns how many pending changes an operation may make on top of its own work.
    pub(crate) fn extra_moves(&self) -> u32 {
        if self.format.has(Feature::FairSteps) { EXTRA_MOVES_MAX } else { self.bounds.tick_moves_max }
    }

    /// Returns how many changes of one kind an operation may make if it makes no others.
    pub(crate) fn moves_max(&self) -> u32 {
        self.moves_left(0)
    }

    /// Returns how many changes of one kind an operation may make, after it has made `moved` other changes.
    pub(crate) fn moves_left(&self, moved: u32) -> u32 {
        // With `FairSteps`, each kind of change has its own budget. Before that, all kinds share one.
        if self.format.has(Feature::FairSteps) {
            self.bounds.tick_moves_max.min(STEP_MOVES_MAX)
        } else {
            self.bounds.tick_moves_max - moved
        }
    }

    /// Returns whether the current operation may change another job that is due or signalled.
    pub(crate) fn tick_has_budget(&self) -> bool {
        !self.format.has(Feature::LargeBacklog) || self.backpressure.operation_bytes < TICK_BYTES_MAX
    }

    /// Changes a job that is due or signalled, and counts the bytes that this costs.
    pub(crate) fn change_in_tick(
        &mut self,
        id: JobId,
        affected: Affected<'_>,
        at: At,
        edit: impl FnOnce(&mut Job),
    ) -> Arc<Job> {
        let is_cold = self.live.unpacked(id).is_none_or(|job| job.absent_bytes > 0 || job.has_evicted_notes());
        let job = self.change_affecting(id, affected, at, edit);
        self.backpressure.operation_bytes += job.payload_bytes() as u64;
        if is_cold {
            self.backpressure.untaken += JOB_BYTES.max(job.head_bytes() as u64) + job.payload_bytes() as u64;
        }
        job
    }
}
