//! Random clusters under random changes.

use std::collections::BTreeSet;

use proptest::{collection::vec, prelude::*};
use raftdeck_raft::NodeId;

use crate::model::Cluster;

/// The zones of 3 to 20 nodes. Half of the clusters have one zone.
fn zones() -> impl Strategy<Value = Vec<u64>> {
    prop_oneof![Just(1), 2..6u64].prop_flat_map(|zones| vec(0..zones, 3..=20))
}

/// Mostly few groups, which are faster to test and harder to balance.
fn groups() -> impl Strategy<Value = usize> {
    prop_oneof![7 => 1..=16usize, 1 => 17..=64usize]
}

/// Checks that each group with a quorum has left unusable nodes and crowded zones, if it can.
fn assert_repaired(cluster: &Cluster) {
    let usable = cluster.usable();
    for (id, group) in cluster.table.groups().iter().filter(|(id, _)| cluster.has_quorum(id)) {
        assert!(usable.contains(&group.leader) || usable.is_disjoint(&group.replicas));
        for &spare in usable.difference(&group.replicas) {
            for &node in &group.replicas {
                assert!(usable.contains(&node), "{id} is still on {node}");
                assert!(cluster.neighbours(group, node, node) <= cluster.neighbours(group, node, spare));
            }
        }
    }
}

/// Checks that replica counts differ by at most 1 within a zone. If that holds across zones, it must for leaders too.
fn assert_balanced(cluster: &Cluster) {
    let is_even = |counts: Vec<usize>, zone: Option<_>| {
        let is_in_zone = |id: &NodeId| zone.is_none_or(|zone| cluster.table.nodes()[id].zone == zone);
        let counts: Vec<_> =
            cluster.usable().into_iter().filter(is_in_zone).map(|id| counts[id.0 as usize - 1]).collect();
        counts.iter().all(|a| counts.iter().all(|b| a.abs_diff(*b) <= 1))
    };
    assert!(cluster.table.nodes().values().all(|node| is_even(cluster.replicas(), Some(node.zone))));
    assert!(!is_even(cluster.replicas(), None) || is_even(cluster.leaders(), None));
}

fn placement(cluster: &Cluster) -> Vec<BTreeSet<NodeId>> {
    cluster.table.groups().values().map(|group| group.replicas.clone()).collect()
}

fn distance(from: &[BTreeSet<NodeId>], to: &[BTreeSet<NodeId>]) -> usize {
    from.iter().zip(to).map(|(from, to)| to.difference(from).count()).sum()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_new_cluster_is_balanced_and_at_rest(zones in zones(), groups in groups(), replicas in 1..=5usize) {
        let cluster = Cluster::new(&zones, groups, replicas.min(zones.len()));
        assert_repaired(&cluster);
        assert_balanced(&cluster);
        assert_eq!(cluster.plan(), None);
    }

    #[test]
    fn the_controller_converges_after_faults(
        zones in zones(), groups in groups(), replicas in 1..=5usize, seed: u64,
        events in vec((0..7, 0..20usize, 0..4), 1..12),
    ) {
        let mut cluster = Cluster::new(&zones, groups, replicas.min(zones.len()));
        cluster.seed = seed;
        for (event, pick, steps) in events {
            let node = (pick % cluster.table.nodes().len()) as u64 + 1;
            let target = cluster.table.groups().values().find_map(|group| group.moving).map(|moving| moving.to.0);
            match event {
                0 => cluster.kill(node),
                1 => cluster.kill(target.unwrap_or(node)),
                2 => cluster.drain(node),
                3 => cluster.add(zones[pick % zones.len()]),
                4 => cluster.depose(),
                _ => _ = cluster.observed.silent_ms.pop_first(),
            }
            (0..steps).for_each(|_| _ = cluster.step());
        }
        cluster.settle();
        assert_repaired(&cluster);
        cluster.observed.silent_ms.clear();
        cluster.settle();
        assert_repaired(&cluster);
        assert_balanced(&cluster);
    }

    #[test]
    fn no_replica_moves_twice(zones in zones(), groups in groups(), added in vec(0..3u64, 0..4), drained in 0..3u64) {
        let mut cluster = Cluster::new(&zones, groups, 3);
        let before = placement(&cluster);
        added.into_iter().for_each(|zone| cluster.add(zone));
        (1..=drained).for_each(|node| cluster.drain(node));
        cluster.step();
        cluster.depose();
        assert_eq!(cluster.settle(), distance(&before, &placement(&cluster)));
    }

    #[test]
    fn a_join_moves_only_the_share_of_the_new_node(nodes in 3..20usize, groups in groups()) {
        let mut cluster = Cluster::new(&vec![0; nodes], groups, 3);
        cluster.add(0);
        assert_eq!(cluster.settle(), groups * 3 / (nodes + 1));
    }

    /// Compares the result with all 1000 placements of three groups on five nodes.
    #[test]
    fn no_placement_is_better_or_needs_fewer_moves(zones in vec(0..4u64, 6), first in 3..=6usize, drained in 1..=6u64) {
        let mut cluster = Cluster::new(&zones[..first], 3, 3);
        let (before, zones) = (placement(&cluster), &zones);
        zones[first..].iter().for_each(|zone| cluster.add(*zone));
        cluster.drain(drained);
        let moves = cluster.settle();
        let crowding = |groups: &[BTreeSet<NodeId>]| {
            let pairs = groups.iter().flat_map(|nodes| nodes.iter().flat_map(|a| nodes.iter().map(|b| [*a, *b])));
            let in_zones = pairs.filter(|[a, b]| zones[a.0 as usize - 1] == zones[b.0 as usize - 1]).count();
            let load = |id| groups.iter().filter(|nodes| nodes.contains(&NodeId(id))).count();
            (in_zones, (1..=6).map(|id| load(id).pow(2)).sum::<usize>())
        };
        let masks = (0..128u32).step_by(2).filter(|mask| mask.count_ones() == 3 && mask >> drained & 1 == 0);
        let nodes_of = |mask: u32| (1..=6).filter(|id| mask >> id & 1 == 1).map(NodeId).collect();
        let sets: Vec<BTreeSet<_>> = masks.map(nodes_of).collect();
        let all = (0..1000).map(|n| [n / 100, n / 10 % 10, n % 10].map(|digit| sets[digit].clone()));
        let best = all.map(|groups| (crowding(&groups), distance(&before, &groups))).min();
        assert_eq!(Some((crowding(&placement(&cluster)), moves)), best);
    }
}
