//! Keeps ticks at the pace of storage, which reads and writes the payload of each cold job that they change.

use std::sync::Arc;

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::JobId;

use super::Jobs;
use crate::{
    job::Job,
    limits::{JOB_BYTES, PASSING_MOVES_MAX, STEP_MOVES_MAX, TICK_BYTES_MAX},
};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backpressure {
    /// The payloads of the jobs that came due or got a signal in the current operation. The same on all replicas.
    of_operation: u64,
    /// The cold jobs that ticks have changed: those that storage has not taken yet, and those that it is writing.
    untaken: u64,
    unwritten: u64,
}

impl Backpressure {
    pub(crate) fn begin_operation(&mut self) {
        self.of_operation = 0;
    }

    pub(crate) fn taken(&mut self) {
        self.unwritten += std::mem::take(&mut self.untaken);
    }

    pub(crate) fn written(&mut self) {
        self.unwritten = 0;
    }

    /// Whether the leader should propose no tick for jobs that are due.
    pub(crate) fn is_behind(&self) -> bool {
        self.untaken + self.unwritten >= TICK_BYTES_MAX
    }
}

impl Jobs {
    /// How many changes an operation makes on its way that it has not caused.
    pub(crate) fn passing_moves(&self) -> u32 {
        if self.format.has(Feature::FairSteps) { PASSING_MOVES_MAX } else { self.bounds.tick_moves_max }
    }

    /// How many changes of one kind an operation may make, after `moved` others.
    pub(crate) fn moves_left(&self, moved: u32) -> u32 {
        if self.format.has(Feature::FairSteps) {
            self.bounds.tick_moves_max.min(STEP_MOVES_MAX)
        } else {
            self.bounds.tick_moves_max - moved
        }
    }

    /// Whether the current operation may change another such job.
    pub(crate) fn tick_has_room(&self) -> bool {
        !self.format.has(Feature::LargeBacklog) || self.backpressure.of_operation < TICK_BYTES_MAX
    }

    pub(crate) fn change_in_tick(&mut self, id: JobId, at: At, edit: impl FnOnce(&mut Job)) -> Arc<Job> {
        let is_cold = self.live.unpacked(id).is_none_or(|job| job.absent_bytes > 0 || job.lacks_notes());
        let job = self.change(id, at, edit);
        self.backpressure.of_operation += job.payload_bytes() as u64;
        self.backpressure.untaken +=
            if is_cold { JOB_BYTES.max(job.head_bytes() as u64) + job.payload_bytes() as u64 } else { 0 };
        job
    }
}
