//! Tests that the audit log records each change and its outcome, even if the caller or the leader fails.

use futures_util::future::try_join_all;
use raftdeck_shared::wire;
use raftdeck_test_support::cluster::Cluster;
use serde_json::Value;

use super::TIMEOUT;

fn entries(cluster: &Cluster, options: &[&str]) -> Vec<Value> {
    let output = cluster.call(&[&["audit", "--json"], options].concat());
    output.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn requests(entries: &[Value]) -> Vec<&str> {
    entries.iter().map(|entry| entry["text"].as_str().unwrap().split_once(" to ").unwrap().1).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_outlasts_its_caller_and_its_leader() {
    // The stalled disks must cause no election.
    let cluster = Cluster::start(3, "");
    cluster.run("submit bench x --queue mail");
    cluster.run("cancel --queue mail");
    for node in &cluster.file.nodes {
        cluster.run(&format!("disk {} --stall 1s --for 60s", node.name));
    }
    let leader = cluster.wait_for_leader().await;
    let mut jobs = cluster.jobs(&leader.name);
    tokio::select! {
        _ = jobs.pause_queue(wire::PauseQueueRequest { queue: "mail".into(), paused: true, ..Default::default() }) => {}
        _ = cluster.node_until(leader.node, "the entry", |status| status.last > leader.last) => {}
    }
    cluster.run("heal");
    cluster.until("audit", "pause queue mail").await;
    cluster.run(&format!("kill {} --hard", leader.name));
    cluster.run("resume mail");
    let kept = entries(&cluster, &["--match", "mail"]);
    assert_eq!(Vec::from_iter(kept.iter().map(|entry| &entry["outcome"])), ["begun", "done", "done", "done"]);
    assert_eq!(requests(&kept[2..]), ["pause queue mail", "resume queue mail"]);
    cluster.run(&format!("restart {}", leader.name));
    assert_eq!(requests(&entries(&cluster, &["--match", "on its machine"])), ["kill --hard", "restart"]);
}

#[tokio::test]
async fn entries_have_arguments_and_outcomes_and_are_found_behind_many_events() {
    let cluster = Cluster::with_tls(1);
    cluster.run("submit echo x --wait");
    cluster.run("keys put a/b c");
    let expected = [
        ("cancel 99", "cancel job 99: refused: there is no job 99"),
        ("retry 99 --force", "retry job 99 (force=true): refused: there is no job 99"),
        ("schedule remove nope", "remove schedule nope: refused: there is no schedule nope"),
        ("purge 1", "delete 1 finished jobs (ids=1)"),
        ("limit q --running 1", "set the limits of queue q (running=1)"),
        ("limit q --none", "set the limits of queue q (limits=none)"),
        ("keys delete a/ --prefix", "call DeleteRange() (prefix=a/): 1 deleted"),
    ];
    for (line, _) in expected {
        cluster.call(&Vec::from_iter(line.split(' ')));
    }
    let client = cluster.client(None);
    let event = wire::EventRequest { name: "e".into(), ..Default::default() };
    try_join_all((0..300).map(|_| client.call(event.clone(), TIMEOUT))).await.unwrap();
    // From here on, only the state database has the entries.
    cluster.run("snapshot n1");
    cluster.run("restart n1");
    cluster.run("jobs");
    assert!(cluster.run("audit").contains(expected[0].1));
    let all = entries(&cluster, &["--user", "admin", "--since", "1h", "-n", "1000"]);
    assert_eq!(requests(&all[..7]), expected.map(|(_, entry)| entry));
    assert_eq!(entries(&cluster, &["--outcome", "refused"]), all[..3]);
    assert_eq!(entries(&cluster, &["-n", "2", "--before", all[5]["id"].as_str().unwrap()]), all[3..5]);
    assert_eq!(entries(&cluster, &["--match", "EVENT", "-n", "1000"]).len(), 300);
    assert_eq!(entries(&cluster, &["--until", "1h"]).len(), 0);
}

#[tokio::test]
async fn each_change_of_members_is_recorded_once_also_if_it_removes_the_leader() {
    let cluster = Cluster::start(3, "");
    cluster.run("add n4");
    let leader = cluster.wait_for_leader().await.name;
    let follower = if leader == "n1" { "n2" } else { "n1" };
    cluster.run(&format!("remove {follower}"));
    cluster.run(&format!("remove {leader}"));
    cluster.run("submit echo afterwards");

    let entries = entries(&cluster, &[]);
    let outcomes = |request: &str| {
        let matching = entries.iter().filter(|entry| entry["request"].get(request).is_some());
        Vec::from_iter(matching.map(|entry| entry["outcome"].as_str().unwrap()))
    };
    assert_eq!(outcomes("add_member"), ["done"], "{entries:?}");
    assert_eq!(outcomes("remove_member"), ["done", "done"], "{entries:?}");
}
