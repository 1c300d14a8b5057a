//! Tests links that are slow, but deliver often enough that no election timeout expires.

use bytes::Bytes;
use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::Change;
use raftdeck_scenario::messages::{Arrival, Traffic};
use raftdeck_sim::{Cluster, Control, Options};

/// A slow link delivers at this interval, which is below the shortest election timeout.
const STEP_US: u64 = 250_000;

fn elect(nodes: u64) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(Options::fault_free(nodes, 1)).unwrap();
    cluster.run_for(1_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    (cluster, leader)
}

fn submit(cluster: &mut Cluster) {
    if let Some(leader) = cluster.leader() {
        let job = NewJob { handler: "echo".into(), ..NewJob::default() };
        cluster.request(leader, Op::Submit(Submit::of(vec![job]))).unwrap();
    }
}

/// Submits a job in each step, while all links of the `slow` nodes are slow.
fn load(cluster: &mut Cluster, slow: &[NodeId], steps: usize) {
    run(cluster, slow, steps, submit);
}

fn run(cluster: &mut Cluster, slow: &[NodeId], steps: usize, act: fn(&mut Cluster)) {
    let ids = cluster.ids();
    let pairs = ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to)));
    let links = Vec::from_iter(pairs.filter(|(from, to)| from != to && (slow.contains(from) || slow.contains(to))));
    for _ in 0..steps {
        for &(from, to) in &links {
            cluster.clog(from, to, Traffic::All);
        }
        act(cluster);
        cluster.run_for(STEP_US).unwrap();
        for &(from, to) in &links {
            cluster.unclog(from, to, Arrival::Once);
        }
    }
}

#[test]
fn a_leader_behind_a_slow_link_hands_over_and_is_unfit_until_the_link_recovers() {
    for nodes in [3, 5] {
        let (mut cluster, old) = elect(nodes);
        // With five nodes, also slow down the node that is next in line.
        let slow = if nodes == 3 { vec![old] } else { vec![old, NodeId(old.0 % nodes + 1)] };
        load(&mut cluster, &slow, 32);
        let new = cluster.leader().unwrap();
        assert!(!slow.contains(&new), "{new} leads {nodes} nodes from behind a slow link");

        for _ in 0..60 {
            let before = cluster.acknowledged().len();
            load(&mut cluster, &slow, 1);
            assert_eq!(cluster.acknowledged().len(), before + 1);
            assert!(!cluster.replica(new).unwrap().raft().may_lead(old));
        }
        load(&mut cluster, &[], 16);
        assert!(cluster.replica(new).unwrap().raft().may_lead(old));
    }
}

#[test]
fn entries_that_commit_in_one_burst_do_not_hide_a_slow_link() {
    let (mut cluster, old) = elect(3);
    for _ in 0..12 {
        run(&mut cluster, &[old], 1, |cluster| {
            submit(cluster);
            cluster.run_for(10_000).unwrap();
            submit(cluster);
        });
        run(&mut cluster, &[old], 2, |_| {});
    }
    assert_ne!(cluster.leader().unwrap(), old);
}

#[test]
fn a_leader_stays_if_all_links_are_slow() {
    let (mut cluster, leader) = elect(3);
    let term = cluster.replica(leader).unwrap().raft().term();
    let all = cluster.ids();
    load(&mut cluster, &all, 60);
    assert_eq!(cluster.replica(leader).unwrap().raft().term(), term);
}

#[test]
fn a_leader_stays_if_all_links_become_slow_again_and_again() {
    let (mut cluster, leader) = elect(3);
    let term = cluster.replica(leader).unwrap().raft().term();
    let all = cluster.ids();
    for calm_steps in 14..18 {
        load(&mut cluster, &all, 24);
        load(&mut cluster, &[], calm_steps);
    }
    assert_eq!(cluster.replica(leader).unwrap().raft().term(), term);
}

#[test]
fn a_leader_stays_if_its_link_is_slow_only_for_a_moment() {
    let (mut cluster, leader) = elect(3);
    load(&mut cluster, &[leader], 8);
    load(&mut cluster, &[], 32);
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn a_leader_stays_while_it_measures_a_voter_that_its_majority_now_needs() {
    let (mut cluster, leader) = elect(3);
    // Slow commits start the pings.
    load(&mut cluster, &[leader], 8);
    cluster.cut(leader, NodeId(leader.0 % 3 + 1));
    load(&mut cluster, &[], 16);
    let node = NodeId(4);
    cluster.join(node).unwrap();
    cluster.control(leader, Control::Change(Change::Add { node, address: Bytes::new(), promote: true })).unwrap();
    load(&mut cluster, &[], 20);
    assert!(cluster.replica(leader).unwrap().raft().membership().is_voter(node));
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn a_leader_hands_over_if_a_majority_cannot_reach_its_api_port() {
    for (blocked, keeps_leading) in [(1, true), (2, false)] {
        let (mut cluster, old) = elect(3);
        for _ in 0..12 {
            for follower in cluster.ids().into_iter().filter(|id| *id != old).take(blocked) {
                cluster.fail_forward(follower, old);
            }
            cluster.run_for(3_000_000).unwrap();
        }
        assert_eq!(cluster.leader().unwrap() == old, keeps_leading);
    }
}

#[test]
fn a_node_does_not_lead_while_its_certificate_is_expired() {
    let (mut cluster, old) = elect(3);
    for is_expired in [true, false] {
        cluster.set_certificate_expired(old, is_expired);
        cluster.run_for(3_000_000).unwrap();
        let leader = cluster.leader().unwrap();
        assert_ne!(leader, old);
        cluster.control(leader, Control::Transfer(old)).unwrap();
        cluster.run_for(1_000_000).unwrap();
        assert_eq!(cluster.leader() == Some(old), !is_expired);
    }
}
