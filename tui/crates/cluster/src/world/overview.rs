//! The summary that the console draws: the selected group's health. Nodes are identified by their *slot*, which is
//! their index in the console's list of nodes.

use std::collections::BTreeSet;

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{QueueStatus, Role},
};

use super::{World, fact::Slot, node::Node};
use crate::{
    health::{
        groups::Group,
        quorum::{Network, Nodes, VoteCount},
    },
    snapshot::status::Status,
};

#[derive(Clone, Debug, Default)]
pub struct Overview {
    pub network: Network,
    pub votes: VoteCount,
    /// The leader that can commit.
    pub leader: Option<Slot>,
    /// True if the commit index is stuck while entries are pending or there is no leader.
    pub is_stalled: bool,
    /// The nodes that wrongly believe they are the leader.
    pub stale: BTreeSet<Slot>,
    /// The leader's term, or else the highest term.
    pub term: Term,
    /// The sides of a partition, largest first.
    pub sides: Vec<Nodes>,
    /// The job counts, summed over all groups.
    pub jobs: QueueStatus,
    pub commit: u64,
    /// All listed groups, the worst first. Except for `jobs`, the other fields describe the selected group.
    pub groups: Vec<Group>,
}

impl Overview {
    /// Returns the index in `sides` of the partition side that a node is on.
    pub fn side(&self, node: &Node) -> Option<usize> {
        self.sides.iter().position(|side| node.id.is_some_and(|id| side.contains(&id)))
    }

    pub fn up(&self, id: NodeId) -> bool {
        self.network.up.contains(&id)
    }
}

impl World {
    /// The leader of the selected group.
    pub fn leader(&self) -> Option<Slot> {
        let group = self.snapshot().selected_group();
        let leader = group.leader?;
        let leads = |status: &Status| (status.id(), status.role(), status.term) == (leader, Role::Leader, group.term);
        // A node can be listed under two addresses, of which only one works.
        let answering = self.slots().find(|(_, node)| node.live_status().is_some_and(leads));
        // If only its peers reach the leader, its old address may now belong to another node.
        let is_its_row =
            |node: &Node| node.id == Some(leader) && node.last_status().is_none_or(|last| last.id() == leader);
        answering.or_else(|| self.slots().find(|(_, node)| is_its_row(node))).map(|(slot, _)| slot)
    }

    /// Returns the best status to read job counts from: the leader's, or else that of the node that has applied the
    /// most entries.
    pub fn most_applied(&self) -> Option<&Status> {
        let leader = self.leader().and_then(|slot| self.node(slot)?.last_status());
        leader.or_else(|| self.nodes.iter().filter_map(Node::last_status).max_by_key(|status| status.applied))
    }

    pub fn overview(&self) -> Overview {
        let group = self.snapshot().selected_group();
        let is_stale = |status: &Status| status.role() == Role::Leader && group.leader != Some(status.id());
        let stale = self.slots().filter(|(_, node)| node.live_status().is_some_and(is_stale));
        let commits = self.nodes.iter().filter_map(Node::last_status).map(|status| status.commit);
        Overview {
            network: group.network.clone(),
            votes: group.votes(),
            leader: self.leader(),
            is_stalled: group.stalled_ms.is_some(),
            stale: stale.map(|(slot, _)| slot).collect(),
            term: Term(group.term),
            sides: group.network.sides(),
            jobs: self.all_jobs().unwrap_or_default(),
            commit: commits.max().unwrap_or_default(),
            groups: self.worst_groups_first(),
        }
    }
}
