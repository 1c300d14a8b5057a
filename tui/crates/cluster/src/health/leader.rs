//! Determines who leads a group.
//!
//! The reports are from slightly different times, and some are wrong. A leader that is cut off believes for a while
//! that it still leads, and followers name a dead leader until they start an election. So we only accept a node as
//! leader if:
//! - it claims to lead or, if it does not answer, a majority still hears it;
//! - it is in the effective term (see `effective_term`);
//! - it reaches a majority that can store its entries.

use raftdeck_shared::ids::NodeId;

use super::{
    quorum::{Network, Voters, hears},
    reports::{Replica, Reports},
};

/// A follower only vouches for a silent leader if it reported more than this long after the leader did. An earlier
/// report may predate the leader's failure.
const REPORTS_APART_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Leader {
    pub node: NodeId,
    pub term: u64,
}

/// Returns the group's leader, if any. `replicas` are the replicas that take part in the group.
pub(crate) fn find(reports: &Reports<'_>, replicas: &[&Replica<'_>], network: &Network) -> Option<Leader> {
    let term = effective_term(&network.voters, replicas)?;
    let in_term = || replicas.iter().filter(|replica| replica.summary.term == term);
    if let Some(replica) = in_term().find(|replica| replica.claims_to_lead() && network.can_lead(replica.node)) {
        return Some(Leader { node: replica.node, term });
    }

    // No node claims to lead, but perhaps only this program cannot reach the leader. Ask the followers.
    let node = NodeId(in_term().find(|replica| replica.summary.leader != 0)?.summary.leader);
    if reports.statuses().any(|status| status.node == node.0) || !network.can_lead(node) {
        return None;
    }
    let last_report = reports.outdated.iter().find(|report| report.status.node == node.0);
    let mut followers = Vec::new();
    for Replica { node: follower, report, summary, .. } in in_term() {
        let is_late_enough =
            last_report.is_none_or(|last| report.received_ms.saturating_sub(last.received_ms) > REPORTS_APART_MS);
        if is_late_enough && summary.leader == node.0 && summary.in_touch && hears(report.status, node.0) {
            followers.push(*follower);
        }
    }
    let has_majority = network.voters.majority(|voter| voter == node || followers.contains(&voter));
    (has_majority && !followers.is_empty()).then_some(Leader { node, term })
}

/// Returns the term in which the group may have a working leader.
///
/// This is usually the highest term. But if a candidate's requests never get out, because its disk hangs or its links
/// have just broken, it stays alone in its term while the others keep committing.
fn effective_term(voters: &Voters, replicas: &[&Replica<'_>]) -> Option<u64> {
    let all = || replicas.iter().map(|replica| &*replica.summary);
    let newest = all().filter(|summary| summary.leader != 0).max_by_key(|summary| summary.term)?;
    let follows = |voter: NodeId| match replicas.iter().find(|replica| replica.node == voter) {
        Some(replica) => replica.summary.term == newest.term && replica.summary.leader == newest.leader,
        None => voter.0 == newest.leader,
    };
    if voters.majority(follows) { Some(newest.term) } else { all().map(|summary| summary.term).max() }
}
