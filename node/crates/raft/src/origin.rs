//! The origin of a log: which founding of the group it descends from. It travels with every message.
//!
//! Raft assumes that all logs of a group share their first entry. Two logs that do not can agree in every index and term, and
//! still have nothing in common. The host records the origin in the state machine, and tells the core.
//!
//! A group that has lost its majority can be continued from one replica, as a new *generation*. Its log begins at a higher
//! index and term than any earlier one, so the other replicas get it as a snapshot.
//!
//! Invariants:
//! - replicas of one generation with different origins take nothing from each other. One halts and keeps its data: the
//!   second founding, or the earlier of two recoveries, which the operator has taken for lost;
//! - a replica that knows of a later generation neither leads nor campaigns, and follows only a leader of that generation;
//! - it tells every replica that connects, or that sends a request from an earlier generation, whether or not that is a member. Otherwise
//!   nodes that were taken for lost could return, elect a leader among themselves, and run every job again.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::{Body, Cause, Envelope, Index, Membership, MessageRefusal, NodeId, Raft, ReadRound, Term, node::Node};

/// The bits of an id that hold the node.
const NODE_BITS: u32 = 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// How often the group was recovered.
    pub generation: u32,
    /// When and where the log began, so that an older log has a smaller id; 0 until that is recorded.
    pub id: u64,
}

impl Origin {
    /// The origin of a log that begins now, on this node.
    #[must_use]
    pub fn new(generation: u32, unix_ms: u64, node: NodeId) -> Origin {
        Origin { generation, id: (unix_ms << NODE_BITS | (node.0 % (1 << NODE_BITS))).max(1) }
    }

    #[must_use]
    pub fn is_recorded(self) -> bool {
        self.id != 0
    }

    fn conflicts_with(self, other: Origin) -> bool {
        self.generation == other.generation && self.is_recorded() && other.is_recorded() && self.id != other.id
    }
}

impl Node {
    pub(crate) fn is_halted(&self) -> bool {
        self.is_second_copy || self.origin.generation < self.newest_generation
    }
}

impl Raft {
    #[must_use]
    pub fn origin(&self) -> Origin {
        self.node.origin
    }

    /// The state machine has this origin.
    pub fn set_origin(&mut self, origin: Origin) {
        self.node.origin = origin;
        self.node.newest_generation = self.node.newest_generation.max(origin.generation);
    }

    /// Makes this node one of the founders of its group. Does nothing if it knows the first members already.
    pub fn found(&mut self, founders: Membership) {
        self.node.log.set_first_membership(founders);
    }

    /// The group has reached this generation.
    pub fn learn_generation(&mut self, generation: u32) {
        if generation > self.node.newest_generation {
            self.node.newest_generation = generation;
            self.become_follower(None, Cause::Removed);
        }
    }

    /// Whether this replica knows of a recovery of its group.
    #[must_use]
    pub fn was_recovered(&self) -> bool {
        self.node.newest_generation > 0
    }

    /// Tells a peer that the group was recovered, if it was. The message is an answer, so a peer that knows this already ignores it.
    pub fn tell_generation(&mut self, peer: NodeId) {
        if !self.was_recovered() || self.is_second_copy() {
            return;
        }
        let node = &mut self.node;
        if node.origin.generation == node.newest_generation {
            // The peer stores the higher term, and so stays halted after a restart.
            node.reply_to_heartbeat(peer, ReadRound(0));
        } else {
            // This replica has only heard of the generation, so it has no term to pass on.
            let origin = Origin { generation: node.newest_generation, id: 0 };
            let body = Body::HeartbeatReply { read: ReadRound(0), damaged: false, state: None };
            let envelope = node.envelope(peer, Term(0), body);
            node.output.send_now.push(Envelope { origin, ..envelope });
        }
    }

    /// Whether this replica has entries that a later generation of the group replaces. One without its state cannot tell.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        self.node.origin.generation < self.node.newest_generation
            && self.node.log.last().0 > Index(0)
            && !self.lacks_state()
    }

    /// The group goes on with another log. The replica takes part in nothing any more.
    pub fn halt_as_second_copy(&mut self) {
        self.node.is_second_copy = true;
        self.become_follower(None, Cause::Removed);
    }

    #[must_use]
    pub fn is_second_copy(&self) -> bool {
        self.node.is_second_copy
    }

    /// Whether the origin of a message lets it pass.
    pub(crate) fn screen(&mut self, envelope: &Envelope) -> bool {
        let (own, said) = (self.node.origin, envelope.origin);
        // An answer claims nothing. A replica answers with its old origin until it has the snapshot.
        let is_answer = matches!(
            envelope.body,
            Body::Vote { .. }
                | Body::Appended { .. }
                | Body::Rejected(_)
                | Body::HeartbeatReply { .. }
                | Body::SnapshotWanted { .. }
        );
        if own.conflicts_with(said) {
            self.refuse(envelope.from, envelope.id, MessageRefusal::OtherOrigin);
            let yields = if own.generation == 0 { said.id < own.id } else { said.id > own.id };
            if yields && !is_answer {
                self.halt_as_second_copy();
            }
            return false;
        }
        self.learn_generation(said.generation);
        if !is_answer && said.generation < self.node.newest_generation {
            self.tell_generation(envelope.from);
            return false;
        }
        !self.node.is_second_copy
    }
}
