//! Gathers operations while an entry of this leader is not committed, so that they share the next one.
//!
//! Most of the cost of an operation is that of its round: messages, flushes and wake-ups. An idle leader lets nothing wait. Nor does a full
//! entry wait, and none beyond the next tick, so distant or slow members do not limit the rate.

use raftdeck_machine::Operation as _;
use raftdeck_raft::RoleKind;
use raftdeck_replica::group::{COMMAND_CALLS_MAX, COMMAND_FULL_BYTES, Input};

use super::Driver;
use crate::handle::Request;

#[derive(Debug, Default)]
pub(super) struct Batch {
    requests: Vec<Request>,
    bytes: usize,
}

impl Batch {
    /// Leaves out long polls whose clients have gone: they must get no job.
    pub(super) fn take(&mut self) -> Vec<Request> {
        let mut requests = std::mem::take(self).requests;
        requests.retain(|request| !matches!(request, Request::Do(op, caller) if op.wait.is_some() && caller.is_gone()));
        requests
    }
}

impl Driver {
    /// Takes a request, or keeps it for the next entry.
    pub(super) fn gather(&mut self, request: Request, inputs: &mut Vec<Input>) {
        let Request::Do(proposal, _) = &request else { return self.take(request, inputs) };
        self.batch.bytes += proposal.op.weight_bytes();
        self.batch.requests.push(request);
        if self.batch.requests.len() >= COMMAND_CALLS_MAX || self.batch.bytes >= COMMAND_FULL_BYTES {
            self.take_batch(inputs);
        }
    }

    pub(super) fn is_batch_due(&self) -> bool {
        let raft = self.replica.raft();
        !self.batch.requests.is_empty() && (raft.role() != RoleKind::Leader || raft.commit() == raft.log().last().0)
    }

    pub(super) fn take_batch(&mut self, inputs: &mut Vec<Input>) {
        self.batch.take().into_iter().for_each(|request| self.take(request, inputs));
    }

    /// A renewal that came in time must not follow the tick that ends its lease.
    pub(super) fn take_batch_before_ticks(&mut self, inputs: &mut Vec<Input>) {
        let later = inputs.split_off(inputs.iter().position(|input| matches!(input, Input::Tick)).unwrap_or(0));
        self.take_batch(inputs);
        inputs.extend(later);
    }
}
