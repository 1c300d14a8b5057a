//! Derives from the journals when a node was down, a link was broken, a fault was active, or a group had no leader.
//!
//! The journals of some nodes may be missing. All times are those of the nodes' clocks.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{Fault, LeaderGap, Role, VoteRefusal, observation::What},
};

use super::journal::{Journal, Key};

/// A node notices within this time that a connection is silent.
pub(super) const DETECTION_MS: u64 = 5_000;

/// Only the newest disruptions are kept.
const KEPT_MAX: usize = 2_000;

#[derive(Clone, Debug)]
pub(super) enum Kind {
    Down(NodeId),
    Link { node: NodeId, peer: NodeId },
    Fault(NodeId, Box<Fault>),
    NoLeader(GroupId),
}

#[derive(Clone, Debug)]
pub(super) struct Disruption {
    pub(super) kind: Kind,
    pub(super) since_ms: u64,
    pub(super) until_ms: Option<u64>,
}

/// Returns the disruptions in the order of their starts.
pub(super) fn all(journal: &Journal) -> Vec<Disruption> {
    let mut all = observed(journal);
    add_downtimes(journal, &mut all);
    all.iter_mut().for_each(|disruption| backdate_link(journal, disruption));
    all.extend(leaderless(journal));
    all.sort_by_key(|disruption| disruption.since_ms);
    all.split_off(all.len().saturating_sub(KEPT_MAX))
}

/// Pairs the start of each fault and of each lost link with its end.
fn observed(journal: &Journal) -> Vec<Disruption> {
    let mut ended = Vec::new();
    let mut open: Vec<Disruption> = Vec::new();
    for observation in journal.observations.values() {
        let Some(what) = &observation.what else { continue };
        let node = NodeId(observation.node);
        let has_all_nodes = observation.group == GroupId::FIRST.0;
        for disruption in open.extract_if(.., |open| ends(&open.kind, node, what, has_all_nodes)) {
            ended.push(Disruption { until_ms: Some(observation.at_ms), ..disruption });
        }
        let kind = match what {
            What::PeerDisconnected(link) if !link.error.is_empty() => Kind::Link { node, peer: NodeId(link.peer) },
            What::FaultStarted(fault) => Kind::Fault(node, fault.clone()),
            _ => continue,
        };
        open.push(Disruption { kind, since_ms: observation.at_ms, until_ms: None });
    }
    ended.extend(open);
    ended
}

fn ends(kind: &Kind, observer: NodeId, what: &What, has_all_nodes: bool) -> bool {
    match (kind, what) {
        (Kind::Link { node, peer }, What::PeerConnected(link)) => *node == observer && peer.0 == link.peer,
        (Kind::Fault(node, fault), What::FaultEnded(ended)) => *node == observer && fault.id == ended.id,
        (Kind::Link { node, .. } | Kind::Fault(node, _), What::NodeStarted(_)) => *node == observer,
        // Nobody connects again to a node that was removed, and its own journal is no longer read.
        (Kind::Link { node, peer }, _) => has_all_nodes && (removes(what, *node) || removes(what, *peer)),
        (Kind::Fault(node, _), _) => has_all_nodes && removes(what, *node),
        _ => false,
    }
}

fn removes(what: &What, node: NodeId) -> bool {
    let What::MembershipChanged(changed) = what else { return false };
    changed.membership.as_ref().is_some_and(|members| {
        !members.voters.contains(&node.0) && members.learners.iter().all(|learner| learner.node != node.0)
    })
}

/// Replaces the links that broke because their peer ended. They know the time of a crash better than the node itself.
fn add_downtimes(journal: &Journal, all: &mut Vec<Disruption>) {
    for (key, downtime) in &journal.downtimes {
        let is_effect = |disruption: &mut Disruption| {
            matches!(disruption.kind, Kind::Link { peer, .. } if peer == key.node)
                && (downtime.since_ms..=downtime.until_ms).contains(&disruption.since_ms)
        };
        let noticed_ms = all.extract_if(.., is_effect).map(|link| link.since_ms).min();
        let since_ms = noticed_ms.unwrap_or(downtime.since_ms);
        all.push(Disruption { kind: Kind::Down(key.node), since_ms, until_ms: Some(downtime.until_ms) });
    }
}

/// Heartbeats are missed long before a connection times out, so a partition began when one end last heard its leader.
fn backdate_link(journal: &Journal, link: &mut Disruption) {
    let Kind::Link { node, peer } = link.kind else { return };
    let at = |at_ms| Key { at_ms, node: NodeId(0), group: 0 };
    let mut before = journal.gaps.range(at(link.since_ms.saturating_sub(DETECTION_MS))..at(link.since_ms));
    let lasts = |gap: &LeaderGap| gap.until_ms.is_none_or(|until_ms| until_ms > link.since_ms);
    if let Some((key, _)) = before.find(|(key, gap)| [node, peer].contains(&key.node) && lasts(gap)) {
        link.since_ms = key.at_ms;
    }
}

/// Returns the times in which a whole group had no leader. A gap of one replica is not enough for that: it must lead to an election.
/// The last one of each group has no end, and counts only if the group has no leader now.
fn leaderless(journal: &Journal) -> Vec<Disruption> {
    let mut by_group: BTreeMap<u64, Vec<(NodeId, LeaderGap)>> = BTreeMap::new();
    for (key, gap) in &journal.gaps {
        // A node that has just started has had no leader since it went down.
        let downtime = journal.downtimes.get(&Key { group: 0, ..*key });
        let since_ms = downtime.map_or(gap.since_ms, |downtime| downtime.since_ms);
        by_group.entry(key.group).or_default().push((key.node, LeaderGap { since_ms, ..*gap }));
    }
    let witnessed = witnessed_elections(journal);
    let mut all = Vec::new();
    for (group, mut gaps) in by_group {
        gaps.sort_by_key(|(_, gap)| gap.since_ms);
        let mut elected_ms: BTreeMap<u64, u64> = BTreeMap::new();
        for (_, gap) in &gaps {
            if let Some(until_ms) = gap.until_ms
                && gap.term_after > gap.term_before
                && witnessed.contains(&(group, gap.term_after))
            {
                let first_ms = elected_ms.entry(gap.term_after).or_insert(until_ms);
                *first_ms = until_ms.min(*first_ms);
            }
        }
        let mut later = &gaps[..];
        for until_ms in elected_ms.into_values().map(Some).chain([None]) {
            let end_ms = until_ms.unwrap_or(u64::MAX);
            let (before, rest) = later.split_at(later.partition_point(|(_, gap)| gap.since_ms < end_ms));
            later = rest;
            if let Some(since_ms) = leader_lost_at(before, end_ms) {
                all.push(Disruption { kind: Kind::NoLeader(GroupId(group)), since_ms, until_ms });
            }
        }
    }
    all
}

/// Returns the group and the term of each election that a node took part in. One that returns later also finds a new term.
fn witnessed_elections(journal: &Journal) -> BTreeSet<(u64, u64)> {
    let witnesses = journal.observations.values().filter(|observation| match &observation.what {
        Some(What::VoteCast(vote)) => vote.refusal() == VoteRefusal::None,
        _ => observation.new_role() == Some(Role::Leader),
    });
    witnesses.map(|observation| (observation.group, observation.term)).collect()
}

/// The old leader knows best when it lost its majority. If it died, the follower that heard it last does.
fn leader_lost_at(gaps: &[(NodeId, LeaderGap)], end_ms: u64) -> Option<u64> {
    let mut followers = BTreeMap::new();
    for (node, gap) in gaps.iter().filter(|(_, gap)| gap.until_ms.is_none_or(|until_ms| until_ms >= end_ms)) {
        if gap.led {
            return Some(gap.since_ms);
        }
        followers.entry(node).or_insert(gap.since_ms);
    }
    followers.into_values().max()
}
