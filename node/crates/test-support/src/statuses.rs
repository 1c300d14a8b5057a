//! Builds node statuses, for testing the code that reads them.

use raftdeck_shared::wire::{LinkState, NodeStatus, PeerStatus, Role};

/// Returns the statuses of a fully connected cluster with one group, led by n1.
pub fn healthy(nodes: u64) -> Vec<NodeStatus> {
    let peer = |node| PeerStatus { node, link: LinkState::Up.into(), heard_ms: Some(20), ..PeerStatus::default() };
    let status = |node| NodeStatus {
        node,
        group: 1,
        role: if node == 1 { Role::Leader } else { Role::Follower }.into(),
        term: 2,
        leader: 1,
        commit: 5,
        last: 5,
        voters: (1..=nodes).collect(),
        peers: (1..=nodes).filter(|other| *other != node).map(peer).collect(),
        election_timeout_ms: 600,
        ..NodeStatus::default()
    };
    (1..=nodes).map(status).collect()
}

/// Simulates a stopped node: removes its status, and marks its peers' links to it as down.
pub fn stop(statuses: &mut Vec<NodeStatus>, node: u64) {
    statuses.retain(|status| status.node != node);
    for peer in statuses.iter_mut().flat_map(|status| &mut status.peers).filter(|peer| peer.node == node) {
        peer.set_link(LinkState::Down);
    }
}
