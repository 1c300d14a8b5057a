//! Who leads a group.
//!
//! Reports are from slightly different times, and some are wrong: a leader that is cut off takes itself for the leader for a while,
//! and followers name a dead leader until they start an election. So a node leads only if:
//! - it says so itself or, if it does not answer, a majority still hears it;
//! - its term is the effective one;
//! - it reaches a majority that can store its entries.

use raftdeck_shared::ids::NodeId;

use super::{
    quorum::{Network, Voters, hears},
    reports::{Replica, Reports},
};

/// A report that arrives sooner after the last one of another node may be from before that node's end.
const REPORTS_APART_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Leader {
    pub node: NodeId,
    pub term: u64,
}

/// `replicas` are those that take part in the group.
pub(crate) fn find(reports: &Reports<'_>, replicas: &[&Replica<'_>], network: &Network) -> Option<Leader> {
    let term = effective_term(&network.voters, replicas)?;
    let in_term = || replicas.iter().filter(|replica| replica.own.term == term);
    if let Some(replica) = in_term().find(|replica| replica.claims_to_lead() && network.can_lead(replica.node)) {
        return Some(Leader { node: replica.node, term });
    }

    // The leader may be out of reach only for this program.
    let node = NodeId(in_term().find(|replica| replica.own.leader != 0)?.own.leader);
    if reports.statuses().any(|status| status.node == node.0) || !network.can_lead(node) {
        return None;
    }
    let last_report = reports.outdated.iter().find(|report| report.status.node == node.0);
    let mut followers = Vec::new();
    for Replica { node: follower, report, own, .. } in in_term() {
        let is_informed =
            last_report.is_none_or(|last| report.received_ms.saturating_sub(last.received_ms) > REPORTS_APART_MS);
        if is_informed && own.leader == node.0 && own.in_touch && hears(report.status, node.0) {
            followers.push(*follower);
        }
    }
    let has_majority = network.voters.majority(|voter| voter == node || followers.contains(&voter));
    (has_majority && !followers.is_empty()).then_some(Leader { node, term })
}

/// The term in which the group may have a working leader.
///
/// That is usually the highest one. But a candidate whose requests never leave it, because its disk hangs or its links have just
/// broken, stays alone in its term while the others go on committing.
fn effective_term(voters: &Voters, replicas: &[&Replica<'_>]) -> Option<u64> {
    let all = || replicas.iter().map(|replica| &*replica.own);
    let newest = all().filter(|own| own.leader != 0).max_by_key(|own| own.term)?;
    let follows = |voter: NodeId| match replicas.iter().find(|replica| replica.node == voter) {
        Some(replica) => replica.own.term == newest.term && replica.own.leader == newest.leader,
        None => voter.0 == newest.leader,
    };
    if voters.majority(follows) { Some(newest.term) } else { all().map(|own| own.term).max() }
}
