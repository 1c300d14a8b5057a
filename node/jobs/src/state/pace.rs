//! Keeps ticks at the pace of storage, which reads and writes the payload of each cold job that they change.

use std::sync::Arc;

use raftdeck_machine::{At, Feature};
use raftdeck_types::JobId;

use super::Jobs;
use crate::{
    job::Job,
    limits::{JOB_BYTES, TICK_BYTES_MAX},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Pace {
    /// The payloads of the jobs that came due or got a signal in the current operation. The same on all replicas.
    of_operation: u64,
    /// The cold jobs that ticks have changed: those that storage has not taken yet, and those that it is writing.
    untaken: u64,
    unwritten: u64,
}

impl Pace {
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
    /// Whether the current operation may change another such job.
    pub(crate) fn tick_has_room(&self) -> bool {
        !self.format.has(Feature::LargeBacklog) || self.pace.of_operation < TICK_BYTES_MAX
    }

    pub(crate) fn change_in_tick(&mut self, id: JobId, at: At, edit: impl FnOnce(&mut Job)) -> Arc<Job> {
        let is_cold = self.live.unpacked(id).is_none_or(|job| job.absent_bytes > 0);
        let job = self.change(id, at, edit);
        self.pace.of_operation += job.payload_bytes() as u64;
        self.pace.untaken += if is_cold { JOB_BYTES + job.payload_bytes() as u64 } else { 0 };
        job
    }
}
