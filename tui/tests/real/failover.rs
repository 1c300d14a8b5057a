//! Jobs outlast the loss of the leader, and of all nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use raftdeck_shared::{
    ids::JobId,
    wire::{self, JobState, NewJob},
};
use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};

use super::{TIMEOUT, finished};

/// Text files of this repository.
fn text_files() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut directories = vec![root.join("node"), root.join("tui"), root.join("shared"), root.join("proto")];
    let mut files = Vec::new();
    while let Some(directory) = directories.pop() {
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            match path.extension().and_then(|e| e.to_str()) {
                _ if path.is_dir() => directories.push(path),
                Some("rs" | "md" | "toml" | "proto" | "scn") => files.push(path),
                _ => {}
            }
        }
    }
    files.sort();
    files
}

fn words_of(file: &Path) -> String {
    let output = Command::new("wc").arg("-w").stdin(fs::File::open(file).unwrap()).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Jobs count the words of files with `wc`, while the process of the leader is killed twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_jobs_complete_once_although_the_leader_is_killed_twice() {
    let cluster = Cluster::start(
        3,
        "[executor]\nlease_ms = 4000\n[handlers.count]\ncommand = [\"sh\", \"-c\", \"sleep 0.05; exec wc -w\"]\n",
    );
    let client = cluster.client(None);
    let mut files = text_files();
    files.truncate(200);
    assert!(files.len() >= 100, "only {} files", files.len());
    let job = |file: &PathBuf| NewJob {
        handler: "count".into(),
        payload: fs::read(file).unwrap().into(),
        retry_delay_ms: Some(100),
        ..Default::default()
    };
    let mut ids = Vec::new();
    for half in files.chunks(files.len().div_ceil(2)) {
        for some in half.chunks(50) {
            let jobs = client.submit_bulk(some.iter().map(job).collect(), TIMEOUT).await.unwrap();
            ids.extend(jobs.iter().map(|j| j.id));
        }
        // The first of these jobs run, and the last ones wait.
        let before = (ids.len() - half.len()) as u64;
        let has_begun = |l: &wire::NodeStatus| l.queues[0].completed + l.queues[0].running > before;
        let leader = cluster.leader_until("a job of this half", has_begun).await;
        assert!(leader.live_jobs > 0, "the cluster is idle");
        kill_9([leader.pid]);
        let next = cluster.wait_for_leader().await;
        assert!(next.term > leader.term && next.node != leader.node);
        cluster.up();
    }
    let jobs = finished(&cluster, &ids).await;
    for (id, file) in ids.iter().zip(&files) {
        let job = &jobs[id];
        assert_eq!(job.state(), JobState::Completed, "{}: {job:?}", file.display());
        assert_eq!(String::from_utf8_lossy(&job.result).trim(), words_of(file), "{}", file.display());
        let completed = job.history.iter().filter(|event| event.what == "completed").count();
        assert_eq!((completed, job.completed_token.is_some()), (1, true), "{job:?}");
    }
    let statuses = cluster.wait_until_equal().await;
    assert_eq!(statuses[0].queues[0].completed, ids.len() as u64);
}

/// All nodes are killed at once while clients submit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_jobs_survive_when_all_nodes_are_killed() {
    let cluster = Cluster::start(5, "[handlers.later]\nexternal = true\n");
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let stop = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (0..8)
        .map(|n| {
            let (client, acknowledged, stop) = (cluster.client(None), Arc::clone(&acknowledged), Arc::clone(&stop));
            tokio::spawn(async move {
                for i in 0.. {
                    let payload = format!("{n}-{i}");
                    let job = NewJob { handler: "later".into(), payload: payload.clone().into(), ..Default::default() };
                    match client.submit(job, Duration::from_millis(500)).await {
                        Ok(job) => acknowledged.lock().unwrap().push((job.id, payload)),
                        Err(_) if stop.load(Ordering::Relaxed) => return,
                        Err(_) => {}
                    }
                }
            })
        })
        .collect();
    wait_for("some load", TIMEOUT, async || wanted(acknowledged.lock().unwrap().len(), |jobs| *jobs >= 300)).await;
    let pids: Vec<u32> = cluster.all_statuses().await.iter().map(|s| s.pid).collect();
    assert_eq!(pids.len(), 5);
    kill_9(pids);
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.unwrap();
    }
    cluster.up();
    let client = cluster.client(None);
    let acknowledged = std::mem::take(&mut *acknowledged.lock().unwrap());
    for (id, payload) in &acknowledged {
        let job = client.get(JobId(*id), 0, TIMEOUT).await.unwrap().job.unwrap();
        assert_eq!((job.state(), job.payload.as_ref()), (JobState::Available, payload.as_bytes()), "job {id}");
    }
    cluster.wait_until_equal().await;
}
