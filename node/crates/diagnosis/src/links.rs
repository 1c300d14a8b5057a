//! Derives the state of the links between nodes from their statuses.

use std::collections::BTreeSet;

use raftdeck_shared::{
    faults::{self, WHOLE_PPM},
    ids::NodeId,
    wire::{LinkState, NodeStatus, fault_spec::Fault},
};

pub fn active_faults(status: &NodeStatus) -> impl Iterator<Item = &Fault> {
    status.faults.iter().filter_map(|fault| fault.spec.as_ref()?.fault.as_ref())
}

/// Returns the peers that a node cannot send to. We include injected faults, because the console learns of a cut before
/// the link state changes, and because a link with 100 % loss stays connected.
pub fn broken_links(status: &NodeStatus) -> impl Iterator<Item = NodeId> {
    let injected = active_faults(status).filter_map(|fault| match fault {
        Fault::Cut(_) | Fault::OneWayCut(_) => faults::peer(fault),
        Fault::Link(link) if link.loss_ppm >= WHOLE_PPM => Some(link.peer),
        _ => None,
    });
    let reported = status.peers.iter().filter(|peer| matches!(peer.link(), LinkState::Down | LinkState::Cut));
    reported.map(|peer| peer.node).chain(injected).map(NodeId)
}

/// Returns the best-connected node, together with the nodes that it can reach directly. Links are assumed to work
/// unless a status says otherwise. We prefer nodes with a status, since nobody reports on links between nodes that are
/// down.
pub fn largest_reach(nodes: &BTreeSet<NodeId>, statuses: &[&NodeStatus]) -> BTreeSet<NodeId> {
    let mut broken = BTreeSet::new();
    for status in statuses {
        let node = NodeId(status.node);
        for peer in broken_links(status) {
            broken.extend([(node, peer), (peer, node)]);
        }
    }
    let reach =
        |node: &NodeId| nodes.iter().copied().filter(|peer| !broken.contains(&(*node, *peer))).collect::<BTreeSet<_>>();
    let has_answered = |node: &NodeId| statuses.iter().any(|status| status.node == node.0);
    nodes.iter().max_by_key(|node| (has_answered(node), reach(node).len())).map(reach).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::PeerStatus;

    use super::*;

    #[test]
    fn a_node_that_answers_is_not_blamed_for_one_that_is_down() {
        for (up, down) in [(1, 3), (3, 1)] {
            let peer = PeerStatus { node: down, link: LinkState::Down.into(), ..Default::default() };
            let status = NodeStatus { node: up, peers: vec![peer], ..Default::default() };
            assert_eq!(largest_reach(&[NodeId(1), NodeId(3)].into(), &[&status]), [NodeId(up)].into());
        }
    }
}
