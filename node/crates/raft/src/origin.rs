//! A log's *origin* identifies the bootstrap or recovery that the log descends from. Every message carries it.
//!
//! Raft assumes that all logs in a group share their first entry. Logs from separate bootstraps can match in every
//! index and term and yet contain different commands. The driver records the origin in the state machine and passes it
//! to the core.
//!
//! A group that has lost its majority can be recovered from a single replica, which starts a new *generation*. The new
//! log begins at a higher index and term than any earlier log, so the other replicas receive it as a snapshot.
//!
//! Invariants:
//! - Replicas with the same generation but different origins accept nothing from each other. One side halts and keeps
//!   its data. Of two bootstraps, the later one halts. Of two recoveries, the earlier one halts, since the operator
//!   evidently gave it up for lost.
//! - A replica that knows of a later generation neither leads nor campaigns, and only follows that generation's leader.
//! - A replica announces the newest generation to every peer that connects or sends a request from an earlier one, even
//!   to non-members. Otherwise nodes that were presumed lost could return, elect their own leader, and run every job
//!   again.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::{Body, Cause, Envelope, Index, Membership, MessageRefusal, NodeId, Raft, ReadRound, Term, node::Node};

/// The number of low bits of [`Origin::id`] that hold the node id.
const NODE_BITS: u32 = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The number of times the group has been recovered.
    pub generation: u32,
    /// Encodes when and on which node the log began, so that older logs have smaller ids. 0 until it is recorded.
    pub id: u64,
}

impl Origin {
    /// Creates the origin of a log that begins at `unix_ms` on `node`.
    #[must_use]
    pub fn new(generation: u32, unix_ms: u64, node: NodeId) -> Origin {
        Origin { generation, id: (unix_ms << NODE_BITS | (node.0 % (1 << NODE_BITS))).max(1) }
    }

    #[must_use]
    pub fn is_recorded(self) -> bool {
        self.id != 0
    }

    /// Returns whether these are two different logs of the same generation. An unrecorded origin conflicts with
    /// nothing.
    fn conflicts_with(self, other: Origin) -> bool {
        self.generation == other.generation && self.is_recorded() && other.is_recorded() && self.id != other.id
    }
}

impl Node {
    /// Returns whether this replica must not lead or campaign, because it lost a conflict of origins or belongs to an
    /// outdated generation.
    pub(crate) fn is_halted(&self) -> bool {
        self.is_second_copy || self.origin.generation < self.newest_generation
    }
}

impl Raft {
    #[must_use]
    pub fn origin(&self) -> Origin {
        self.node.origin
    }

    /// Sets the origin, as recorded in the state machine.
    pub fn set_origin(&mut self, origin: Origin) {
        self.node.origin = origin;
        self.node.newest_generation = self.node.newest_generation.max(origin.generation);
    }

    /// Sets the group's initial members. Does nothing if this node already knows them.
    pub fn set_initial_members(&mut self, founders: Membership) {
        self.node.log.set_first_membership(founders);
    }

    /// Records that the group has reached `generation`. A node that did not know yet becomes a leaderless follower.
    pub fn learn_generation(&mut self, generation: u32) {
        if generation > self.node.newest_generation {
            self.node.newest_generation = generation;
            self.become_follower(None, Cause::Removed);
        }
    }

    /// Returns whether this replica knows that its group has been recovered.
    #[must_use]
    pub fn was_recovered(&self) -> bool {
        self.node.newest_generation > 0
    }

    /// Tells a peer about the newest generation, if the group has been recovered. We use a heartbeat reply, which is
    /// harmless to a peer that already knows.
    pub fn announce_generation(&mut self, peer: NodeId) {
        if !self.was_recovered() || self.is_second_copy() {
            return;
        }
        let node = &mut self.node;
        if node.origin.generation == node.newest_generation {
            // Send our term too. The peer persists the higher term, which keeps it halted after a restart.
            node.reply_to_heartbeat(peer, ReadRound(0));
        } else {
            // We have only heard of the new generation, so we have no term of it to pass on.
            let origin = Origin { generation: node.newest_generation, id: 0 };
            let body = Body::HeartbeatReply { read: ReadRound(0), damaged: false, state: None };
            let envelope = node.envelope(peer, Term(0), body);
            node.output.send_now.push(Envelope { origin, ..envelope });
        }
    }

    /// Returns whether this replica has entries from an outdated generation, which the newest generation will replace.
    /// Returns false if the replica has lost its state machine, because its own origin was recorded there.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        self.node.origin.generation < self.node.newest_generation
            && self.node.log.last().0 > Index(0)
            && !self.lacks_state()
    }

    /// Halts this replica for good, because the group continues with a different log.
    pub fn halt_as_second_copy(&mut self) {
        self.node.is_second_copy = true;
        self.become_follower(None, Cause::Removed);
    }

    /// Returns whether this replica has been halted by [`Raft::halt_as_second_copy`].
    #[must_use]
    pub fn is_second_copy(&self) -> bool {
        self.node.is_second_copy
    }

    /// Checks a message's origin, and returns whether the message should be processed.
    pub(crate) fn check_origin(&mut self, envelope: &Envelope) -> bool {
        let ours = self.node.origin;
        let theirs = envelope.origin;
        // Responses are treated leniently, because a replica responds with its old origin until it has the snapshot.
        let is_response = matches!(
            envelope.body,
            Body::Vote { .. }
                | Body::Appended { .. }
                | Body::Rejected(_)
                | Body::HeartbeatReply { .. }
                | Body::SnapshotWanted { .. }
        );
        if ours.conflicts_with(theirs) {
            self.refuse(envelope.from, envelope.id, MessageRefusal::OtherOrigin);
            // The earlier of two bootstraps wins, but the later of two recoveries.
            let must_halt = if ours.generation == 0 { theirs.id < ours.id } else { theirs.id > ours.id };
            if must_halt && !is_response {
                self.halt_as_second_copy();
            }
            return false;
        }
        self.learn_generation(theirs.generation);
        // Drop a request from an outdated generation, and tell its sender about the newest one.
        if !is_response && theirs.generation < self.node.newest_generation {
            self.announce_generation(envelope.from);
            return false;
        }
        !self.node.is_second_copy
    }
}
