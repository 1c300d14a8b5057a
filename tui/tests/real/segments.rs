//! Large payloads on real processes, whose logs and states share one copy of each.

use std::{fs, os::unix::fs::FileExt as _, path::PathBuf};

use raftdeck_shared::{ids::JobId, wire::NewJob};
use raftdeck_test_support::{
    cluster::Cluster,
    noise,
    wait::{wait_for, wanted},
};

use super::TIMEOUT;

const HANDLERS: &str = "[handlers.later]\nexternal = true\n";
const PAYLOAD_BYTES: usize = 400 << 10;
const SEGMENT_BYTES: u64 = 16 << 20;

fn payload(job: u64) -> Vec<u8> {
    [&job.to_le_bytes()[..], &noise(PAYLOAD_BYTES)].concat()
}

/// Starts three nodes, and submits these jobs. Every fiftieth is in the queue `kept`. Only the states have them then.
async fn with_jobs(jobs: u64) -> Cluster {
    let cluster = Cluster::start(3, HANDLERS);
    cluster.wait_until_equal().await; // A state only refers to segments once the leader knows every node's format.
    let client = cluster.client(None);
    for id in 1..=jobs {
        let queue = if id % 50 == 1 { "kept" } else { "default" }.into();
        let job = NewJob { handler: "later".into(), queue, payload: payload(id).into(), ..NewJob::default() };
        assert_eq!(client.submit(job, TIMEOUT).await.unwrap().id, id);
    }
    let last = cluster.wait_until_equal().await[0].last;
    for node in ["n1", "n2", "n3"] {
        cluster.run(&format!("snapshot {node}"));
    }
    cluster.all_until("compacted logs", |status| status.first > last).await;
    cluster
}

fn segments(cluster: &Cluster, place: usize) -> Vec<PathBuf> {
    let mut paths =
        Vec::from_iter(fs::read_dir(cluster.data(place).join("payloads")).unwrap().map(|f| f.unwrap().path()));
    paths.sort();
    paths
}

fn bytes_of(paths: impl IntoIterator<Item = PathBuf>) -> u64 {
    paths.into_iter().filter_map(|path| fs::metadata(path).ok()).map(|file| file.len()).sum()
}

async fn assert_payloads(cluster: &Cluster, jobs: impl IntoIterator<Item = u64>) {
    let client = cluster.client(None);
    for id in jobs {
        let job = client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap();
        assert!(job.payload == payload(id), "job {id} has another payload");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_returns_the_space_and_a_backup_has_only_the_kept_payloads() {
    let cluster = with_jobs(200).await;
    let databases = ["log.db", "log.db-wal", "state.db", "state.db-wal"].map(|name| cluster.data(0).join(name));
    assert!(bytes_of(databases) < 20 * PAYLOAD_BYTES as u64, "the databases have the payloads");
    assert!(bytes_of(segments(&cluster, 0)) > 4 * SEGMENT_BYTES);
    cluster.run("cancel --queue default --yes");
    cluster.run("purge --queue default --yes");
    for place in 0..3 {
        wait_for("little garbage", TIMEOUT, async || {
            wanted(bytes_of(segments(&cluster, place)), |bytes| *bytes <= 7 * SEGMENT_BYTES / 2)
        })
        .await;
    }
    let kept = [1, 51, 101, 151];
    assert_payloads(&cluster, kept).await;

    let backup = cluster.path("jobs.backup");
    let handlers = cluster.path("handlers.toml");
    cluster.run(&format!("backup {}", backup.display()));
    assert!(bytes_of([backup.clone()]) < 7 * PAYLOAD_BYTES as u64, "the backup has deleted payloads");
    fs::write(&handlers, HANDLERS).unwrap();
    let (restored, _) = Cluster::restored(&backup, &handlers);
    assert!(!restored.data(0).join("payloads").exists());
    assert_payloads(&restored, kept).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_segment_and_a_flipped_bit_are_repaired_from_the_peers() {
    let cluster = with_jobs(12).await;
    cluster.run("down");
    fs::remove_file(&segments(&cluster, 0)[0]).unwrap();
    let file = fs::File::options().read(true).write(true).open(&segments(&cluster, 1)[0]).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, 1_000).unwrap();
    file.write_all_at(&[byte[0] ^ 1], 1_000).unwrap();
    cluster.up();
    for (place, jobs) in [(0, 12), (1, 1)] {
        wait_for("the repairs", TIMEOUT, async || {
            let log = fs::read_to_string(cluster.data(place).join("node.log"))?;
            wanted(log.matches("repaired job").count(), |repaired| *repaired == jobs)
        })
        .await;
    }
    cluster.run("kill n3");
    assert_payloads(&cluster, 1..=12).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_becomes_the_only_voter_copies_its_payloads() {
    let cluster = with_jobs(50).await;
    let full = segments(&cluster, 0).remove(0);
    cluster.run("remove n3 --yes");
    cluster.run("remove n2 --yes");
    wait_for("the end of the first segment", TIMEOUT, async || wanted(full.exists(), |exists| !exists)).await;
    assert_payloads(&cluster, 1..=50).await;
}
