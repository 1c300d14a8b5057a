//! The controller against a model cluster.

mod model;
mod properties;

use model::{Cluster, DEAD_AFTER};
use raftdeck_placement::{Refusal, State, Zone};
use raftdeck_raft::NodeId;
use raftdeck_types::Millis;

/// The nodes from which replicas are moving.
fn sources(cluster: &Cluster) -> Vec<u64> {
    cluster.table.groups().values().filter_map(|group| group.moving).map(|moving| moving.from.0).collect()
}

#[test]
fn eight_nodes_lose_one_gain_two_and_drain_one() {
    let mut cluster = Cluster::new(&[0; 8], 16, 3);
    let mut after = |change: fn(&mut Cluster)| {
        change(&mut cluster);
        let (moves, transfers) = (cluster.settle(), std::mem::take(&mut cluster.transfers));
        format!("{moves} moves to {:?}, {transfers} transfers to {:?}", cluster.replicas(), cluster.leaders())
    };
    assert_eq!(after(|_| {}), "0 moves to [6, 6, 6, 6, 6, 6, 6, 6], 0 transfers to [2, 2, 2, 2, 2, 2, 2, 2]");
    assert_eq!(
        after(|cluster| cluster.kill(8)),
        "6 moves to [7, 6, 7, 7, 7, 7, 7, 0], 2 transfers to [2, 3, 2, 2, 2, 3, 2, 0]"
    );
    assert_eq!(
        after(|cluster| (0..2).for_each(|_| cluster.add(0))),
        "10 moves to [5, 5, 5, 5, 6, 6, 6, 0, 5, 5], 3 transfers to [2, 2, 2, 2, 2, 2, 2, 0, 1, 1]"
    );
    assert_eq!(
        after(|cluster| cluster.drain(1)),
        "5 moves to [0, 6, 6, 6, 6, 6, 6, 0, 6, 6], 5 transfers to [0, 2, 2, 2, 2, 2, 2, 0, 2, 2]"
    );
}

#[test]
fn a_node_is_replaced_after_the_set_time_and_used_again_when_it_returns() {
    let mut cluster = Cluster::new(&[0; 4], 4, 3);
    cluster.kill(1);
    (0..DEAD_AFTER).for_each(|_| _ = cluster.step());
    assert_eq!((cluster.moves, cluster.leaders()[0]), (0, 0));
    cluster.step();
    assert_eq!(sources(&cluster), [1, 1]);
    cluster.depose();
    assert_eq!(cluster.table.nodes()[&NodeId(1)].state, State::Dead, "a new controller does not wait again");
    assert_eq!((cluster.settle(), cluster.replicas()), (3, vec![0, 4, 4, 4]));
    cluster.observed.silent_ms.clear();
    assert_eq!((cluster.settle(), cluster.replicas()), (3, vec![3; 4]));
}

#[test]
fn repair_waits_for_a_spare_node_and_comes_before_drain() {
    let mut cluster = Cluster::new(&[0; 3], 4, 3);
    cluster.drain(1);
    cluster.kill(3);
    assert_eq!(cluster.settle(), 0);
    cluster.add(0);
    assert_eq!((cluster.settle(), cluster.replicas()), (4, vec![4, 4, 0, 4]));
}

#[test]
fn urgent_moves_get_a_busy_target_first() {
    for (dead, expected) in [(Some(3), [3, 3]), (None, [2, 2])] {
        // Three nodes share a zone, so their replicas can only move to the new node in it.
        let mut cluster = Cluster::new(&[0, 0, 0, 1, 2], 18, 3);
        cluster.observed.silent_ms.extend(dead.map(|node| (NodeId(node), Millis(DEAD_AFTER))));
        cluster.drain(2);
        if dead.is_some() {
            cluster.drain(1);
        }
        cluster.add(0);
        cluster.step();
        assert_eq!(sources(&cluster), expected);
    }
}

#[test]
fn a_move_whose_target_dies_is_abandoned() {
    let mut cluster = Cluster::new(&[0; 3], 4, 3);
    cluster.add(0);
    cluster.table.apply(cluster.plan().unwrap()).unwrap();
    assert_eq!(sources(&cluster).len(), 2);
    cluster.kill(4);
    assert_eq!((cluster.settle(), sources(&cluster), cluster.replicas()), (0, vec![], vec![4, 4, 4, 0]));
}

#[test]
fn any_change_of_the_table_makes_an_order_stale() {
    let changes: [fn(&mut Cluster); 3] = [|c| c.add(0), |c| c.drain(4), |c| _ = c.step()];
    for change in changes {
        let mut cluster = Cluster::new(&[0; 3], 4, 3);
        cluster.add(0);
        let order = cluster.plan().unwrap();
        change(&mut cluster);
        let refusal = cluster.table.apply(order).unwrap_err();
        assert_eq!(refusal.to_string(), "the order is for epoch 1, the table has epoch 2");
    }
}

#[test]
fn a_node_is_added_once_and_drained_only_if_it_exists() {
    let mut table = Cluster::new(&[0; 3], 1, 3).table;
    assert_eq!(table.add(NodeId(3), Zone(1)), Err(Refusal::NodeExists(NodeId(3))));
    assert_eq!(table.drain(NodeId(4)), Err(Refusal::NoNode(NodeId(4))));
}
