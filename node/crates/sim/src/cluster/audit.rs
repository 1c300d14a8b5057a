//! Attaches audit notes to operations, and checks that every applied operation with a note is in the audit log.

use std::collections::BTreeSet;

use raftdeck_raft::{Entry, EntryKind, NodeId};
use raftdeck_replica::group::{Command, GroupOp, Replica};
use raftdeck_users::audit::{Note, Trail};

use crate::Violation;

/// Returns the audit note to attach to an operation. Returns `None` if we do not audit this kind of operation.
pub(super) fn note(op: &GroupOp) -> Option<Box<Note>> {
    use raftdeck_jobs::Op::{Cancel, ChangeJob, Delete, PauseQueue, Purge, SendEvent, SetLimits};
    let trail = match op {
        GroupOp::Jobs(PauseQueue(_) | Purge(_) | SetLimits(_)) => Trail::Administration,
        GroupOp::Jobs(Cancel(_) | ChangeJob(_) | Delete(_)) => Trail::Routine,
        GroupOp::Jobs(SendEvent(_)) => Trail::Applications,
        _ => return None,
    };
    Some(Box::new(Note { trail, request: op.to_string().into(), records_refusal: true }))
}

/// The indexes of the committed operations that must be in the audit log.
#[derive(Debug, Default)]
pub(super) struct Expected(BTreeSet<u64>);

impl Expected {
    /// Records a committed entry if it must appear in the audit log.
    pub(super) fn committed(&mut self, entry: &Entry) {
        let EntryKind::Command(bytes) = &entry.kind else { return };
        let mut calls = Command::decode(bytes).into_iter().flat_map(|command| command.calls);
        // A call in a session may be a retry of one that has already run, so it need not add an entry.
        if calls.any(|call| call.audit.is_some() && call.session.is_none()) {
            self.0.insert(entry.index.0);
        }
    }

    /// Checks that a replica's audit log reaches the last recorded entry that the replica has applied.
    pub(super) fn check(&self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let machine = replica.machine();
        match self.0.range(..=machine.applied()).next_back() {
            Some(&index) if machine.service().audit.last_index() < index => Err(Violation::NotAudited { node, index }),
            _ => Ok(()),
        }
    }
}
