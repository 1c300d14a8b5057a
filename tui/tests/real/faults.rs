//! Every kind of fault with real processes: it has an effect, which is measured, and no job is lost.

use std::{
    fs,
    time::{Duration, Instant},
};

use raftdeck_shared::{
    ids::JobId,
    wire::{self, FaultEnd, JobState, LinkState, NewJob, Role},
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, kill_9},
    wait::{wait_for, wanted},
};
use serde_json::Value;

use super::{
    TIMEOUT,
    members::{Load, check},
};

/// No worker runs these jobs.
const LATER: &str = "[handlers.later]\nexternal = true\n";

fn assert_ok(output: &CallOutput) {
    assert_eq!((output.code, output.err.as_str()), (0, ""), "{output:?}");
}

fn names(cluster: &Cluster) -> Vec<String> {
    cluster.file.nodes.iter().map(|node| node.name.clone()).collect()
}

/// Calls `link` for each pair of nodes.
fn on_all_links(cluster: &Cluster, options: &[&str]) {
    let names = names(cluster);
    for (place, a) in names.iter().enumerate() {
        for b in &names[place + 1..] {
            assert_ok(&cluster.call(&[&["link", a.as_str(), b.as_str()][..], options].concat()));
        }
    }
}

/// The sum of a measured number over all listed faults of one kind.
fn measured(cluster: &Cluster, kind: &str, number: &str) -> u64 {
    let listed: Value = cluster.call(&["faults", "--json"]).json();
    let faults = listed["faults"].as_array().unwrap().iter().filter(|fault| fault["kind"] == kind);
    faults.map(|fault| fault["measured"][number].as_u64().unwrap()).sum()
}

async fn node(cluster: &Cluster, id: u64) -> Option<wire::NodeStatus> {
    cluster.status(id as usize - 1).await.ok()
}

async fn another_leader(cluster: &Cluster, old: &wire::NodeStatus) -> wire::NodeStatus {
    cluster.leader_until("another leader", |leader| leader.term > old.term && leader.node != old.node).await
}

fn later() -> NewJob {
    NewJob { handler: "later".into(), payload: "x".into(), ..Default::default() }
}

/// Ends the load and asserts that each acknowledged job exists once, and that all nodes are equal.
async fn assert_nothing_lost(cluster: &Cluster, load: Load) {
    let (acknowledged, unknown) = load.end().await;
    assert_ok(&cluster.call(&["heal"]));
    cluster.wait_until_equal().await;
    check(cluster, acknowledged, unknown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_receives_no_messages_steps_down() {
    let cluster = Cluster::start(3, LATER);
    let load = Load::start(&cluster, 2);
    load.some_more(20).await;
    let old = cluster.wait_for_leader().await;
    let others: Vec<String> = names(&cluster).into_iter().filter(|name| *name != old.name).collect();
    assert_ok(&cluster.call(&["cut", &others.join(","), "/", &old.name, "--one-way"]));
    another_leader(&cluster, &old).await;
    // Its followers still received its heartbeats, so it stepped down by itself.
    let deposed = cluster.node_until(old.node, "its step down", |status| status.role() != Role::Leader).await;
    assert!(measured(&cluster, "one-way cut", "dropped") > 0);
    assert!(deposed.faults.is_empty(), "the fault is at the nodes whose messages are dropped");
    load.some_more(20).await;
    assert_nothing_lost(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_links_slow_each_commit_and_lose_no_job() {
    let cluster = Cluster::start(3, LATER);
    let client = cluster.client(None);
    let mut ids = vec![client.submit(later(), TIMEOUT).await.unwrap().id];
    on_all_links(&cluster, &["--delay", "50ms", "--jitter", "5ms"]);
    for _ in 0..5 {
        let start = Instant::now();
        ids.push(client.submit(later(), TIMEOUT).await.unwrap().id);
        // A commit needs a message to a follower and its answer.
        assert!(start.elapsed() >= Duration::from_millis(100), "committed after {:?}", start.elapsed());
    }
    let (delayed, us) = (measured(&cluster, "link", "delayed"), measured(&cluster, "link", "delayed_us"));
    assert!(delayed > 0 && us / delayed >= 50_000, "{delayed} messages, {us} us");
    assert_eq!(measured(&cluster, "link", "dropped"), 0);
    assert_ok(&cluster.call(&["heal"]));
    cluster.wait_until_equal().await;
    for id in ids {
        assert_eq!(client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap().state(), JobState::Available);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_duplicated_and_reordered_messages_lose_no_job() {
    let cluster = Cluster::start(3, LATER);
    let load = Load::start(&cluster, 4);
    on_all_links(&cluster, &["--loss", "10%", "--duplicate", "20%", "--reorder", "20%"]);
    load.some_more(100).await;
    for number in ["dropped", "duplicated", "reordered"] {
        assert!(measured(&cluster, "link", number) > 0, "{number}");
    }
    assert_nothing_lost(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_commit_without_the_slow_disk_of_the_leader() {
    let cluster = Cluster::start(3, LATER);
    let load = Load::start(&cluster, 2);
    let leader = cluster.wait_for_leader().await;
    assert_ok(&cluster.call(&["disk", &leader.name, "--stall", "100ms"]));
    load.some_more(50).await;
    wait_for("the end of a stall", TIMEOUT, async || {
        wanted(measured(&cluster, "disk stall", "longest_stall_ms"), |ms| *ms >= 100)
    })
    .await;
    assert!(measured(&cluster, "disk stall", "stalls") > 0);
    assert_nothing_lost(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_stalls_is_replaced() {
    let cluster = Cluster::start(3, LATER);
    let load = Load::start(&cluster, 2);
    load.some_more(20).await;
    let old = cluster.wait_for_leader().await;
    assert_ok(&cluster.call(&["disk", &old.name, "--stall", "10m"]));
    another_leader(&cluster, &old).await;
    load.some_more(20).await;
    let behind = node(&cluster, old.node).await.unwrap();
    assert!(behind.durable < behind.commit, "its disk is still stalled: {} of {}", behind.durable, behind.commit);
    assert_nothing_lost(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_disk_ends_its_node_and_loses_no_job() {
    let cluster = Cluster::start(3, LATER);
    let load = Load::start(&cluster, 2);
    for (verb, cause) in
        [("--full", "database or disk is full (by fault 1)"), ("--fail-fsync", "fsync failed (by fault 1)")]
    {
        let leader = cluster.wait_for_leader().await;
        assert_ok(&cluster.call(&["disk", &leader.name, verb]));
        another_leader(&cluster, &leader).await;
        wait_for("the node to end", TIMEOUT, async || {
            wanted(raftdeck_shared::system::started(leader.pid), Option::is_none)
        })
        .await;
        let log = cluster.path(&leader.name).join("node.log");
        let log = fs::read_to_string(&log).unwrap_or_else(|e| panic!("{}: {e}", log.display()));
        assert!(log.contains(&format!("log.db: {cause}")), "{log}");
        load.some_more(20).await;
        cluster.up();
    }
    assert_nothing_lost(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_leader_is_replaced_and_returns_as_a_follower() {
    let cluster = Cluster::start(3, LATER);
    let load = Load::start(&cluster, 2);
    load.some_more(20).await;
    let old = cluster.wait_for_leader().await;
    // The fault ends by itself.
    assert_ok(&cluster.call(&["freeze", &old.name, "--for", "5s"]));
    let new = another_leader(&cluster, &old).await;
    let frozen = node(&cluster, old.node).await.expect("a frozen node still reports its status");
    assert_eq!(
        (frozen.role(), frozen.term, frozen.faults.len()),
        (Role::Leader, old.term, 1),
        "it does not know of the new leader"
    );
    load.some_more(20).await;
    let follows = |s: &wire::NodeStatus| s.role() == Role::Follower && s.term >= new.term && s.leader != 0;
    let back = cluster.node_until(old.node, "a follower again", follows).await;
    let ended = &back.ended_faults[0];
    assert_eq!((back.faults.len(), ended.end()), (0, FaultEnd::Expired));
    let frozen_ms = ended.effect.unwrap().stalled_ms;
    assert!(frozen_ms >= 250, "a new leader was elected, but the node was frozen for {frozen_ms} ms only");
    assert_nothing_lost(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_wrong_hands_over_and_delays_keep_their_length() {
    let cluster = Cluster::start(3, "");
    let client = cluster.client(None);
    let after = |delay_ms| NewJob { handler: "echo".into(), payload: "x".into(), delay_ms, ..Default::default() };
    let late = client.submit(after(240_000), TIMEOUT).await.unwrap();
    let leader = cluster.wait_for_leader().await;
    assert_ok(&cluster.call(&["clock", &leader.name, "--offset", "5m"]));
    cluster.leader_until("another leader", |new| new.name != leader.name).await;
    assert!(measured(&cluster, "clock", "readings") > 0);
    let soon = client.submit(after(500), TIMEOUT).await.unwrap();
    let state = async |id| client.get(JobId(id), 0, TIMEOUT).await.ok()?.job.map(|job| job.state());
    let ran = async || wanted(state(soon.id).await, |state| *state == Some(JobState::Completed));
    wait_for("the job to run", TIMEOUT, ran).await;
    assert_eq!(state(late.id).await, Some(JobState::Scheduled), "the wrong clock must not end its delay");
}

/// Regression: the leader gave a job to the waiting claim of a dead worker, and it returned half a minute later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_job_goes_to_the_worker_of_a_dead_node() {
    let cluster = Cluster::start(3, "");
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.file.nodes.iter().find(|node| node.id.0 != leader.node).unwrap();
    cluster.call(&["kill", &follower.name, "--json"]).json();
    wait_for("the leader to notice", TIMEOUT, async || {
        let peers = cluster.wait_for_leader().await.peers;
        wanted(peers, |peers| peers.iter().any(|peer| peer.node == follower.id.0 && peer.link() == LinkState::Down))
    })
    .await;
    for _ in 0..6 {
        let job = cluster.call(&["submit", "echo", "x", "--wait", "--json"]).json();
        assert_eq!(job["state"], "completed");
    }
}

#[test]
fn the_scenarios_that_are_listed_for_real_nodes_hold_on_them() {
    let cluster = Cluster::start(5, "");
    let listed = cluster.call(&["scenario", "--json"]).json();
    let real: Vec<_> =
        listed.as_array().unwrap().iter().filter(|scenario| scenario["runs_on"] != "simulator").collect();
    assert!(!real.is_empty());
    for scenario in real {
        assert_eq!(cluster.call(&["scenario", scenario["name"].as_str().unwrap(), "--json"]).json()["ok"], true);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scenario_damages_no_files_while_faults_are_off() {
    let cluster = Cluster::with_options("--nodes 3 --tls");
    kill_9([cluster.status(2).await.unwrap().pid]);
    let file = cluster.path("damage.scn");
    for statement in ["flip n1", "flip n3", "wipe n1", "wipe n3", "lose n3"] {
        fs::write(&file, format!("cluster 3\n{statement}\n")).unwrap();
        let output = cluster.call(&["scenario", file.to_str().unwrap()]);
        assert!(output.code == 1 && output.err.contains("fault injection is off"), "{statement}: {output:?}");
        assert!(cluster.data(2).join("log.db").exists(), "{statement}");
    }
}

#[test]
fn a_built_in_scenario_for_the_simulator_wipes_no_real_node() {
    let cluster = Cluster::start(3, "");
    let output = cluster.call(&["scenario", "empty_nodes_start_no_second_cluster"]);
    assert!(output.code == 1 && output.err.contains("run `raftdeck sim "), "{output:?}");
}
