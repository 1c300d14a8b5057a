//! Whether a node may lead: the one answer for elections, transfers and the placement of leaders.
//!
//! The host says which nodes are *unfit*, such as one with a corrupt state. No leadership is transferred to them. An unfit node campaigns
//! only if no other has been elected for a while, because it may have the only complete log.

use std::collections::BTreeSet;

use crate::{
    NodeId, Raft,
    node::Node,
    role::{Leader, Role},
};

/// An unfit node waits for so many of the longest election timeouts.
const UNFIT_TIMEOUTS: u64 = 3;

impl Raft {
    pub fn set_unfit(&mut self, nodes: BTreeSet<NodeId>) {
        self.node.unfit = nodes;
    }

    /// Whether leadership may go to a node. Only a leader knows that of others.
    #[must_use]
    pub fn may_lead(&self, node: NodeId) -> bool {
        match &self.role {
            _ if node == self.id() => self.node.may_campaign() && !self.node.unfit.contains(&node),
            Role::Leader(leader) => leader.may_hand_over(&self.node, node),
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        }
    }

    pub(crate) fn waits_for_fitter_node(&self) -> bool {
        let timeout_ticks = UNFIT_TIMEOUTS * u64::from(self.node.config.election_ticks_max);
        !self.may_lead(self.id()) && self.leaderless_ticks() < timeout_ticks
    }
}

impl Leader {
    pub(crate) fn may_hand_over(&self, node: &Node, peer: NodeId) -> bool {
        let is_whole = self
            .followers
            .get(&peer)
            .is_some_and(|progress| !progress.is_damaged() && progress.wanted_snapshot().is_none());
        is_whole && node.membership().voters.contains(&peer) && !node.unfit.contains(&peer)
    }
}
