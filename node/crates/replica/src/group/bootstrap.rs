//! Decides which node may found a group.
//!
//! Group 1 is founded by the first members of the cluster file, if all of them are empty (`raftdeck_raft`, `election`). It then
//! records their data directories, and only these found the other groups. Such a directory knows whether it ever had entries
//! of a group; a new one cannot know what its predecessor had.

use raftdeck_placement::{Lineage, Placement, Table};
use raftdeck_raft::{Body, Envelope, GroupId, Index, Learner, Membership, NodeId, Raft, StorageId};

use super::Replica;

/// A node of a cluster with several groups, as it starts.
#[derive(Clone, Copy, Debug)]
pub struct Start<'a> {
    pub node: NodeId,
    pub storage: StorageId,
    /// The table that follows from the cluster file. `None` if the file or the directory says that the node is no founder.
    pub first_table: Option<&'a Table>,
    /// What its replica of group 1 has stored.
    pub stored: &'a Placement,
}

impl Start<'_> {
    /// Returns the members that a replica assumes until its log names some.
    #[must_use]
    pub fn first_members(&self, group: GroupId, is_empty: bool) -> Membership {
        let awaits_charter = is_empty && group != GroupId::FIRST;
        if awaits_charter || self.stored.lineage().is_newer(self.node, self.storage) {
            return Membership::default();
        }
        // The stored table comes first, because the cluster file changes when nodes come and go.
        let table = self.first_table.map(|first| self.stored.table().unwrap_or(first));
        table.map(|table| founders(table, group, self.node)).unwrap_or_default()
    }
}

/// Returns the first members of a group as a node knows them: none unless it is one of them.
#[must_use]
pub fn founders(table: &Table, group: GroupId, node: NodeId) -> Membership {
    let voters = table.founders(group);
    let mut membership = Membership::of(voters.iter().copied());
    if group == GroupId::FIRST {
        let others = table.nodes().keys().filter(|node| !voters.contains(node));
        membership.learners = others.map(|node| (*node, Learner::default())).collect();
    }
    let is_here = group == GroupId::FIRST || table.groups()[&group].uses(node);
    if is_here && membership.contains(node) { membership } else { Membership::default() }
}

/// What the replica of group 1 on a node tells the node's other replicas, beside the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub lineage: Lineage,
    /// The data directory is one that the cluster began with.
    pub may_found: bool,
    /// Group 1 is a second copy here, and so is every group that it has founded.
    pub is_second_copy: bool,
}

impl Standing {
    #[must_use]
    pub fn of(first: &Replica) -> Standing {
        let (raft, lineage) = (first.raft(), first.machine().service().placement.lineage());
        let may_found = lineage.may_found(raft.id(), raft.storage());
        Standing { lineage: lineage.clone(), may_found, is_second_copy: raft.is_second_copy() }
    }

    pub fn tell(&self, replica: &mut Replica, table: &Table) {
        replica.set_cluster(table.nodes().keys().copied());
        let (group, raft) = (replica.group(), replica.raft_mut());
        if self.may_found && raft.membership().voters.is_empty() {
            raft.found(founders(table, group, raft.id()));
        }
        raft.learn_generation(self.lineage.generation(group));
        if self.is_second_copy {
            raft.halt_as_second_copy();
        }
    }

    /// Whether a replica has no entries and cannot help to found its group.
    #[must_use]
    pub fn is_emptied(&self, replica: &Replica) -> bool {
        let (raft, was_recovered) = (replica.raft(), self.lineage.generation(replica.group()) > 0);
        raft.log().last().0 == Index(0) && (!self.may_found || raft.is_damaged() || was_recovered)
    }
}

/// Whether a message asks a replica to help found a group of which it is no founder.
pub(super) fn is_unchartered(group: GroupId, raft: &Raft, envelope: &Envelope) -> bool {
    let is_first_election = matches!(envelope.body, Body::RequestVote { last: (Index(0), _), .. });
    is_first_election && group != GroupId::FIRST && raft.membership().voters.is_empty()
}
