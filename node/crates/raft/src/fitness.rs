//! Decides whether a node may lead. Elections, leadership transfers and leader placement all use this check.
//!
//! The driver marks nodes as *unfit*, for example if their state is corrupt. Leadership is never transferred to an
//! unfit node. An unfit node does campaign once the group has had no leader for a while, because it may have the only
//! complete log.

use std::collections::BTreeSet;

use crate::{
    NodeId, Raft,
    node::Node,
    role::{Leader, Role},
};

/// How long an unfit node waits for another leader before it campaigns, in maximum election timeouts.
const UNFIT_TIMEOUTS: u64 = 3;

impl Raft {
    pub fn set_unfit(&mut self, nodes: BTreeSet<NodeId>) {
        self.node.unfit = nodes;
    }

    /// Returns whether `node` may become the leader. Only a leader can tell for other nodes, so others return false.
    #[must_use]
    pub fn may_lead(&self, node: NodeId) -> bool {
        match &self.role {
            _ if node == self.id() => self.node.may_campaign() && !self.node.unfit.contains(&node),
            Role::Leader(leader) => leader.may_hand_over(&self.node, node),
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        }
    }

    /// Returns whether this node should hold back from campaigning, to give a fit node the chance to win first.
    pub(crate) fn waits_for_fitter_node(&self) -> bool {
        let timeout_ticks = UNFIT_TIMEOUTS * u64::from(self.node.config.election_ticks_max);
        !self.may_lead(self.id()) && self.leaderless_ticks() < timeout_ticks
    }
}

impl Leader {
    /// Returns whether we may transfer leadership to `peer`. It must be a fit voter that has lost neither log entries
    /// nor its state machine, and has not asked for a snapshot.
    pub(crate) fn may_hand_over(&self, node: &Node, peer: NodeId) -> bool {
        let is_intact = self
            .followers
            .get(&peer)
            .is_some_and(|progress| !progress.is_damaged() && progress.wanted_snapshot().is_none());
        is_intact && node.membership().voters.contains(&peer) && !node.unfit.contains(&peer)
    }
}
