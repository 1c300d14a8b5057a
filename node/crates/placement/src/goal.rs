//! Computes the best placement. In order of priority, it spreads each group over zones, balances the nodes' load, and
//! needs the fewest moves.
//!
//! We solve this as a minimum-cost flow, in which replicas flow from their group through a zone to a node. Greedily
//! moving replicas from the fullest node to the emptiest would be simpler. But it moves some replicas twice, and gets
//! stuck where only a chain of moves would help.

pub(crate) mod leaders;

use std::collections::BTreeMap;

use raftdeck_raft::{GroupId, NodeId};

use crate::{
    Observed, State, Table,
    hashing::score,
    min_cost_flow::{Cost, Network, SINK},
    table::Layout,
};

// The costs of a placement, most important first. Each cost outweighs any sum of those below it.
/// A replica or leader is on a node that we want to empty, or a leader is on a node that does not answer.
const UNWANTED: Cost = 1 << 100;
/// A group has another replica in the same zone. Charged once for each earlier replica there.
const SAME_ZONE: Cost = 1 << 80;
/// Charged once for each replica that the node already has, which evens out the load.
const NODE_LOAD: Cost = 1 << 60;
/// A replica or leader that an operator has pinned is moved.
const PINNED: Cost = 1 << 50;
/// A replica has to be copied to a new node.
const COPY: Cost = 1 << 40;
/// A group's leadership has to be transferred.
const TRANSFER: Cost = 1 << 20;
/// Ties are broken by a hash below this value. Otherwise the same nodes would share all their groups, and could not
/// take over replicas when one of them dies.
const TIES: u64 = 256;

/// Returns the placement of a new cluster's replicas.
pub(crate) fn initial(table: &Table, groups: usize, replicas: usize) -> Layout {
    assign(table, (1..=groups as u64).map(|id| (GroupId(id), replicas)), |_, _| Some(0))
}

/// Returns where the replicas should be. Active moves count as complete.
pub(crate) fn replicas(table: &Table, observed: &Observed) -> Layout {
    let mut groups = table.groups.clone();
    groups.values_mut().filter(|group| group.active_move().is_some()).for_each(|group| group.complete_move());
    assign(table, groups.iter().map(|(id, group)| (*id, group.replicas.len())), |id, node| {
        let group = &groups[&id];
        let state = table.nodes[&node].state;
        // A new replica needs an active, responsive node, and a group that can commit the membership change.
        if !group.replicas.contains(&node) {
            let is_usable = state == State::Active && observed.is_responsive(node);
            return if is_usable && observed.has_quorum(id, group) { Some(COPY) } else { None };
        }
        // The node already has a replica. A negative cost is a reward for leaving the replica where it is.
        Some(match (state, observed.is_responsive(node)) {
            (State::Active, true) if group.is_pinned => -PINNED,
            (State::Active, true) if node == group.leader => -TRANSFER,
            (State::Active, true) => 0,
            // The node may just be restarting, so leave its replica in place.
            (State::Active, false) => -UNWANTED,
            (State::Dead | State::Draining | State::Leaving, true) => UNWANTED,
            (State::Dead | State::Draining | State::Leaving, false) => 2 * UNWANTED,
        })
    })
}

/// Assigns each group its number of nodes at the lowest total cost. `cost` returns `None` for an unusable node.
fn assign(
    table: &Table,
    groups: impl Iterator<Item = (GroupId, usize)>,
    cost: impl Fn(GroupId, NodeId) -> Option<Cost>,
) -> Layout {
    // Each unit of flow is one replica. It travels from its group through a zone and a node to the sink.
    let mut network = Network::new();
    let vertices: Vec<usize> = table.nodes.keys().map(|_| network.add_vertex()).collect();
    vertices.iter().for_each(|vertex| network.add_rising(*vertex, SINK, NODE_LOAD));
    let mut choices = Vec::new();
    for (group, count) in groups {
        let source = network.add_vertex();
        let mut zones = BTreeMap::new();
        for ((&id, node), &vertex) in table.nodes.iter().zip(&vertices) {
            let Some(cost) = cost(group, id) else { continue };
            let zone = *zones.entry(node.zone).or_insert_with(|| {
                let zone = network.add_vertex();
                network.add_rising(source, zone, SAME_ZONE);
                zone
            });
            choices.push((group, id, network.add_single(zone, vertex, cost + Cost::from(score(group, id) % TIES))));
        }
        (0..count).for_each(|_| network.send(source));
    }
    // A group is placed on a node if the edge from the group's zone vertex to that node carries flow.
    let mut placement = Layout::new();
    for (group, node, _) in choices.into_iter().filter(|(_, _, edge)| network.is_full(*edge)) {
        placement.entry(group).or_default().insert(node);
    }
    placement
}
