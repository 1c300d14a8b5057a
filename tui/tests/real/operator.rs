//! Commands for jobs and queues, with real processes.

use std::time::Duration;

use raftdeck_shared::{
    client::channel,
    describe::describe,
    wire::{
        NodeStatus, Observation, ObserveRequest, admin_client::AdminClient, observation::What, observe_event::Event,
    },
};
use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The entry of a queue in `queues --json`.
fn queue(cluster: &Cluster, name: &str) -> Value {
    let reply = cluster.call(&["queues", "--json"]).json();
    let queues = reply["queues"].as_array().unwrap();
    queues.iter().find(|queue| queue["name"] == name).cloned().unwrap_or_default()
}

async fn wait_for_state(cluster: &Cluster, id: &str, state: &str) {
    wait_for(&format!("job {id} to be {state}"), TIMEOUT, async || {
        wanted(cluster.call(&["job", id, "--json"]).json(), |job| job["state"] == state)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_queue_stays_paused_when_all_nodes_are_killed() {
    let cluster = Cluster::start(3, "");
    assert_eq!(cluster.call(&["pause", "mail", "--json"]).json()["changed"], true);
    for _ in 0..3 {
        cluster.call(&["submit", "echo", "x", "--queue", "mail", "--json"]).json();
    }
    // Every node has an executor that waits for jobs: a later job has run, the paused ones have not.
    let other = cluster.call(&["submit", "echo", "y", "--wait", "--json"]).json();
    assert_eq!((&other["id"], &other["state"]), (&4.into(), &"completed".into()));
    let statuses = cluster.wait_until_equal().await;
    kill_9(statuses.iter().map(|s: &NodeStatus| s.pid));
    cluster.statuses_until("all nodes to stop", <[_]>::is_empty).await;
    cluster.up();
    cluster.wait_for_leader().await;
    let before = cluster.call(&["submit", "echo", "z", "--wait", "--json"]).json();
    assert_eq!(before["state"], "completed");
    let paused = queue(&cluster, "mail");
    assert_eq!((&paused["paused"], &paused["available"], &paused["completed"]), (&true.into(), &3.into(), &0.into()));
    assert_eq!(cluster.call(&["resume", "mail", "--json"]).json()["changed"], true);
    for id in ["1", "2", "3"] {
        wait_for_state(&cluster, id, "completed").await;
    }
    assert_eq!(queue(&cluster, "mail")["paused"], false);
    cluster.wait_until_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discarded_jobs_are_found_and_retried_with_their_ids_and_their_history() {
    let cluster = Cluster::start(3, "");
    for error in ["port 1 is closed", "port 2 is closed", "no such file"] {
        cluster.call(&["submit", "fail", error, "--max-attempts", "1", "--json"]).json();
    }
    for id in ["1", "2", "3"] {
        wait_for_state(&cluster, id, "discarded").await;
    }
    let summary = cluster.call(&["jobs", "--state", "discarded", "--summary", "--json"]).json();
    let groups = summary["groups"].as_array().unwrap().iter().map(|group| group["jobs"].as_u64());
    assert_eq!((summary["jobs"].as_u64(), groups.collect::<Vec<_>>()), (Some(3), vec![Some(2), Some(1)]));
    assert_eq!(cluster.call(&["retry", "1", "--json"]).json()["id"], 1);
    // It fails again, with one more attempt and its old history.
    wait_for("job 1 to fail again", TIMEOUT, async || {
        let job = cluster.call(&["job", "1", "--json"]).json();
        wanted(job, |job| {
            job["state"] == "discarded" && job["attempt"] == 2 && job["history"][0]["what"] == "submitted"
        })
    })
    .await;
    cluster.call(&["pause", "default"]);
    let retried = cluster.call(&["retry", "--error", "is closed", "--json"]).json();
    assert_eq!((&retried["retried"], &retried["skipped"]), (&2.into(), &0.into()));
    let counts = queue(&cluster, "default");
    assert_eq!((&counts["available"], &counts["discarded"]), (&2.into(), &1.into()));
    // The state databases agree with the log after a restart.
    cluster.call(&["restart", "--rolling"]);
    cluster.wait_until_equal().await;
    assert_eq!(cluster.call(&["purge", "3", "--json"]).json()["purged"], 1);
    assert_eq!(cluster.call(&["job", "3"]).err, "error: there is no job 3\n");
    cluster.call(&["resume", "default"]);
    let later = cluster.call(&["submit", "echo", "x", "--delay", "1h", "--json"]).json()["id"].to_string();
    assert_eq!(cluster.call(&["retry", &later, "--json"]).json()["state"], "available");
    wait_for_state(&cluster, &later, "completed").await;
    let output = cluster.call(&["retry", &later]);
    let line = format!("error: job {later} is completed: there is nothing to retry\n");
    assert_eq!((output.code, output.err), (1, line));
}

#[test]
fn a_repeated_key_prints_the_job_as_it_is_now() {
    let cluster = Cluster::start(1, "");
    let submit = ["submit", "echo", "x", "--idempotency-key", "k", "--json"];
    let first = cluster.call(&[&submit[..], &["--wait"]].concat()).json();
    let again = cluster.call(&submit).json();
    assert_eq!((&again["id"], &again["state"]), (&first["id"], &"completed".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_deletes_finished_jobs_on_every_node() {
    let cluster = Cluster::start(3, "");
    let ids = ["mail", "other"].map(|queue| {
        cluster.call(&["submit", "echo", "x", "--queue", queue, "--wait", "--json"]).json()["id"].to_string()
    });
    let jobs = || cluster.call(&["jobs", "--json"]).json()["jobs"].as_array().unwrap().len();
    cluster.call(&["purge", "--queue", "mail", "--state", "completed", "--older-than", "1h", "--json"]).json();
    assert_eq!(jobs(), 2, "no job is that old");
    cluster.call(&["purge", "--queue", "mail", "--state", "completed", "--json"]).json();
    wait_for("the job to be deleted", TIMEOUT, async || wanted(jobs(), |jobs| *jobs == 1)).await;
    cluster.wait_until_equal().await;
    let leader = cluster.wait_for_leader().await.name;
    let next = if leader == "n1" { "n2" } else { "n1" };
    cluster.call(&["transfer", next, "--json"]).json();
    assert_eq!(cluster.call(&["job", &ids[0]]).err, format!("error: there is no job {}\n", ids[0]));
    assert_eq!(cluster.call(&["job", &ids[1], "--json"]).json()["state"], "completed");
    assert_eq!(queue(&cluster, "mail")["completed"], 1, "the counts include purged jobs");
}

#[test]
fn a_restart_without_a_binary_stops_no_node() {
    let cluster = Cluster::start(1, "");
    let node = || cluster.call(&["status", "--json"]).json()["nodes"][0].clone();
    let before = node();
    assert_eq!(before["version"], env!("CARGO_PKG_VERSION"));
    let restart = cluster.command(&["restart", "--rolling"]).env("RAFTDECK_NODE_PROGRAM", "/nowhere").output().unwrap();
    assert_eq!(restart.stderr, b"error: RAFTDECK_NODE_PROGRAM=/nowhere is not an executable file\n");
    assert_eq!(node()["pid"], before["pid"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_requests_of_operators_are_logged_and_observed_with_their_sender() {
    let cluster = Cluster::start(1, "");
    for command in [&["pause", "mail"][..], &["snapshot", "n1"], &["disk", "n1", "--low", "--for", "1m"], &["heal"]] {
        assert_eq!(cluster.call(command).code, 0, "{command:?}");
    }
    let mut admin = AdminClient::new(channel(&cluster.file.nodes[0].api.to_string()).unwrap());
    let all = ObserveRequest { from_seq: Some(0), ..Default::default() };
    let mut events = admin.observe(all).await.unwrap().into_inner();
    let mut seen = Vec::new();
    while seen.len() < 4 {
        let event = tokio::time::timeout(TIMEOUT, events.message()).await.expect("more requests").unwrap().unwrap();
        let Some(Event::Observations(observations)) = event.event else { continue };
        let is_request = |observation: &Observation| matches!(observation.what, Some(What::Operator(_)));
        let requests = observations.list.into_iter().filter(is_request);
        seen.extend(requests.filter_map(|request| describe(&request, &|node| node.to_string())));
    }
    let log = std::fs::read_to_string(cluster.path("n1/node.log")).unwrap();
    let requests =
        ["pause queue mail", "compact its log", "inject a fault: low disk space (for_ms=60000)", "heal faults"]
            .iter()
            .zip(&seen);
    for (request, seen) in requests {
        assert!(seen.starts_with("127.0.0.1:") && seen.ends_with(&format!(" asked n1 to {request}")), "{seen}");
        assert!(log.contains(seen), "{seen}: {log}");
    }
}
