//! `raftdeck bench`: the figures that it prints, and that it removes its cluster.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use raftdeck_admin::launch::process::Process;
use raftdeck_shared::wire::ClaimRequest;
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, node_binary},
    process,
};
use serde_json::Value;

/// A benchmark that creates its cluster in a folder below `dir`.
fn bench(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = process::command(env!("CARGO_BIN_EXE_raftdeck"));
    command.arg("bench").args(arguments).arg("--dir").arg(dir).env("RAFTDECK_NODE_PROGRAM", node_binary());
    command.env_remove("TMUX").env_remove("RAFTDECK_CLUSTER").env_remove("RAFTDECK_CONNECT").stdin(Stdio::null());
    command
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).unwrap().next().is_none()
}

#[test]
fn bench_measures_submits_and_complete_jobs_and_removes_its_cluster() {
    raftdeck_test_support::admission::alone();
    let dir = raftdeck_test_support::directory::TestDirectory::in_memory();
    let arguments =
        ["--workload", "w1,w3", "--clients", "8", "--payload", "64", "--seconds", "1", "--limits", "--json"];
    let output = CallOutput::of(&bench(dir.path(), &arguments).output().unwrap());
    assert_eq!(output.code, 0, "{output:?}");
    let reports: Vec<Value> = output.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [w1, w3] = &reports[..] else { panic!("{output:?}") };
    assert_eq!(
        (&w1["workload"], &w1["clients"], &w3["workload"], &w3["clients"]),
        (&"w1".into(), &8.into(), &"w3".into(), &64.into())
    );
    for report in [w1, w3] {
        assert_eq!(
            (&report["payload"], &report["nodes"], &report["errors"]),
            (&64.into(), &3.into(), &0.into()),
            "{report}"
        );
        assert_eq!((&report["seconds"], &report["fsync"]), (&1.0.into(), &"majority before every answer".into()));
        let figure = |name: &str| report[name].as_f64().unwrap_or_else(|| panic!("{name}: {report}"));
        assert!(figure("rate") > 0.0 && figure("fsync_us") > 0.0 && figure("round_trip_us") > 0.0, "{report}");
        let latencies = ["p50_us", "p99_us", "p999_us", "max_us"].map(figure);
        assert!(latencies[0] > 0.0 && latencies.is_sorted(), "{report}");
        assert_eq!(report["rates"].as_array().unwrap().len(), 1);
        for name in ["n1", "n2", "n3", "bench"] {
            assert!(
                report["cores"][name].as_f64().is_some() && report["rss_bytes"][name].as_u64() > Some(1 << 20),
                "{report}"
            );
        }
    }
    assert_eq!((&w3["lost"], &w3["done_twice"], &w3["depth"]), (&0.into(), &0.into(), &64.into()));
    assert!(output.err.lines().any(|line| line.starts_with("w1, 8 clients, second 1 of 1: ")), "{output:?}");
    assert!(is_empty(dir.path()));
}

#[test]
fn an_interrupted_bench_stops_its_nodes_and_removes_its_directory() {
    let dir = raftdeck_test_support::directory::TestDirectory::in_memory();
    let mut call =
        bench(dir.path(), &["--seconds", "600"]).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(call.stderr.take().unwrap()).lines().map(Result::unwrap);
    if cfg!(debug_assertions) {
        let warning = lines.next().unwrap();
        assert!(warning.starts_with("warning: not optimized") && warning.contains(": n1, n2, n3, bench;"), "{warning}");
    }
    assert!(lines.next().unwrap().starts_with("w1, 64 clients, second 1 of 600: "));
    let directory = fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    let node = |name: &str| fs::read_to_string(directory.join(name).join("pid")).unwrap().parse::<Process>().unwrap();
    let nodes = ["n1", "n2", "n3"].map(node);
    assert!(nodes.iter().all(Process::is_alive));
    let pid = rustix::process::Pid::from_child(&call);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert_eq!(lines.find(|line| line.starts_with("error: ")).unwrap(), "error: bench: interrupted");
    assert_eq!(call.wait().unwrap().code(), Some(1));
    assert!(nodes.iter().all(|node| node.ended_by(Instant::now() + super::TIMEOUT)));
    assert!(is_empty(dir.path()));
}

#[test]
fn bench_leaves_no_unfinished_jobs_on_a_running_cluster() {
    let cluster = Cluster::start(1, "[handlers.load]\nexternal = true\n");
    let api = cluster.file.nodes[0].api.to_string();
    let dir = raftdeck_test_support::directory::TestDirectory::in_memory();
    let output = CallOutput::of(&bench(dir.path(), &["--connect", &api, "--seconds", "1", "--json"]).output().unwrap());
    assert_eq!(
        (output.code, &output.json()["errors"]),
        (0, &0.into()),
        "the cluster file needs no handler for the benchmark"
    );
    let arguments =
        ["--connect", &api, "--seconds", "1", "--handler", "load", "--clients", "4", "--rate", "100", "--json"];
    let report = CallOutput::of(&bench(dir.path(), &arguments).output().unwrap()).json();
    assert_eq!((&report["nodes"], &report["errors"], &report["open_loop_rate"]), (&1.into(), &0.into(), &100.into()));
    assert_eq!(report["cores"].as_object().unwrap().len(), 2, "one node and the benchmark: {report}");
    let queues = cluster.call(&["status", "--json"]).json()["queues"].clone();
    let sum = |state: &str| queues.as_array().unwrap().iter().map(|queue| queue[state].as_u64().unwrap()).sum::<u64>();
    assert!(sum("completed") > 100, "{queues}");
    assert_eq!((sum("available"), sum("running")), (0, 0), "all submitted jobs have finished: {queues}");
}

/// Another worker claims jobs and does not run them. When the leases end, the benchmark completes these jobs.
#[tokio::test(flavor = "multi_thread")]
async fn bench_does_not_count_a_job_as_lost_when_its_lease_ends() {
    let cluster = Cluster::start(1, "[handlers.load]\nexternal = true\n");
    let api = cluster.file.nodes[0].api.to_string();
    let arguments = ["--connect", &api, "--workload", "w3", "--seconds", "1", "--handler", "load", "--json"];
    let dir = raftdeck_test_support::directory::TestDirectory::in_memory();
    let call = bench(dir.path(), &arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let claim = ClaimRequest {
        worker: "silent".into(),
        handlers: vec!["load".into()],
        max_jobs: 1,
        lease_ms: 12_000,
        wait_ms: 10_000,
        ..ClaimRequest::default()
    };
    let client = cluster.client(None);
    // The first job is the benchmark's initial check. The second is part of the load.
    for _ in 0..2 {
        assert_eq!(client.claim(claim.clone()).await.unwrap().jobs.len(), 1);
    }
    let output = tokio::task::spawn_blocking(|| CallOutput::of(&call.wait_with_output().unwrap())).await.unwrap();
    assert_eq!(
        (output.code, &output.json()["lost"], &output.json()["done_twice"]),
        (0, &0.into(), &0.into()),
        "{output:?}"
    );
}
