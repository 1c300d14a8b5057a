//! Discovers members that joined after the console started, or that came back at another address.
//!
//! Each node reports the nodes it knows. A new node immediately gets a row and a connection. We only change a node's
//! address if the old one is unreachable and a leader reports the new one. If the leader itself has moved, we accept
//! the report of a follower in the latest term. This way, stale information from a node that was cut off cannot change
//! an address.

use raftdeck_cluster::{
    snapshot::status::Status,
    world::{
        NODES_MAX,
        fact::{Fact, NodeMsg, Slot},
        node::Node,
    },
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{MemberAddress, Role, observation::What},
};
use raftdeck_text::tone::Tone;

use crate::model::{Model, msg::Effect};

/// Processes the members that a node reported in its status, and returns effects that connect to new addresses. Members
/// found in a stream's first status are added without an event.
pub(crate) fn discover(
    model: &mut Model,
    (from, is_first): (Slot, bool),
    status: &Status,
    known: Vec<MemberAddress>,
) -> Vec<Effect> {
    // Ignore the report unless the sender is live. A node from another cluster never counts as live.
    if !model.live.node(from).is_some_and(Node::live) {
        return Vec::new();
    }
    let is_newest = model.live.nodes.iter().filter_map(Node::live_status).all(|s| s.term <= status.term);
    let mut effects = Vec::new();
    for MemberAddress { node, name, api, .. } in
        known.into_iter().filter(|known| !known.api.is_empty() && known.node != 0)
    {
        let is_trusted = status.role() == Role::Leader || (is_newest && status.leader == node);
        let existing = model.live.slots().find(|(_, n)| n.id == Some(NodeId(node)));
        // A known member may have moved if it is reported at another address and we cannot reach its old one.
        let slot = match existing.map(|(slot, n)| (slot, n.api != api && n.failed && !n.live())) {
            Some((slot, true)) if is_trusted => {
                model.add_fact(Fact::Moved { slot, api: api.clone() });
                slot
            }
            Some(_) => continue,
            // The node at this address has not reported its id yet.
            None if model.live.nodes.iter().any(|n| n.api == api) => continue,
            None if model.live.nodes.len() >= NODES_MAX => continue,
            // Nodes still remember the addresses of removed members.
            None if model.live.removed(&Node::new(Some(NodeId(node)), String::new(), String::new())) => continue,
            None => {
                if !is_first {
                    model.add_fact(Fact::Own(Tone::Good, format!("console: {name} is a member now, at {api}")));
                }
                model.add_fact(Fact::Member { id: Some(NodeId(node)), name, api: api.clone() });
                Slot(model.live.nodes.len() - 1)
            }
        };
        effects.push(Effect::Connect { slot, api });
    }
    effects
}

/// Returns true if a node reports that it has connected to a peer which we have lost. Our own next attempt may be
/// seconds away, and we would miss how that peer catches up.
pub(super) fn finds_lost_node(model: &Model, message: &NodeMsg) -> bool {
    let NodeMsg::Observed(o) = message else { return false };
    let Some(What::PeerConnected(link)) = &o.what else { return false };
    model.live.by_id(NodeId(link.peer)).is_some_and(|peer| peer.failed)
}
