//! Lets a [`Cluster`] act as one of several Raft groups, whose replicas follow the placement table.

use raftdeck_placement::{Op, Table};
use raftdeck_raft::{EntryKind, GroupId, Index, Membership, NodeId, StorageId};
use raftdeck_replica::group::{
    Ticket,
    bootstrap::{BootstrapState, Start},
};
use raftdeck_scenario::messages::Traffic;
use raftdeck_types::Uptime;

use super::{Cluster, Options};
use crate::{disk::Started, violation::Violation};

/// Counters for the work that a replica has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    /// Messages sent to the replica, except heartbeats.
    pub messages: u64,
    /// Heartbeats and heartbeat replies sent to the replica.
    pub heartbeats: u64,
    /// Log entries written.
    pub entries: u64,
    /// Wakeups by a timer or an event.
    pub wakeups: u64,
}

impl Cluster {
    /// Creates a group with all replicas switched off. If there is no table, this is the cluster's only group.
    pub(crate) fn placed(options: Options, tick_us: u64, group: GroupId, table: Option<&Table>) -> Cluster {
        let mut cluster = Cluster { group, tick_us, first_table: table.cloned(), ..Cluster::without_nodes(options) };
        cluster.options.bound = false;
        for id in (1..=cluster.options.nodes).map(NodeId) {
            cluster.switch_off(id);
            let node = cluster.add_node(id);
            node.is_needed = table.is_none_or(|table| table.groups()[&group].uses(id));
            node.bootstrapped = Some(StorageId::default());
        }
        cluster
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    /// Switches a replica off, adding it first if it is new. Only [`Cluster::switch_on`] starts it again.
    pub(crate) fn switch_off(&mut self, id: NodeId) {
        let is_new = !self.nodes.contains_key(&id);
        self.add_node(id).is_off = true;
        if is_new {
            // Nodes share one connection for all groups, including groups that they have no replica of.
            self.exchange_formats(id);
        }
        self.crash(id);
    }

    /// Starts a replica. `first_group` is group 1, or `None` if this group is group 1.
    pub(crate) fn switch_on(&mut self, id: NodeId, first_group: Option<&Cluster>) -> Result<(), Violation> {
        let node = self.add_node(id);
        node.is_off = false;
        node.first_group_at_start = Default::default();
        if let Some(first_group) = first_group {
            node.first_group_at_start = first_group.nodes[&id].first_group_at_start.clone();
            node.snapshot_gate = first_group.nodes[&id].snapshot_gate.clone();
            node.rollback.alarm = first_group.nodes[&id].rollback.alarm.clone();
        }
        self.start(id)
    }

    pub(crate) fn is_off(&self, id: NodeId) -> bool {
        self.nodes[&id].is_off
    }

    pub(crate) fn is_needed(&self, id: NodeId) -> bool {
        self.nodes[&id].is_needed
    }

    /// Marks all replicas as needed, so that the empty ones start too.
    pub(crate) fn need_all(&mut self) {
        self.nodes.values_mut().for_each(|node| node.is_needed = true);
    }

    pub(crate) fn is_running(&self, id: NodeId) -> bool {
        self.is_up(id) && !self.is_paused(id)
    }

    /// Whether node `id` would answer a call from `caller`.
    pub(crate) fn is_reachable_from(&self, id: NodeId, caller: NodeId) -> bool {
        let is_cut = |from, to| self.network.is_cut(from, to, Traffic::All);
        self.is_running(id) && (id == caller || !(is_cut(id, caller) || is_cut(caller, id)))
    }

    /// Returns the work that a node's replica has done so far.
    #[must_use]
    pub fn work(&self, id: NodeId) -> Work {
        self.nodes[&id].work
    }

    /// Returns the placement table stored in a node's replica. Only group 1 stores one.
    pub(crate) fn stored_table(&self, id: NodeId) -> Option<&Table> {
        self.replica(id)?.machine().service().placement.table()
    }

    /// Returns the membership that a starting replica bootstraps with, according to the placement table.
    pub(super) fn bootstrap_by_table(&mut self, id: NodeId, started: &Started) -> Membership {
        let first_table = self.first_table.as_ref().filter(|table| table.nodes().contains_key(&id) && !started.joins);
        let node = self.nodes.get_mut(&id).expect("the node exists");
        if self.group == GroupId::FIRST {
            // The node's other replicas read this when they start.
            node.first_group_at_start = (started.storage, started.machine.service().placement.clone());
        }
        let is_empty = started.restart.start.index == Index(0) && started.restart.entries.is_empty();
        Start { node: id, storage: node.first_group_at_start.0, first_table, stored: &node.first_group_at_start.1 }
            .first_members(self.group, is_empty)
    }

    /// Proposes a change to the placement table.
    pub(crate) fn propose_placement(&mut self, id: NodeId, op: Op) -> Result<Ticket, Violation> {
        self.request_for_program(id, op.into())
    }

    pub(crate) fn is_answered(&self, ticket: Ticket) -> bool {
        self.program_replies[&ticket].is_some()
    }

    /// Lets a replica take one step towards matching the placement table in its node's replica of group 1. Returns
    /// whether the replica is being deleted. `first_group` is `None` if this group is group 1. `others` lists the
    /// memory that the node's other groups use, in bytes.
    pub(crate) fn follow_table(
        &mut self,
        id: NodeId,
        first_group: Option<&Cluster>,
        others: &[(GroupId, u64)],
    ) -> Result<bool, Violation> {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(up) = node.up.as_mut().filter(|up| up.paused.is_none() && !up.scheduler.is_replacing()) else {
            return Ok(false);
        };
        let Some(local_first_group) = first_group.map_or(Some(up.scheduler.replica()), |group| group.replica(id))
        else {
            return Ok(false);
        };
        let mut bootstrap_state = BootstrapState::of(local_first_group);
        bootstrap_state.may_bootstrap &= !node.joins;
        // Group 1 follows its own table. We clone that table, since the scheduler is borrowed mutably below.
        let own_table;
        let table = match first_group {
            Some(group) => group.stored_table(id),
            None => {
                own_table = local_first_group.machine().service().placement.table().cloned();
                own_table.as_ref()
            }
        };
        let Some(table) = table else { return Ok(false) };
        up.scheduler.follow_table(Uptime(up.ms_at(self.now_us)), table, &bootstrap_state, others);
        let is_deleted = up.scheduler.is_replacing();
        if up.scheduler.has_work() {
            self.handle(id, Vec::new())?;
        }
        Ok(is_deleted)
    }

    /// Returns the newest membership that any node has committed.
    pub(crate) fn committed_membership(&self) -> Option<&Membership> {
        let newest = self.committed_entries().iter().rev().find_map(|entry| match &entry.kind {
            EntryKind::Membership(membership) => Some(&**membership),
            EntryKind::Noop | EntryKind::Command(_) => None,
        });
        newest.or(Some(&self.checks.base().membership).filter(|base| !base.voters.is_empty()))
    }

    /// Whether the group could recover from losing this node or its disk. Like [`Cluster::may_damage`], but only
    /// considers the nodes that are voters or about to become voters.
    pub(crate) fn may_lose(&self, id: NodeId) -> bool {
        if self.first_table.is_none() {
            return self.may_damage(id);
        }
        let Some(leader) = self.leader().and_then(|leader| self.replica(leader)) else { return false };
        let Some(row) = leader.machine().service().placement.followed() else { return false };
        let membership = leader.raft().membership();
        // A node is healthy if it is up, undamaged, caught up, and agrees with the leader on the membership.
        let is_healthy = |node: &NodeId| {
            self.replica(*node).map(|replica| replica.raft()).is_some_and(|raft| {
                let has_caught_up = raft.commit() >= self.damaged_at.max(leader.raft().log().membership_index());
                has_caught_up
                    && raft.is_intact()
                    && raft.membership() == membership
                    && membership.admits(*node, raft.storage())
            })
        };
        membership.voters.iter().chain(row.moving.iter().map(|moving| &moving.to)).all(is_healthy)
            && membership.storages.keys().eq(&membership.voters)
            && membership.voters.len() >= row.replicas.len().max(3)
            && !membership.is_joint()
            && self.corrupt.is_none_or(|corrupt| corrupt == id)
    }
}
