//! Collects the controller's input on the leader of group 1, which is in contact with every node.

use std::collections::BTreeMap;

use raftdeck_raft::{GroupId, NodeId, Raft, RoleKind, Term};
use raftdeck_types::Millis;

use crate::{Group, Observed, Op, Report, Table, Zone, plan};

/// What the leader of group 1 knows at one moment. Equal surveys always lead to the same decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    term: Term,
    table: Table,
    /// The members of group 1, which are all the nodes in the cluster.
    members: Vec<NodeId>,
    observed: Observed,
    dead_after_ms: Millis,
    /// The zone of each node that has answered our query.
    zones: BTreeMap<NodeId, Zone>,
}

/// The timeouts by which the controller judges nodes.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    pub tick_ms: Millis,
    /// A node that has been silent this long is given no new replicas or leaderships.
    pub silent_after_ms: Millis,
    /// A node that has been silent this long is considered dead, and its replicas are moved.
    pub dead_after_ms: Millis,
}

impl Survey {
    /// Starts a survey on group 1's replica, which has been the leader for `led_ms`. Returns `None` unless it has led
    /// for long enough to know which nodes are silent.
    pub fn start(raft: &Raft, table: &Table, led_ms: Millis, timeouts: Timeouts) -> Option<Survey> {
        let Timeouts { tick_ms, silent_after_ms, dead_after_ms } = timeouts;
        if raft.role() != RoleKind::Leader || !raft.has_recent_contact() || led_ms <= silent_after_ms {
            return None;
        }
        let last_contact: BTreeMap<_, _> =
            raft.followers().map(|(node, view)| (node, view.last_contact_ticks_ago)).collect();
        let members = raft.membership().members();
        let others = members.iter().chain(table.nodes.keys()).filter(|node| **node != raft.id());
        let silent = others.filter_map(|node| {
            // If we have no record of hearing from the node, count it as silent for as long as we have led.
            let ms = last_contact.get(node).copied().flatten().map_or(led_ms, |ticks| ticks * tick_ms);
            // Round the time, so that successive surveys are equal while nothing changes.
            let rounded_ms = if ms >= dead_after_ms { dead_after_ms } else { Millis::ZERO };
            (ms >= silent_after_ms).then_some((*node, rounded_ms))
        });
        let observed = Observed { silent_ms: silent.collect(), ..Observed::default() };
        let members = members.into_iter().collect();
        Some(Survey {
            term: raft.term(),
            table: table.clone(),
            members,
            observed,
            dead_after_ms,
            zones: BTreeMap::new(),
        })
    }

    /// Returns the nodes to query: new ones, and possible leaders of groups that are moving or seem to lack a quorum.
    pub fn to_ask(&self) -> Vec<NodeId> {
        // A report comes from the group's leader, which could be any node that the group uses.
        let needs_report = |group: &Group| group.moving.is_some() || !self.observed.has_responsive_majority(group);
        let may_have_report = |node| self.table.groups.values().any(|group| needs_report(group) && group.uses(node));
        let is_needed = |node: &NodeId| {
            self.observed.is_responsive(*node) && (may_have_report(*node) || !self.table.nodes.contains_key(node))
        };
        self.members.iter().copied().filter(is_needed).collect()
    }

    /// Adds a node's response.
    pub fn add(&mut self, node: NodeId, zone: Zone, reports: impl IntoIterator<Item = (GroupId, Report)>) {
        self.zones.insert(node, zone);
        let reports: Vec<(GroupId, Report)> = reports.into_iter().collect();
        self.observed.led.extend(reports.iter().map(|(id, _)| *id));
        let is_current =
            |(id, report): &(GroupId, Report)| self.table.groups.get(id).is_some_and(|row| row.epoch == report.epoch);
        self.observed.reports.extend(reports.into_iter().filter(is_current));
    }

    /// Returns the next operation for group 1. Syncs the table's nodes with that group's members before planning moves.
    pub fn decide(&self) -> Option<Op> {
        let Survey { table, members, .. } = self;
        if let Some((node, zone)) = self.zones.iter().find(|(node, _)| !table.nodes.contains_key(node)) {
            return Some(Op::AddNode(*node, *zone));
        }
        if let Some(node) = table.nodes.keys().find(|node| !members.contains(node) && table.check_empty(**node).is_ok())
        {
            return Some(Op::RemoveNode(*node));
        }
        plan(table, &self.observed, self.term, self.dead_after_ms).map(Op::Order)
    }
}
