//! Tests that a leader never hands over to a follower that must not lead, whatever causes the handover.

use std::fs;

use raftdeck_shared::wire::NodeStatus;
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};

use super::{TIMEOUT, stopping::terminate};

/// `first_choice` is the index of the follower that would normally take over when the logs are equal.
async fn passes_over_a_full_disk(first_choice: usize, cause: impl FnOnce(&Cluster, &NodeStatus)) {
    let cluster = Cluster::with_options("--nodes 3 --enable-faults");
    let leader = cluster.wait_for_leader().await;
    let names = Vec::from_iter(cluster.file.nodes.iter().map(|node| &node.name));
    let mut followers = Vec::from_iter((0..3).filter(|place| *names[*place] != leader.name));
    let full = names[followers.remove(first_choice)];
    cluster.wait_until_equal().await;
    cluster.run(&format!("disk {full} --low --for 10m"));
    let is_low = |status: &NodeStatus| status.problems.iter().any(|problem| problem.kind == "low_disk");
    cluster.statuses_until("the full disk", |statuses| statuses.iter().any(is_low)).await;
    let refusal = async || wanted(cluster.call(&["transfer", full]), |output| output.err.contains("cannot lead"));
    wait_for("the leader to know of the disk", TIMEOUT, refusal).await;

    cause(&cluster, &leader);
    let line = format!("{} hands leadership over", leader.name);
    let log = cluster.data(followers[0]).join("node.log");
    wait_for("the handover", TIMEOUT, async || wanted(fs::read_to_string(&log)?, |log| log.contains(&line))).await;
}

#[tokio::test]
async fn when_it_stops() {
    passes_over_a_full_disk(1, |_, leader| terminate(leader.pid)).await;
}

#[tokio::test]
async fn when_its_clock_is_wrong() {
    passes_over_a_full_disk(0, |cluster, leader| {
        cluster.run(&format!("clock {} --offset 10m", leader.name));
    })
    .await;
}

#[tokio::test]
async fn when_it_is_removed() {
    passes_over_a_full_disk(1, |cluster, leader| {
        cluster.run(&format!("remove --force {}", leader.name));
    })
    .await;
}
