//! Summarises the faults that an operator has injected, and decides which problems they explain.
//!
//! Internally, a partition is a fault at each end of each link. The operator should see it as a single fault, and
//! should not be advised to check the network.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_diagnosis::Kind;
use raftdeck_shared::wire::fault_spec::Fault;

use super::{Finding, Object};
use crate::{faults, snapshot::Status};

type Nodes = BTreeSet<u64>;

/// A set of links, as a map from each node to its peers on those links.
type Links = BTreeMap<u64, Nodes>;

/// Describes the active faults. The text is empty if there are none.
pub fn describe(statuses: &[&Status], name_of: &dyn Fn(u64) -> String) -> String {
    let mut cuts = Links::new();
    let mut one_way_cuts = Links::new();
    let mut link_faults: BTreeMap<String, Links> = BTreeMap::new();
    let mut node_faults: BTreeMap<String, Nodes> = BTreeMap::new();
    for status in statuses {
        for fault in &status.faults {
            let links = match faults::kind(fault) {
                Some(Fault::Cut(cut)) => {
                    cuts.entry(cut.peer).or_default().insert(status.node);
                    &mut cuts
                }
                Some(Fault::OneWayCut(_)) => &mut one_way_cuts,
                Some(Fault::Link(_)) => link_faults.entry(faults::describe(fault)).or_default(),
                _ => {
                    node_faults.entry(faults::describe(fault)).or_default().insert(status.node);
                    continue;
                }
            };
            links.entry(status.node).or_default().extend(faults::peer(fault).map(|peer| peer.0));
        }
    }
    let list = |nodes: &Nodes| Vec::from_iter(nodes.iter().map(|node| name_of(*node))).join(" ");
    let mut parts = Vec::new();
    // A cut appears under both of its sides. Describe it only once, with the smaller side first.
    let mut named = Nodes::new();
    for (side, peers) in group_by_peers(&cuts) {
        if !peers.is_subset(&named) {
            parts.push(format!("cut {} / {}", list(&side), list(&(&peers - &named))));
        }
        named.extend(side);
    }
    for (from, to) in group_by_peers(&one_way_cuts) {
        parts.push(format!("one-way cut {} -> {}", list(&from), list(&to)));
    }
    for (what, links) in &link_faults {
        parts.extend(group_by_peers(links).iter().map(|(from, to)| format!("{} -> {}: {what}", list(from), list(to))));
    }
    parts.extend(node_faults.iter().map(|(what, nodes)| format!("{}: {what}", list(nodes))));
    parts.join("; ")
}

/// Groups the nodes that have the same peers into (nodes, peers) pairs, smallest group first.
fn group_by_peers(links: &Links) -> Vec<(Nodes, Nodes)> {
    let mut by_peers: BTreeMap<&Nodes, Nodes> = BTreeMap::new();
    for (node, peers) in links {
        by_peers.entry(peers).or_default().insert(*node);
    }
    let mut groups = Vec::from_iter(by_peers.into_iter().map(|(peers, nodes)| (nodes, peers.clone())));
    groups.sort_by_key(|(nodes, _)| (nodes.len(), nodes.first().copied()));
    groups
}

/// Returns true if an active fault may have caused `finding`. A cluster-wide finding is only blamed on a fault if all
/// nodes answer: healing does not start a missing node, so it might not restore the quorum.
pub(super) fn explains(
    statuses: &[&Status],
    name_of: &dyn Fn(u64) -> String,
    all_answer: bool,
    finding: &Finding,
) -> bool {
    let mut active = statuses.iter().flat_map(|status| status.faults.iter().map(|fault| (status.node, fault)));
    active.any(|(node, fault)| {
        let mut ends = faults::peer(fault).map(|peer| peer.0).into_iter().chain([node]);
        let is_affected = match &finding.object {
            Object::Cluster => all_answer,
            Object::Node(name) => {
                ends.any(|end| name_of(end) == *name && statuses.iter().any(|status| status.node == end))
            }
            Object::Queue(_) | Object::Schedule(_) | Object::Worker(_) | Object::User(_) => false,
        };
        is_affected && faults::kind(fault).is_some_and(|fault| can_cause(fault, finding.kind))
    })
}

fn can_cause(fault: &Fault, kind: Kind) -> bool {
    let is_lack_of_progress = matches!(
        kind,
        Kind::CutOff
            | Kind::Silent
            | Kind::FollowerBehind
            | Kind::QuorumAtRisk
            | Kind::NoQuorum
            | Kind::NoLeader
            | Kind::CommitsStalled
            | Kind::SlowCommits
            | Kind::FrequentElections
            | Kind::UnknownOutcomes
    );
    match fault {
        Fault::Cut(_) | Fault::OneWayCut(_) | Fault::Pause(_) => is_lack_of_progress,
        Fault::Link(_) => is_lack_of_progress || kind == Kind::SlowLink,
        Fault::DiskStall(_) => is_lack_of_progress || kind == Kind::SlowDisk,
        Fault::LowDisk(_) => kind == Kind::LowDisk,
        Fault::Clock(_) => kind == Kind::ClockSkew,
        Fault::Kill(_) | Fault::DiskFull(_) | Fault::FailedFsync(_) | Fault::ElectionTimeout(_) => false,
    }
}
