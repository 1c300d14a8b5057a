//! What an operator does when a cluster is lost: restores a backup, or continues with the node that is left.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use raftdeck_shared::{
    client::{Client, Credentials},
    ids::JobId,
    wire::{ClaimRequest, Job, JobState, NewJob, NodeStatus, Role},
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, kill_9, node_binary},
    process,
    wait::{wait_for, wanted},
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(30);

const HANDLERS: &str = "[handlers.later]\nexternal = true\n";

fn later(payload: &str) -> NewJob {
    NewJob { handler: "later".into(), payload: payload.to_owned().into(), ..NewJob::default() }
}

async fn job(cluster: &Cluster, id: u64) -> Job {
    let job = cluster.client(None).get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap();
    // Ignore the wait reason, which is not stored but derived from the cluster's workers.
    Job { wait_reason: Default::default(), ..job }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_has_every_job_that_was_acknowledged_before() {
    let old = Cluster::start(3, HANDLERS);
    let client = old.client(None);
    let done = old.call(&["submit", "echo", "done", "--wait", "--json"]).json()["id"].as_u64().unwrap();
    let keyed = NewJob { idempotency_key: "order-1".into(), ..later("keyed") };
    let key = client.submit(keyed.clone(), TIMEOUT).await.unwrap().id;
    old.call(&["pause", "mail", "--json"]).json();
    let claim = ClaimRequest {
        worker: "lost".into(),
        handlers: vec!["later".into()],
        max_jobs: 1,
        lease_ms: 10_000,
        ..ClaimRequest::default()
    };
    let leased = client.claim(claim).await.unwrap().jobs.remove(0);

    let (acknowledged, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
    let load: Vec<_> = (0..8)
        .map(|n| {
            let (client, acknowledged, stop) = (old.client(None), Arc::clone(&acknowledged), Arc::clone(&stop));
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let id = client.submit(later(&format!("of client {n}")), TIMEOUT).await.unwrap().id;
                    acknowledged.lock().unwrap().push(id);
                }
            })
        })
        .collect();
    wait_for("some load", TIMEOUT, async || wanted(acknowledged.lock().unwrap().len(), |jobs| *jobs >= 200)).await;
    let before = acknowledged.lock().unwrap().clone();
    let file = old.path("jobs.backup");
    let path = file.to_str().unwrap();
    let (leader, output) = wait_for("a backup within one term", TIMEOUT, async || {
        let _ = fs::remove_file(&file);
        let leader = old.wait_for_leader().await;
        let output = old.call(&["backup", path, "--json"]).json();
        wanted(old.wait_for_leader().await.term, |term| *term == leader.term)?;
        Ok((leader, output))
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    for load in load {
        load.await.unwrap();
    }
    assert_ne!(output["node"], leader.name.as_str(), "a follower makes the copy");
    assert_eq!(
        output["bytes"].as_u64().map(|bytes| bytes < fs::metadata(&file).unwrap().len()),
        Some(true),
        "{output}"
    );
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(old.call(&["backup", path]).err, format!("error: {path} exists; --force replaces it\n"));

    let handlers = old.path("handlers.toml");
    fs::write(&handlers, HANDLERS).unwrap();
    let (new, restored) = Cluster::restored(&file, &handlers);
    assert_eq!((&restored["jobs"], &restored["nodes"]), (&output["jobs"], &serde_json::json!(["n1", "n2", "n3"])));
    for id in before.iter().copied().chain([done]) {
        assert_eq!(job(&new, id).await, job(&old, id).await);
    }
    let client = new.client(None);
    let again = client.submit(keyed, TIMEOUT).await.unwrap();
    assert_eq!((again.id, again.duplicate), (key, true));
    let queues = new.call(&["queues", "--json"]).json();
    assert!(queues["queues"].as_array().unwrap().iter().any(|q| q["name"] == "mail" && q["paused"] == true));
    new.run("release");
    // The worker is gone with the old cluster: its lease ends, and another one gets the job.
    wait_for("the lease to end", TIMEOUT, async || {
        wanted(job(&new, leased.id).await, |job| job.state() != JobState::Running)
    })
    .await;

    // Neither cluster notices the other, and the new one takes no id that the old one may have given out.
    let next = client.submit(later("new"), TIMEOUT).await.unwrap().id;
    assert!(next > acknowledged.lock().unwrap().iter().max().unwrap() + 1_000_000, "{next}");
    assert_ne!(new.wait_until_equal().await[0].cluster_id, old.wait_until_equal().await[0].cluster_id);
    let output = new.call(&["restore", path]);
    let error = format!("error: {}: the data directory is not new\n", new.path("n1").canonicalize().unwrap().display());
    assert_eq!((output.code, output.err), (1, error));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_of_three_becomes_a_new_cluster_that_grows() {
    let mut cluster = Cluster::start(3, HANDLERS);
    let mut ids = Vec::new();
    for n in 0..20 {
        ids.push(cluster.client(None).submit(later(&n.to_string()), TIMEOUT).await.unwrap().id);
    }
    let statuses = cluster.wait_until_equal().await;
    kill_9(statuses.iter().filter(|status| status.name != "n1").map(|status| status.pid));
    fs::copy(cluster.path("cluster.toml"), cluster.path("old.toml")).unwrap();
    let output = cluster.call(&["remove", "n3", "--force", "--within", "1s"]);
    assert!(output.code == 1 && output.err.contains("no leader replied within 1000 ms"), "{output:?}");
    let output = cluster.call(&["recover", "n1", "--accept-data-loss"]);
    assert_eq!((output.code, output.err.as_str()), (1, "error: n1: the data directory is in use by another process\n"));
    kill_9(statuses.iter().filter(|status| status.name == "n1").map(|status| status.pid));
    cluster.statuses_until("all to be gone", <[_]>::is_empty).await;

    let output = cluster.call(&["recover", "n1"]);
    let last = statuses[0].last;
    assert!(output.out.starts_with(&format!("n1: its log ends at index {last} of term ")), "{output:?}");
    assert!(output.out.contains("\nlost members: n2, n3; "), "{output:?}");
    assert_eq!(output.err, "error: nothing was changed; to begin the new cluster, add --accept-data-loss\n");
    let output = cluster.call(&["recover", "n1", "--accept-data-loss", "--json"]).json();
    assert_eq!((&output["last"], &output["lost_members"]), (&last.into(), &serde_json::json!(["n2", "n3"])));

    cluster.reload();
    assert_eq!(cluster.file.nodes.len(), 1);
    cluster.up();
    for id in ids {
        assert_eq!(job(&cluster, id).await.state(), JobState::Available);
    }
    cluster.call(&["add", "n4", "--json"]).json();
    // One of the lost nodes returns, and still belongs to the old cluster.
    let mut lost = process::command(node_binary())
        .args(["--node", "n2", "--cluster"])
        .arg(cluster.path("old.toml"))
        .arg("--data")
        .arg(cluster.path("n2"))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let old = raftdeck_shared::cluster::ClusterFile::load(&cluster.path("old.toml")).unwrap();
    let api = old.node("n2").unwrap().api.to_string();
    let returned = wait_for("n2 to ask for votes", TIMEOUT, async || {
        let status = raftdeck_admin::connect::one_node::status(&Credentials::None.into(), &api, TIMEOUT).await?;
        wanted(status, |status| status.role() == Role::PreCandidate)
    })
    .await;
    lost.kill().unwrap();
    lost.wait().unwrap();
    assert_eq!((returned.leader, returned.term), (0, statuses[0].term));
    cluster.reload();
    // Not the same logs: n4 began with a snapshot.
    let state = |status: &NodeStatus| (status.applied, status.state_hash, status.voters.clone());
    let now = cluster.statuses_until("equal states", |now| now.len() == 2 && state(&now[0]) == state(&now[1])).await;
    assert_eq!(now[0].voters, [1, 4]);
}

/// Restores each node with a separate command, as on machines that share no directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_restored_node_by_node_and_one_of_them_recovered() {
    let old = Cluster::start(1, HANDLERS);
    let mut ids = Vec::new();
    for n in 0..3 {
        ids.push(old.client(None).submit(later(&n.to_string()), TIMEOUT).await.unwrap().id);
    }
    let backup = old.path("jobs.backup").to_str().unwrap().to_owned();
    old.call(&["backup", &backup, "--json"]).json();

    let mut new = Cluster::empty();
    let home = new.path("");
    let path = |name: &str| home.join(name).to_str().unwrap().to_owned();
    let addresses = [1, 2].map(|id| (new.ports.api(id), new.ports.peer(id)));
    let write_file = |id: &str, nodes: usize| {
        let mut text = format!("cluster_id = \"{id}\"\n{HANDLERS}");
        for (place, (api, peer)) in addresses.iter().take(nodes).enumerate() {
            text += &format!("[[nodes]]\nid = {}\napi = \"{api}\"\npeer = \"{peer}\"\n", place + 1);
        }
        fs::write(path("cluster.toml"), text).unwrap();
    };
    let call = |arguments: &[&str], node: &str| {
        let mut command = process::command(env!("CARGO_BIN_EXE_raftdeck"));
        command.args(arguments).args(["--cluster", &path("cluster.toml"), "--data", &path(node), "--json"]);
        CallOutput::of(&command.output().unwrap())
    };
    let client = Client::new(addresses.iter().map(|(api, _)| api.to_string())).unwrap();

    write_file("test", 2);
    let refusal = call(&["restore", &backup, "--node", "n1"], "n1");
    assert!(refusal.code == 1 && refusal.err.contains("choose another one for the new cluster"), "{refusal:?}");
    write_file("two", 2);
    for name in ["n1", "n2"] {
        assert_eq!(call(&["restore", &backup, "--node", name], name).json()["jobs"], 3);
    }
    new.reload();
    (0..2).for_each(|place| new.spawn(place));
    for id in &ids {
        let restored = client.get(JobId(*id), 0, TIMEOUT).await.unwrap().job.unwrap();
        assert_eq!(Job { wait_reason: Default::default(), ..restored }, job(&old, *id).await);
    }
    ids.push(client.submit(later("new"), TIMEOUT).await.unwrap().id);
    (0..2).for_each(|place| new.kill(place));

    write_file("one", 1);
    let recovered = call(&["recover", "n1", "--accept-data-loss"], "n1").json();
    assert_eq!((&recovered["cluster"], &recovered["new_cluster"]), (&"two".into(), &"one".into()));
    new.spawn(0);
    for id in ids {
        assert_eq!(client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap().state(), JobState::Available);
    }
}

#[tokio::test]
async fn a_copy_without_a_quorum_replaces_no_file() {
    let cluster = Cluster::start(3, "");
    let file = cluster.path("nightly").display().to_string();
    let backup = || cluster.call(&["backup", &file, "--force", "--accept-data-loss", "--json"]);
    cluster.run("submit echo kept --delay 1h");
    cluster.wait_until_equal().await;
    fs::write(&file, "older").unwrap();
    assert_eq!(backup().json()["complete"], true);
    let complete = fs::read(&file).unwrap();

    cluster.run("down");
    cluster.run("restart n3");
    let output = backup();
    assert!(output.code == 1 && output.err.contains("may be stale, so this file is not replaced"), "{output:?}");
    assert!(fs::read(&file).unwrap() == complete);

    fs::remove_file(&file).unwrap();
    assert_eq!(backup().json()["complete"], false);
}

fn corrupt(cluster: &Cluster, node: &str, job: u32) {
    let state = tokio_rusqlite::rusqlite::Connection::open(cluster.path(node).join("state.db")).unwrap();
    assert_eq!(state.execute("update payloads set bytes = zeroblob(length(bytes)) where id = ?", [job]), Ok(1));
}

/// Compacts the log of a node, from which a salvage would take the payloads of corrupt jobs.
async fn compact(cluster: &Cluster, node: u64, until: u64) {
    cluster.run(&format!("snapshot n{node}"));
    cluster.node_until(node, "a compacted log", |status| status.first > until).await;
}

#[tokio::test]
async fn a_corrupt_job_in_the_newest_replica_costs_no_other() {
    let cluster = Cluster::start(5, "");
    cluster.wait_until_equal().await; // Payloads only get separate rows once the leader knows every node's format.
    cluster.run("kill n2 --hard"); // Its replica is sound, but has no job.
    let payloads = ["a", "b", "c"].map(|letter| letter.repeat(600));
    payloads.iter().for_each(|payload| drop(cluster.run(&format!("submit echo {payload} --delay 1h"))));
    let last = cluster.node_until(1, "all jobs", |status| status.live_jobs == 3).await.last;
    cluster.node_until(1, "its state database", |status| status.remembered >= last).await;
    compact(&cluster, 1, last).await;
    cluster.run("down");
    corrupt(&cluster, "n1", 2);
    cluster.run("restart n1");
    cluster.run("restart n2");

    let file = cluster.path("backup").display().to_string();
    let gaps = &cluster.call(&["backup", &file, "--accept-data-loss", "--json"]).json()["incomplete_groups"];
    assert_eq!((&gaps[0]["corrupt_jobs"], &gaps[0]["corrupt_ids"]), (&json!(1), &json!([2])));
    assert_eq!(gaps[0]["index"], cluster.status(0).await.unwrap().last);
    let output = cluster.call(&["backup", &file, "--force", "--accept-data-loss"]);
    assert!(output.code == 1 && output.err.contains("is not replaced"), "{output:?}");
    let mut restored = Cluster::empty();
    assert!(restored.run(&format!("restore {file}")).contains("corrupt and left out: job 2;"));
    restored.reload();
    restored.up();
    for id in [1, 3] {
        assert_eq!(job(&restored, id).await.payload, payloads[id as usize - 1]);
    }

    let plan = cluster.call(&["recover", "--group", "1"]);
    assert!(plan.out.contains("corrupt and left out: job 2;"), "{plan:?}");
    cluster.run("recover --group 1 --accept-data-loss");
    cluster.node_until(2, "a refill", |status| status.generation == 1 && status.live_jobs == 2).await;
    assert_eq!(job(&cluster, 3).await.payload, payloads[2]);
    assert!(cluster.run("recover n1 --set-aside").contains("group 1: up to index"));
}

#[tokio::test]
async fn a_single_node_with_a_corrupt_payload_is_backed_up_without_that_job() {
    let cluster = Cluster::start(1, "");
    for letter in ["a", "b", "c"] {
        cluster.run(&format!("submit echo {} --delay 1h", letter.repeat(600)));
    }
    let last = cluster.wait_for_leader().await.last;
    cluster.node_until(1, "its state database", |status| status.remembered >= last).await;
    compact(&cluster, 1, last).await;
    cluster.run("down");
    corrupt(&cluster, "n1", 2);
    cluster.up();

    let file = cluster.path("backup").display().to_string();
    assert_eq!(cluster.call(&["backup", &file]).code, 1);
    let output = cluster.run(&format!("backup {file} --accept-data-loss"));
    assert!(output.contains(": 2 jobs ") && output.contains("corrupt and left out: job 2;"), "{output}");
}

/// Five stopped nodes with equal logs, and the payload of their only job.
async fn equal_replicas() -> (Cluster, String) {
    // Scrubbing would repair the corrupt job from an equal replica, sometimes before the recovery sees it.
    let cluster = Cluster::start(5, "[disk]\nscrub_mb_per_s = 0");
    cluster.wait_until_equal().await;
    let payload = "a".repeat(600);
    cluster.run(&format!("submit echo {payload} --delay 1h"));
    let last = cluster.wait_until_equal().await[0].last;
    cluster.all_until("the state databases", |status| status.remembered >= last).await;
    for node in 1..=3 {
        compact(&cluster, node, last).await;
    }
    // Without a quorum, the logs stay as they are.
    kill_9(cluster.all_statuses().await.iter().map(|status| status.pid));
    cluster.run("down");
    (cluster, payload)
}

#[tokio::test]
async fn a_recovery_takes_the_healthy_one_of_two_equal_replicas() {
    let (cluster, payload) = equal_replicas().await;
    corrupt(&cluster, "n2", 1);
    cluster.run("restart n1");
    cluster.run("restart n2");
    assert!(cluster.call(&["recover", "n2", "--group", "1"]).out.contains("corrupt and left out: job 1;"));
    assert!(cluster.run("recover --group 1 --accept-data-loss").contains("continues on n1"));
    assert_eq!(job(&cluster, 1).await.payload, payload);
}

#[tokio::test]
async fn a_recovery_passes_over_a_replica_that_fails_unless_that_costs_a_job() {
    let (cluster, payload) = equal_replicas().await;
    corrupt(&cluster, "n3", 1);
    cluster.run("restart n2");
    cluster.run("restart n3");
    // Put a directory where n2 would write its copy.
    fs::create_dir(cluster.path("n2/installing.db.0")).unwrap();
    let output = cluster.call(&["recover", "--group", "1", "--accept-data-loss"]);
    assert!(output.err.contains("n3 has 1 corrupt job, and an equal replica failed: n2: "), "{output:?}");
    cluster.run("kill n3 --hard");
    cluster.run("restart n1");
    let output = cluster.call(&["recover", "--group", "1", "--accept-data-loss"]);
    assert!(output.out.contains("continues on n1") && output.err.contains("not used: n2: "), "{output:?}");
    assert_eq!(job(&cluster, 1).await.payload, payload);
}

#[tokio::test]
async fn a_held_cluster_runs_nothing_until_it_is_released() {
    let cluster = Cluster::start(1, "");
    cluster.run("pause default");
    cluster.run("submit echo waiting");
    let file = cluster.path("backup").display().to_string();
    cluster.run(&format!("backup {file}"));

    let mut restored = Cluster::empty();
    restored.run(&format!("restore {file} --hold"));
    restored.reload();
    restored.up();
    restored.run("resume default");
    restored.run("down");
    restored.up();
    restored.node_until(1, "the hold", |status| status.problems.iter().any(|problem| problem.kind == "held")).await;
    assert_eq!(restored.call(&["job", "1", "--json"]).json()["state"], "available");

    for is_changed in [true, false] {
        assert_eq!(restored.call(&["release", "--json"]).json()["changed"], is_changed);
    }
    restored.node_until(1, "the end of the job", |status| status.live_jobs == 0).await;
}

#[test]
fn a_backup_of_a_newer_release_is_called_newer() {
    use raftdeck_replica::storage::snapshot::backup::{preface, read_header};

    let cluster = Cluster::start(1, "");
    cluster.run("submit echo hello --wait");
    let path = cluster.path("backup").display().to_string();
    cluster.run(&format!("backup {path}"));
    let bytes = fs::read(&path).unwrap();
    assert_eq!(bytes[15], 3, "a format that 0.6.0 refuses");

    let mut database = &bytes[..];
    let mut header = read_header(&mut database).unwrap();
    header.log_format += 1;
    fs::write(&path, [&preface(&header), database].concat()).unwrap();
    let target = cluster.path("restored");
    let output = Cluster::call_elsewhere(&["--dir", &target.display().to_string(), "restore", &path]);
    assert!(output.code == 1 && output.err.contains("restore it with a newer release"), "{output:?}");
    assert!(!target.exists());
}
