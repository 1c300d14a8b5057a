//! Members that the console was not started with: they joined later, or came back at another address.
//!
//! Each node reports the nodes that it knows. A new one gets a row and a connection at once. An address changes only for a node
//! that cannot be reached at the old one, and only if the leader reports it, or a follower in the newest term if the leader
//! itself moved. So old information of a node that was cut off changes no address.

use raftdeck_cluster::{
    snapshot::status::Status,
    world::{
        NODES_MAX,
        fact::{Fact, Slot},
        node::Node,
    },
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{MemberAddress, Role},
};
use raftdeck_text::tone::Tone;

use crate::model::{Model, msg::Effect};

/// Takes the members that a node reported with a status. The commands connect to the new ones. Those of the first status of
/// a stream are no news.
pub(crate) fn update(
    model: &mut Model,
    (from, is_first): (Slot, bool),
    status: &Status,
    known: Vec<MemberAddress>,
) -> Vec<Effect> {
    // The members of another cluster do not count.
    if !model.live.node(from).is_some_and(Node::live) {
        return Vec::new();
    }
    let is_newest = model.live.nodes.iter().filter_map(Node::live_status).all(|s| s.term <= status.term);
    let mut effects = Vec::new();
    for MemberAddress { node, name, api, .. } in
        known.into_iter().filter(|known| !known.api.is_empty() && known.node != 0)
    {
        let is_believed = status.role() == Role::Leader || (is_newest && status.leader == node);
        let place = model.live.slots().find(|(_, n)| n.id == Some(NodeId(node)));
        let slot = match place.map(|(slot, n)| (slot, n.api != api && n.failed && !n.live())) {
            Some((slot, true)) if is_believed => {
                model.add_fact(Fact::Moved { slot, api: api.clone() });
                slot
            }
            Some(_) => continue,
            // The node at this address has not reported its id yet.
            None if model.live.nodes.iter().any(|n| n.api == api) => continue,
            None if model.live.nodes.len() >= NODES_MAX => continue,
            // A node remembers the addresses of those that were removed.
            None if model.live.removed(&Node::new(Some(NodeId(node)), String::new(), String::new())) => continue,
            None => {
                if !is_first {
                    model.add_fact(Fact::Own(Tone::Good, format!("console: {name} is a member now, at {api}")));
                }
                model.add_fact(Fact::Member { id: Some(NodeId(node)), name, api: api.clone() });
                Slot(model.live.nodes.len() - 1)
            }
        };
        effects.push(Effect::Reach { slot, api });
    }
    effects
}
