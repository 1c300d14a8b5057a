//! Compares the placement table with a hash ring and rendezvous hashing, for the same nodes and groups.

use std::collections::BTreeMap;

use raftdeck_raft::{NodeId, Term};
use raftdeck_types::Millis;

use crate::{
    Observed, Refusal, Report, State, Table, Zone, hashing, plan,
    table::{Layout, check_range},
};

const MAX_NODES: usize = 50;

/// The number of replicas on each active node, in order of node id.
#[derive(Debug)]
pub struct Load(pub Vec<usize>);

impl Load {
    fn measure(table: &Table, placement: &Layout) -> Load {
        let active = table.nodes().iter().filter(|(_, node)| node.state == State::Active);
        Load(active.map(|(id, _)| placement.values().filter(|nodes| nodes.contains(id)).count()).collect())
    }

    /// Returns the number of replicas on the fullest node, divided by the mean.
    pub fn imbalance(&self) -> f64 {
        (self.0.iter().max().unwrap_or(&0) * self.0.len()) as f64 / self.0.iter().sum::<usize>() as f64
    }
}

/// The effect of one node joining or leaving.
#[derive(Debug)]
pub struct Change {
    /// The number of replicas that move to another node.
    pub moves: usize,
    /// A lower bound on the moves needed to reach `load`: the sum of the nodes' gains.
    pub minimum: usize,
    pub load: Load,
}

/// The results for one placement scheme. `join` and `leave` both start from `load`.
#[derive(Debug)]
pub struct Comparison {
    pub scheme: &'static str,
    pub load: Load,
    pub join: Change,
    /// The effect of the last node leaving. `None` if there is no spare node.
    pub leave: Option<Change>,
}

/// Measures each scheme for a hypothetical cluster, whose nodes are assigned to zones round-robin.
pub fn compare(nodes: usize, groups: usize, replicas: usize, zones: usize) -> Result<[Comparison; 3], Refusal> {
    check_range("nodes", nodes, MAX_NODES)?;
    if zones > nodes {
        return Err(Refusal::TooFewNodes { what: "zones", value: zones, nodes });
    }
    check_range("zones", zones, nodes)?;
    let last = nodes as u64;
    let zone = |id| Zone(id % zones as u64);
    let table = Table::new(&(1..=last).map(|id| (NodeId(id), zone(id))).collect::<BTreeMap<_, _>>(), groups, replicas)?;
    measure(&table, zone(last + 1), replicas)
}

/// Measures each scheme before and after a join and a leave. The joining node is in `zone`.
fn measure(table: &Table, zone: Zone, replicas: usize) -> Result<[Comparison; 3], Refusal> {
    let nodes = table.nodes.len();
    let last = table.nodes.keys().last().map_or(0, |node| node.0);
    let mut joined = table.clone();
    let mut left = table.clone();
    joined.add(NodeId(last.saturating_add(1)), zone)?;
    left.drain(NodeId(last))?;
    let measure = |scheme, layout_of: fn(&Table) -> Layout| {
        let before = layout_of(table);
        let load = Load::measure(table, &before);
        let change = |table| {
            let after = layout_of(table);
            let moves = after.iter().map(|(id, nodes)| nodes.difference(&before[id]).count()).sum();
            let new = Load::measure(table, &after);
            // A node that has just joined is last in the list, and had no replicas before.
            let gains = new.0.iter().zip(load.0.iter().chain(&[0])).map(|(new, old)| new.saturating_sub(*old));
            Change { moves, minimum: gains.sum(), load: new }
        };
        Comparison { scheme, join: change(&joined), leave: (nodes > replicas).then(|| change(&left)), load }
    };
    let settled = |table: &Table| {
        settle(table).groups.into_iter().map(|(id, group)| (id, group.replicas)).collect::<BTreeMap<_, _>>()
    };
    Ok([measure("ring", hashing::ring), measure("rendezvous", hashing::rendezvous), measure("table", settled)])
}

/// Runs the controller to completion, with every move finishing instantly. The controller never moves a replica twice,
/// so comparing the result with the input shows all moves.
fn settle(table: &Table) -> Table {
    let mut table = table.clone();
    let mut observed = Observed::default();
    while let Some(order) = plan(&table, &observed, Term(1), Millis::MAX) {
        table.apply(order).expect("the order was planned from this table");
        for (&id, group) in table.groups() {
            observed.reports.insert(id, Report { epoch: group.epoch, has_moved: true });
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashing_moves_only_the_replicas_of_the_node_that_joins_or_leaves() {
        let [ring, rendezvous, table] = compare(10, 64, 3, 1).unwrap();
        for Comparison { load, join, leave, .. } in [ring, rendezvous] {
            assert_eq!((join.moves, leave.unwrap().moves), (join.load.0[10], load.0[9]));
            assert!((table.load.imbalance()..2.0).contains(&load.imbalance()));
        }
        assert_eq!((table.join.moves, table.join.minimum), (17, 17));
    }

    #[test]
    fn each_scheme_respects_zones() {
        for Comparison { load, .. } in compare(5, 16, 3, 3).unwrap() {
            assert_eq!([load.0[0] + load.0[3], load.0[1] + load.0[4], load.0[2]], [16; 3]);
        }
    }
}
