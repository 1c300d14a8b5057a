//! Gathers operations while an entry of this leader is not committed, so that they share the next one.
//!
//! Most of the cost of an operation is that of its round: messages, flushes and wake-ups. A single client never waits here. Nor does a full
//! entry, and none waits beyond the next tick, so distant or slow members do not limit the rate.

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
        let mut requests = std::mem::take(&mut self.batch).requests;
        requests.drain(..).for_each(|request| self.take(request, inputs));
        self.batch.requests = requests;
    }
}
