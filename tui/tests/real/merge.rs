//! Every node finds its state database corrupt at startup, each in a different place.

use std::{fs, os::unix::fs::FileExt as _, time::Duration};

use raftdeck_replica::storage::MARK;
use raftdeck_shared::{
    ids::JobId,
    wire::{NewJob, SnapshotRequest},
};
use raftdeck_test_support::cluster::Cluster;
use tokio_rusqlite::rusqlite::Connection;

const TIMEOUT: Duration = Duration::from_secs(30);
const JOBS: u64 = 100;

fn payload(job: u64) -> String {
    // A 1000-byte payload is stored in pieces, but is too short to be compressed.
    if job.is_multiple_of(10) { format!("{job:01000}") } else { format!("{job:0200}") }
}

/// A stopped cluster with compacted logs. The state of n1 lacks the last job.
async fn stopped_cluster() -> Cluster {
    let cluster = Cluster::start(3, "[handlers.later]\nexternal = true");
    let client = cluster.client(None);
    let job = |id| NewJob { handler: "later".into(), payload: payload(id).into(), ..NewJob::default() };
    cluster.run("pause other");
    for id in 1..JOBS {
        client.submit(job(id), TIMEOUT).await.unwrap();
    }
    let last = cluster.wait_until_equal().await[0].last;
    cluster.all_until("the state databases", |status| status.remembered >= last).await;
    for place in 0..3 {
        cluster.admin(place).snapshot(SnapshotRequest::default()).await.unwrap();
    }
    cluster.all_until("compacted logs", |status| status.first > 1).await;
    cluster.run("kill n1");
    client.submit(job(JOBS), TIMEOUT).await.unwrap();
    cluster.run("down");
    cluster
}

fn erase_leaves(cluster: &Cluster, node: &str, leaves: &[(&str, u32)]) {
    let path = cluster.path(node).join("state.db");
    let state = Connection::open(&path).unwrap();
    let sql = "select pgoffset from dbstat where name = ? and pagetype = 'leaf' limit 1 offset ?";
    let offsets: Vec<u32> = leaves.iter().map(|leaf| state.query_row(sql, *leaf, |row| row.get(0)).unwrap()).collect();
    drop(state);
    for offset in offsets {
        fs::File::options().write(true).open(&path).unwrap().write_all_at(&[0; 4096], offset.into()).unwrap();
    }
}

#[tokio::test]
async fn a_merge_brings_all_jobs_back() {
    let cluster = stopped_cluster().await;
    erase_leaves(&cluster, "n1", &[("workers", 0), ("live", 0), ("live", 2)]);
    erase_leaves(&cluster, "n2", &[("paused", 0), ("live", 1), ("live", 2), ("live", 4), ("payload_pieces", 0)]);
    erase_leaves(&cluster, "n3", &[("meta", 0), ("live", 0), ("live", 1)]);
    for node in ["n2", "n3"] {
        assert!(cluster.run(&format!("recover {node} --merge")).contains("merged and verified"));
    }
    assert!(cluster.run("recover n2 --merge").contains("nothing to merge"));
    let mut joined = cluster.file.clone();
    joined.nodes[0].joins = true;
    let [file, own, other] = ["joined.toml", "n1", "n2"].map(|name| cluster.path(name).display().to_string());
    fs::write(&file, joined.to_toml()).unwrap();
    let merged = Cluster::call_elsewhere(&["--cluster", &file, "recover", "n1", "--data", &own, "--merge", &other]);
    assert!(merged.out.contains("merged and verified"), "{merged:?}");
    cluster.up();
    cluster.all_until("all jobs", |status| status.live_jobs == JOBS && !status.damaged).await;
    let client = cluster.client(None);
    for id in 1..=JOBS {
        assert_eq!(client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap().payload, payload(id));
    }
    assert!(cluster.wait_for_leader().await.queues.iter().any(|queue| queue.paused));
    assert!(cluster.call(&["recover", "n2", "--merge"]).err.contains("in use"));
}

#[tokio::test]
async fn a_state_with_missing_jobs_is_not_installed() {
    let cluster = stopped_cluster().await;
    for node in ["n1", "n2", "n3"] {
        erase_leaves(&cluster, node, &[("live", 1)]);
    }
    for _ in 0..2 {
        assert!(cluster.call(&["recover", "n2", "--merge"]).out.contains("cannot be merged"));
    }
}

#[tokio::test]
async fn a_state_that_could_repeat_tokens_is_only_exported() {
    let cluster = stopped_cluster().await;
    for node in ["n1", "n2", "n3"] {
        erase_leaves(&cluster, node, &[("meta", 0)]);
    }
    let output = cluster.call(&["recover", "n2", "--merge", "--accept-data-loss"]);
    assert!(output.code == 1 && output.out.contains("could repeat"), "{output:?}");
    let exported = cluster.run(&format!("recover n2 --merge --to {}", cluster.path("backup").display()));
    assert!(exported.contains("100 jobs"), "{exported}");
}

#[tokio::test]
async fn a_single_node_without_its_log_is_not_told_that_all_is_well() {
    let cluster = Cluster::start(1, "");
    cluster.run("submit echo hello --wait");
    cluster.run("down");
    erase_leaves(&cluster, "n1", &[("meta", 0)]);
    fs::remove_file(cluster.path("n1").join("log.db")).unwrap();
    let output = cluster.call(&["recover", "n1", "--merge"]);
    assert!(output.code == 1 && output.out.contains("lost entries of its log"), "{output:?}");
}

#[test]
fn an_export_needs_no_member_and_says_if_acknowledged_entries_are_missing() {
    let cluster = Cluster::with_options("--nodes 1");
    for line in ["submit echo first --wait", "down"] {
        cluster.run(line);
    }
    let copy = cluster.path("copy");
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(cluster.data(0)).unwrap().flatten().filter(|file| file.path().is_file()) {
        fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    let export = |name: &str| {
        cluster.run(&format!("recover gone --merge --data {} --to {}", copy.display(), cluster.path(name).display()))
    };
    assert!(!export("whole.backup").contains("INCOMPLETE"));

    // Give the copy a newer mark, so that its databases appear to have lost their last entries.
    cluster.up();
    for line in ["submit echo second --wait", "down"] {
        cluster.run(line);
    }
    fs::copy(cluster.data(0).join(MARK), copy.join(MARK)).unwrap();
    assert!(export("short.backup").contains("INCOMPLETE: gone had acknowledged entries"));
}
