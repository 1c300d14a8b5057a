//! A random operator who adds, drains, removes and kills nodes, moves replicas and leaders, and changes settings.

use raftdeck_placement::{ConfigChange, Op, State};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::Change;
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom as _};

use super::nodes::Nodes;
use crate::{cluster::Control, violation::Violation};

const NODES_MAX: u64 = 20;

/// Performs one random action. Returns its name and target node, or `None` if no action is possible right now.
pub(super) fn act(nodes: &mut Nodes, rng: &mut StdRng) -> Result<Option<(&'static str, NodeId)>, Violation> {
    let first = nodes.first();
    let Some(leader) = first.leaders().into_iter().choose(rng) else { return Ok(None) };
    let Some(table) = first.stored_table(leader) else { return Ok(None) };
    let is_member = |id| first.replica(leader).is_some_and(|replica| replica.raft().membership().contains(id));
    // First finish any removal: a leaving node that has no replicas left is removed from group 1.
    let can_be_removed =
        |id| table.nodes()[&id].state == State::Leaving && table.check_empty(id).is_ok() && is_member(id);
    if let Some(node) = table.nodes().keys().copied().find(|id| can_be_removed(*id)) {
        return nodes.groups[0]
            .control(leader, Control::Change(Change::Remove { node }))
            .map(|_| Some(("remove-node", node)));
    }
    let (&group, row) = table.groups().iter().choose(rng).expect("there are groups");
    let holder = *row.replicas.iter().choose(rng).expect("a group has replicas");
    let random_node = *table.nodes().keys().choose(rng).expect("there are nodes");
    let inactive = table.nodes().iter().filter(|(_, node)| node.state != State::Active).choose(rng);
    let inactive = inactive.map_or(random_node, |(id, _)| *id);
    let new = NodeId(first.ids().len() as u64 + 1);
    // Sometimes target the destination of a move, or the leader of group 1 if nothing is moving.
    let victim = if rng.random_bool(0.3) { row.moving.map_or(leader, |moving| moving.to) } else { holder };
    let (name, node, op) = match rng.random_range(0..12) {
        0..2 if !first.is_off(victim) && nodes.may_lose(victim) => {
            nodes.kill_permanently(victim);
            return Ok(Some(("kill-for-good", victim)));
        }
        2..4 if new.0 <= NODES_MAX => {
            nodes.add(new)?;
            let change = Change::Add { node: new, address: Vec::new().into(), promote: false };
            return nodes.groups[0].control(leader, Control::Change(change)).map(|_| Some(("add-node", new)));
        }
        4 if table.check_empty(inactive).is_ok() => ("leave", inactive, Op::Leave(inactive)),
        5..7 => ("drain", victim, Op::Drain(victim)),
        7 => ("undrain", inactive, Op::Undrain(inactive)),
        8 => ("move-leader", holder, Op::MoveLeader { group, to: holder }),
        // A replica cannot move to the node it is already on, so change the configuration instead.
        _ if random_node == holder => {
            let value: u32 = rng.random();
            if rng.random_bool(0.5) {
                ("apply-settings", leader, Op::Configure(ConfigChange::Settings(value.to_string())))
            } else {
                (
                    "change-address",
                    random_node,
                    Op::Configure(ConfigChange::Addresses(random_node, value.to_le_bytes().into())),
                )
            }
        }
        _ => ("move-replica", random_node, Op::MoveReplica { group, from: holder, to: random_node }),
    };
    nodes.groups[0].propose_placement(leader, op).map(|_| Some((name, node)))
}
