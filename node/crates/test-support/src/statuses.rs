//! Statuses of nodes, for tests of the code that reads them.

use raftdeck_shared::wire::{LinkState, NodeStatus, PeerStatus, Role};

/// The statuses of connected nodes with one group, which n1 leads.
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

/// Removes the status of a node, and takes down the links of its peers to that node.
pub fn stop(statuses: &mut Vec<NodeStatus>, node: u64) {
    statuses.retain(|status| status.node != node);
    for peer in statuses.iter_mut().flat_map(|status| &mut status.peers).filter(|peer| peer.node == node) {
        peer.set_link(LinkState::Down);
    }
}
