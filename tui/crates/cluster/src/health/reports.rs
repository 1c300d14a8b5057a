//! The input for computing a cluster's health: the nodes' statuses, with the same view of each Raft group whether the
//! cluster has one group or many.
//!
//! A status describes one group in detail, and has per-group summaries only if there are several groups. [`replica`]
//! hides that difference.

use std::borrow::Cow;

use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{GroupStatus, NodeStatus, Role, Standing},
};

use super::{
    Health,
    quorum::{Nodes, Voters, is_frozen},
};

/// A status and the time it arrived, by this program's clock.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    pub status: &'a NodeStatus,
    pub received_ms: u64,
}

/// What this program has heard from the nodes.
#[derive(Clone, Debug, Default)]
pub struct Reports<'a> {
    /// The reports of the nodes that answer.
    pub current: Vec<Report<'a>>,
    /// The last reports of the nodes that no longer answer.
    pub outdated: Vec<Report<'a>>,
    /// The nodes that this program was configured with. We assume they are the voters until a report names some.
    pub listed: Nodes,
}

impl Health {
    /// Computes the health from statuses that were all requested at the same time.
    pub fn of_statuses<'a>(statuses: impl IntoIterator<Item = &'a NodeStatus>) -> Health {
        let current = statuses.into_iter().map(|status| Report { status, received_ms: 0 }).collect();
        Health::of(&Reports { current, ..Reports::default() })
    }
}

impl<'a> Reports<'a> {
    pub(crate) fn statuses(&self) -> impl Iterator<Item = &'a NodeStatus> {
        self.current.iter().map(|report| report.status)
    }

    pub(crate) fn group_count(&self) -> usize {
        self.current.iter().chain(&self.outdated).map(|report| report.status.groups.len()).fold(1, usize::max)
    }
}

/// What one node reports of one group. The node need not be a member of that group.
#[derive(Debug)]
pub(crate) struct Replica<'a> {
    pub node: NodeId,
    pub report: Report<'a>,
    pub summary: Cow<'a, GroupStatus>,
    pub is_frozen: bool,
}

impl<'a> Replica<'a> {
    pub(crate) fn all(reports: &[Report<'a>], group: GroupId) -> Vec<Replica<'a>> {
        let mut replicas = Vec::with_capacity(reports.len());
        for &report in reports {
            let status = report.status;
            if let Some(summary) = replica(status, group) {
                replicas.push(Replica { node: NodeId(status.node), report, summary, is_frozen: is_frozen(status) });
            }
        }
        replicas
    }

    /// Whether the status also lists the learners. Statuses of release 0.1 do not.
    pub(crate) fn lists_learners(&self) -> bool {
        self.report.status.membership.is_some() || !self.report.status.groups.is_empty()
    }

    /// Returns the learners that get a vote once they have caught up. With several groups, the table has them.
    pub(crate) fn awaited_voters(&self) -> Nodes {
        let status = self.report.status;
        let membership = status.membership.iter().filter(|_| status.groups.is_empty());
        membership
            .flat_map(|all| &all.learners)
            .filter(|learner| learner.promote)
            .map(|learner| NodeId(learner.node))
            .collect()
    }

    /// Whether the replica has halted, or will as soon as it hears of the newest log.
    pub(crate) fn is_halted(&self, newest: &GroupStatus) -> bool {
        self.summary.standing() == Standing::Halted
            || self.summary.second_copy
            || (self.summary.last > 0 && self.summary.generation < newest.generation)
    }

    /// Only the status of the selected group has a role.
    pub(crate) fn is_candidate(&self) -> bool {
        let status = self.report.status;
        status.role() == Role::Candidate && status.group.max(GroupId::FIRST.0) == self.summary.id
    }

    pub(crate) fn claims_to_lead(&self) -> bool {
        self.summary.leader == self.node.0 && self.summary.in_touch
    }
}

/// Returns what a node reports of its replica of a group, or `None` if the cluster has no such group.
pub fn replica(status: &NodeStatus, group: GroupId) -> Option<Cow<'_, GroupStatus>> {
    if status.groups.is_empty() && group == GroupId::FIRST {
        return Some(Cow::Owned(selected_replica(status)));
    }
    let mut summary = Cow::Borrowed(status.groups.get(group.position())?);
    let leader = named_leader(status);
    // The console applies observations to the selected group, so it may see an election before the summary does.
    if status.group == group.0 && (status.term, leader) != (summary.term, summary.leader) {
        let newer = summary.to_mut();
        newer.term = status.term;
        newer.leader = leader;
        newer.in_touch = leader != 0;
    }
    Some(summary)
}

/// Builds a group summary from the detailed fields of a status.
pub fn selected_replica(status: &NodeStatus) -> GroupStatus {
    let ids = |nodes: Nodes| nodes.into_iter().map(|node| node.0).collect();
    let voters = Voters::of_status(status);
    let joining = if voters.outgoing.is_empty() { Nodes::new() } else { &voters.current - &voters.outgoing };
    let leader = named_leader(status);
    GroupStatus {
        id: status.group.max(GroupId::FIRST.0),
        term: status.term,
        leader,
        in_touch: leader != 0,
        commit: status.commit,
        last: status.last,
        last_term: status.last_term,
        voters: ids(voters.all()),
        learners: status.membership.iter().flat_map(|all| &all.learners).map(|learner| learner.node).collect(),
        joining: ids(joining),
        leaving: ids(&voters.outgoing - &voters.current),
        damaged: status.damaged,
        standing: status.standing,
        lacks_state: status.damaged && status.applied == 0 && status.commit > 0,
        live_jobs: status.live_jobs,
        generation: status.generation,
        second_copy: status.second_copy,
        stalled_nodes: status.stalled_nodes.clone(),
        shortfalls: status.shortfalls.clone(),
        commit_stalled_ms: status.commit_stalled_ms,
        ..GroupStatus::default()
    }
}

/// Returns the leader according to a status. Whether a node leads is decided by its role, not its `leader` field,
/// because observing a step-down only updates the role.
fn named_leader(status: &NodeStatus) -> u64 {
    match status.role() {
        Role::Leader => status.node,
        _ if status.leader == status.node => 0,
        _ => status.leader,
    }
}
