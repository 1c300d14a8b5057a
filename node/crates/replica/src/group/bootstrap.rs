//! Decides which nodes may bootstrap (found) a group.
//!
//! The initial members in the cluster file bootstrap group 1, provided that all of them are empty (see `election` in
//! `raftdeck_raft`). Group 1 then records their data directories, and only those directories may bootstrap the other
//! groups. An original directory knows whether it ever held entries of a group, whereas a replacement cannot know what
//! its predecessor held.

use raftdeck_placement::{Lineage, Placement, Table};
use raftdeck_raft::{Body, Envelope, GroupId, Index, Learner, Membership, NodeId, Raft, StorageId};

use super::Replica;

/// What a starting node knows in a cluster with several groups.
#[derive(Clone, Copy, Debug)]
pub struct Start<'a> {
    pub node: NodeId,
    pub storage: StorageId,
    /// The table derived from the cluster file. `None` if the file or the directory says that we are not a founder.
    pub first_table: Option<&'a Table>,
    /// The placement stored by this node's replica of group 1.
    pub stored: &'a Placement,
}

impl Start<'_> {
    /// Returns the membership that a replica assumes until its log contains one.
    #[must_use]
    pub fn first_members(&self, group: GroupId, is_empty: bool) -> Membership {
        // An empty replica of any other group starts without members. It gets the permission to bootstrap from
        // group 1 (see `BootstrapState::apply_to`).
        let awaits_permission = is_empty && group != GroupId::FIRST;
        if awaits_permission || self.stored.lineage().is_newer(self.node, self.storage) {
            return Membership::default();
        }
        // Prefer the stored table, because the cluster file changes as nodes come and go.
        let table = self.first_table.map(|first| self.stored.table().unwrap_or(first));
        table.map(|table| founders(table, group, self.node)).unwrap_or_default()
    }
}

/// Returns the initial members of a group, or an empty membership if `node` is not one of them.
#[must_use]
pub fn founders(table: &Table, group: GroupId, node: NodeId) -> Membership {
    let voters = table.founders(group);
    let mut membership = Membership::from_voters(voters.iter().copied());
    if group == GroupId::FIRST {
        // Every node has a replica of group 1, so the nodes that are not voters start as learners.
        let others = table.nodes().keys().filter(|node| !voters.contains(node));
        membership.learners = others.map(|node| (*node, Learner::default())).collect();
    }
    let is_here = group == GroupId::FIRST || table.groups()[&group].uses(node);
    if is_here && membership.contains(node) { membership } else { Membership::default() }
}

/// What a node's replica of group 1 shares with the node's other replicas, apart from the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootstrapState {
    /// The original data directories, and how often each group has been recovered.
    pub lineage: Lineage,
    /// True if the data directory is one of the cluster's original directories.
    pub may_bootstrap: bool,
    /// True if this node's group 1 is a *second copy*: it was bootstrapped although the group already existed
    /// elsewhere. Every group that it bootstrapped is then a second copy too.
    pub is_second_copy: bool,
}

impl BootstrapState {
    /// Reads the state from `first`, this node's replica of group 1.
    #[must_use]
    pub fn of(first: &Replica) -> BootstrapState {
        let raft = first.raft();
        let lineage = first.machine().service().placement.lineage();
        let may_bootstrap = lineage.may_bootstrap(raft.id(), raft.storage());
        BootstrapState { lineage: lineage.clone(), may_bootstrap, is_second_copy: raft.is_second_copy() }
    }

    /// Passes what group 1 knows on to `replica`: the cluster's nodes, the group's generation and, if the replica may
    /// bootstrap its group, the initial members.
    pub fn apply_to(&self, replica: &mut Replica, table: &Table) {
        replica.set_cluster(table.nodes().keys().copied());
        let group = replica.group();
        let raft = replica.raft_mut();
        if self.may_bootstrap && raft.membership().voters.is_empty() {
            raft.set_initial_members(founders(table, group, raft.id()));
        }
        raft.learn_generation(self.lineage.generation(group));
        if self.is_second_copy {
            raft.halt_as_second_copy();
        }
    }

    /// Returns whether this node may help to bootstrap a group. Nobody does that for a group that was recovered.
    #[must_use]
    pub fn may_bootstrap_group(&self, group: GroupId) -> bool {
        self.may_bootstrap && self.lineage.generation(group) == 0
    }
}

/// Returns whether a message asks this replica to vote in the first election of a group that it may not bootstrap.
pub(super) fn is_forbidden_first_election(group: GroupId, raft: &Raft, envelope: &Envelope) -> bool {
    let is_first_election = matches!(envelope.body, Body::RequestVote { last: (Index(0), _), .. });
    is_first_election && group != GroupId::FIRST && raft.membership().voters.is_empty()
}
