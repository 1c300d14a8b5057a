//! Tests clusters whose machines are restored from snapshots.

use std::{fs, process::Command};

use raftdeck_cluster::health::Health;
use raftdeck_raft::StorageId;
use raftdeck_replica::{
    codec::membership::storage_id,
    storage::{Directory, witnessed},
};
use raftdeck_shared::{
    groups::group_of_queue,
    ids::{GroupId, NodeId},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};

use super::{TIMEOUT, groups::settled};

const GROUPS: usize = 2;

/// The files of a node's machine.
fn files_of(node: u64) -> [String; 3] {
    ["", ".id", ".generation"].map(|suffix| format!("n{node}{suffix}"))
}

/// Kills a node, and copies its files.
fn take_snapshot(cluster: &Cluster, node: u64) {
    cluster.run(&format!("kill n{node} --hard"));
    for file in files_of(node) {
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(cluster.path(&file)).arg(cluster.path(&format!("snapshot-{file}")));
        assert!(copy.status().unwrap().success());
    }
}

fn restore(cluster: &Cluster, node: u64) {
    fs::remove_dir_all(cluster.path(&format!("n{node}"))).unwrap();
    for file in files_of(node) {
        fs::rename(cluster.path(&format!("snapshot-{file}")), cluster.path(&file)).unwrap();
    }
}

fn storage_of(cluster: &Cluster, node: u64) -> StorageId {
    storage_id(fs::read_to_string(cluster.path(&format!("n{node}.id"))).unwrap().trim()).unwrap()
}

/// Submits a job to group 2, and waits until n3 has stored that `node` has it.
async fn submit_witnessed(cluster: &Cluster, node: u64) -> String {
    let mut queues = (0..).map(|number| format!("q{number}"));
    let queue = queues.find(|queue| group_of_queue(queue, GROUPS) == GroupId(2)).unwrap();
    let job = cluster.run(&format!("submit echo kept --queue {queue} --delay 1h")).trim().to_owned();
    let commit = Health::of_statuses(&cluster.all_statuses().await).groups()[1].commit;
    let directory = Directory::open(&cluster.path("n3")).unwrap();
    wait_for("n3 to be a witness", TIMEOUT, async || {
        let known = witnessed::read(&directory, storage_of(cluster, 3), GROUPS)[1].get(&NodeId(node)).copied();
        wanted(known, |known| known.is_some_and(|flushed| flushed.index.0 >= commit))
    })
    .await;
    job
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_that_are_all_restored_keep_their_data_until_the_command_that_status_names() {
    let cluster = Cluster::with_options(&format!("--nodes 3 --groups {GROUPS}"));
    settled(&cluster, |_| true).await;
    let mut jobs = Vec::new();
    for node in [1, 2] {
        take_snapshot(&cluster, node);
        cluster.up();
        settled(&cluster, |_| true).await;
        jobs.push(submit_witnessed(&cluster, node).await);
    }
    // The snapshot of n3 is the newest: it is the state in which the node is killed.
    for node in 1..=3 {
        cluster.run(&format!("kill n{node} --hard"));
    }
    restore(&cluster, 1);
    restore(&cluster, 2);
    let storages = [1, 2, 3].map(|node| storage_of(&cluster, node));
    for node in ["n3", "n2", "n1"] {
        cluster.run(&format!("restart {node}"));
    }

    let command = "recover --group 1,2 --accept-data-loss";
    wait_for("status to name the command", TIMEOUT, async || {
        wanted(cluster.call(&["status", "--json"]).out, |status| status.contains(&format!("`raftdeck {command}`")))
    })
    .await;
    assert_eq!([1, 2, 3].map(|node| storage_of(&cluster, node)), storages);

    cluster.run(command);
    settled(&cluster, |_| true).await;
    for job in jobs {
        assert_eq!(cluster.call(&["job", &job, "--json"]).json()["payload"], "kept");
    }
    cluster.all_until("all nodes to vote again", |status| !status.damaged && status.voters.len() == 3).await;
}
