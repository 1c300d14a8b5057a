//! Tests that a stopping node lets its jobs finish, and returns unfinished ones without using up an attempt.

use std::{collections::BTreeSet, fs, sync::Arc, time::Duration};

use raftdeck_shared::{
    ids::JobId,
    wire::{self, NewJob},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};
use rustix::process::{Pid, Signal, kill_process};

use super::TIMEOUT;

/// The program of `gated` logs its pid, and ends when the file in its payload exists.
fn with_drain(nodes: u16, drain_ms: u64, settings: &str) -> Cluster {
    let script = r#"echo $$ >&2; read -r gate; until [ -e "$gate" ]; do sleep 0.05; done"#;
    let executor = format!("[executor]\nlease_ms = 30000\nconcurrency = 1\ndrain_ms = {drain_ms}");
    Cluster::start(nodes, &format!("[handlers.gated]\ncommand = ['sh', '-c', '{script}']\n{executor}\n{settings}"))
}

async fn job(cluster: &Cluster, id: u64) -> wire::Job {
    cluster.client(None).get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap()
}

/// Submits a job, and returns its id and the pid of its program.
async fn begin_job(cluster: &Cluster, attempts: u32) -> (u64, u32) {
    let id = cluster.run(&format!("submit gated {} --max-attempts {attempts}", cluster.path("gate").display()));
    let id = id.trim().parse().unwrap();
    let pid = async || Ok(job(cluster, id).await.progress.ok_or("no log")?.log[0].parse::<u32>()?);
    (id, wait_for("the program", TIMEOUT, pid).await)
}

pub(super) fn terminate(pid: u32) {
    kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), Signal::TERM).unwrap();
}

fn history(job: &wire::Job) -> Vec<&str> {
    job.history.iter().map(|event| &*event.what).collect()
}

#[tokio::test]
async fn nodes_that_stop_together_keep_their_quorum_until_the_last_job_has_finished() {
    for settings in ["", "[groups]\ncount = 3\n"] {
        stop_together(with_drain(3, 60_000, settings)).await;
    }
}

async fn stop_together(cluster: Cluster) {
    let (id, _) = begin_job(&cluster, 1).await;
    let mut down = cluster.command(&["down"]).stdout(std::process::Stdio::null()).spawn().unwrap();
    cluster
        .statuses_until("one node that finishes its job", |all| {
            all.iter().filter(|node| node.finishing_jobs).count() == 1
        })
        .await;
    fs::write(cluster.path("gate"), "").unwrap();
    assert!(down.wait().unwrap().success());
    cluster.up();
    assert_eq!(history(&job(&cluster, id).await), ["submitted", "claimed", "completed"]);
}

#[tokio::test]
async fn a_job_that_takes_too_long_is_given_back_without_an_attempt() {
    for (drain_ms, stop) in [(200, "restart n1"), (60_000, "down --now")] {
        let cluster = with_drain(1, drain_ms, "");
        begin_job(&cluster, 2).await;
        assert!(!cluster.run(stop).contains("killed"));
        fs::write(cluster.path("gate"), "").unwrap();
        cluster.up();
        cluster.until("job 1", "completed").await;
        assert_eq!(history(&job(&cluster, 1).await), ["submitted", "claimed", "released", "claimed", "completed"]);
        assert_eq!(job(&cluster, 1).await.attempt, 1);
    }
}

/// With its default `KillMode`, systemd signals both processes.
#[tokio::test]
async fn a_program_that_is_signalled_together_with_its_node_does_not_fail() {
    let cluster = with_drain(1, 60_000, "");
    let (node, program) = (cluster.wait_for_leader().await.pid, begin_job(&cluster, 2).await.1);
    [program, node].into_iter().for_each(terminate);
    cluster.run("down");
    cluster.up();
    assert_eq!(history(&job(&cluster, 1).await)[..3], ["submitted", "claimed", "released"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_under_load_fails_no_submit_and_costs_no_job_an_attempt() {
    let cluster = Arc::new(Cluster::start(3, "[executor]\nlease_ms = 5000\n"));
    let restarts = tokio::task::spawn_blocking({
        let cluster = Arc::clone(&cluster);
        move || [(); 2].map(|()| cluster.call(&["restart", "--rolling", "--json"]).json())
    });
    let (client, mut count) = (cluster.client(None), 0);
    while !restarts.is_finished() {
        let job = NewJob { handler: "sleep".into(), payload: "20".into(), max_attempts: Some(1), ..NewJob::default() };
        count += client.submit_bulk(vec![job; 4], TIMEOUT).await.unwrap().len() as u64;
        tokio::time::sleep(Duration::from_millis(15)).await;
    }
    let restarts = restarts.await.unwrap();
    let nodes = restarts.iter().flat_map(|restart| restart["nodes"].as_array().unwrap());
    let pids: BTreeSet<_> = nodes.map(|node| node["pid"].as_u64()).collect();
    assert_eq!(pids.len(), 6, "{restarts:?}");
    let drained = async || wanted(cluster.wait_for_leader().await, |leader| leader.live_jobs == 0);
    let queue = wait_for("all jobs", 3 * TIMEOUT, drained).await.queues.remove(0);
    assert_eq!((queue.completed, queue.discarded), (count, 0));
}

#[test]
fn the_unit_signals_only_the_node_and_survives_its_handlers_and_a_late_name() {
    let unit = include_str!("../../../config/systemd/raftdeck@.service");
    let (head, service) = unit.split_once("[Service]").unwrap();
    assert!(head.lines().any(|line| line == "StartLimitIntervalSec=0"));
    assert!(["KillMode=mixed", "OOMPolicy=continue"].iter().all(|wanted| service.lines().any(|line| line == *wanted)));
}
