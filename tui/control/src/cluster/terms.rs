//! The term in which a group may have a working leader.
//!
//! That is usually the highest one. But a candidate whose requests never leave it, because its disk hangs or its links have just
//! broken, stays alone in its term while the others go on committing.

use raftdeck_shared::{
    ids::NodeId,
    wire::{GroupStatus, NodeStatus, Role},
};

use super::quorum::Voters;

/// The term and the leader that one replica reports.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    node: u64,
    term: u64,
    leader: u64,
}

impl Report {
    pub fn of_status(status: &NodeStatus) -> Report {
        let leader = if status.role() == Role::Leader { status.node } else { status.leader };
        Report { node: status.node, term: status.term, leader }
    }

    pub fn of_group(node: NodeId, group: &GroupStatus) -> Report {
        Report { node: node.0, term: group.term, leader: group.leader }
    }
}

/// The term of the newest leader while a majority still follows it, or else the highest.
pub fn effective(voters: &Voters, reports: impl Iterator<Item = Report>) -> Option<u64> {
    let reports = Vec::from_iter(reports);
    let highest = reports.iter().map(|report| report.term).max();
    let Some(newest) = reports.iter().filter(|report| report.leader != 0).max_by_key(|report| report.term) else {
        return highest;
    };
    let follows = |voter: NodeId| match reports.iter().find(|report| report.node == voter.0) {
        Some(report) => report.term == newest.term && report.leader == newest.leader,
        None => voter.0 == newest.leader,
    };
    if voters.majority(follows) { Some(newest.term) } else { highest }
}
