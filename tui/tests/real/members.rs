//! The command line adds and removes real nodes under load, while others are killed.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use raftdeck_shared::{
    client::ClientError,
    ids::JobId,
    wire::{self, NewJob},
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, kill_9},
    wait::{wait_for, wanted},
};
use serde_json::Value;

use super::TIMEOUT;

/// Clients that submit continuously, and the jobs that were acknowledged.
pub(crate) struct Load {
    acknowledged: Arc<Mutex<BTreeMap<u64, String>>>,
    /// The number of submits with an unknown outcome.
    unknown: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    clients: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    pub(crate) fn start(cluster: &Cluster, clients: usize) -> Load {
        let (acknowledged, unknown, stop): (Arc<Mutex<BTreeMap<_, _>>>, Arc<AtomicU64>, Arc<AtomicBool>) =
            Default::default();
        let clients = (0..clients).map(|n| {
            let client = cluster.client(None);
            let (acknowledged, unknown, stop) = (Arc::clone(&acknowledged), Arc::clone(&unknown), Arc::clone(&stop));
            tokio::spawn(async move {
                for i in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let payload = format!("{n}-{i}");
                    let job = NewJob { handler: "later".into(), payload: payload.clone().into(), ..Default::default() };
                    match client.submit(job, Duration::from_secs(10)).await {
                        Ok(job) => {
                            let twice = acknowledged.lock().unwrap().insert(job.id, payload);
                            assert_eq!(twice, None, "two submits became one job");
                        }
                        Err(ClientError::Unknown(_)) => {
                            unknown.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(error) => panic!("{payload}: {error}"),
                    }
                }
            })
        });
        let clients = clients.collect();
        Load { acknowledged, unknown, stop, clients }
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    /// Waits until `jobs` more jobs are acknowledged.
    pub(crate) async fn some_more(&self, jobs: usize) {
        let goal = self.count() + jobs;
        wait_for("more acknowledged jobs", TIMEOUT, async || wanted(self.count(), |jobs| *jobs >= goal)).await;
    }

    pub(crate) async fn end(self) -> (BTreeMap<u64, String>, u64) {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.unwrap();
        }
        let acknowledged = std::mem::take(&mut *self.acknowledged.lock().unwrap());
        (acknowledged, self.unknown.load(Ordering::Relaxed))
    }
}

fn names(members: &Value) -> Vec<&str> {
    members["members"].as_array().unwrap().iter().map(|m| m["name"].as_str().unwrap()).collect()
}

/// Runs a command, and `other` at the same time.
async fn call_and<T>(cluster: &Cluster, arguments: &[&str], other: impl Future<Output = T>) -> (CallOutput, T) {
    let mut command = cluster.command(arguments);
    let called = tokio::task::spawn_blocking(move || CallOutput::of(&command.output().unwrap()));
    let other = other.await;
    (called.await.unwrap(), other)
}

/// Asserts that every acknowledged job exists once, and that all others are from submits with an unknown outcome.
pub(crate) async fn check(cluster: &Cluster, acknowledged: BTreeMap<u64, String>, unknown: u64) {
    let client = Arc::new(cluster.client(None));
    let (mut ids, mut before) = (Vec::new(), 0);
    loop {
        let page = wire::ListRequest { before_id: before, limit: 1000, ..Default::default() };
        let page = client.list(page, TIMEOUT).await.unwrap();
        ids.extend(page.jobs.iter().map(|job| job.id));
        before = page.jobs.last().map_or(0, |job| job.id);
        if !page.more {
            break;
        }
    }
    assert!(acknowledged.keys().all(|id| ids.contains(id)));
    let beyond = ids.len() - acknowledged.len();
    assert!(
        beyond as u64 <= unknown,
        "{beyond} jobs were not acknowledged, but only {unknown} submits have an unknown outcome"
    );
    let acknowledged: Vec<(u64, String)> = acknowledged.into_iter().collect();
    let readers = acknowledged.chunks(acknowledged.len().div_ceil(8)).map(|some| {
        let (client, some) = (Arc::clone(&client), some.to_vec());
        tokio::spawn(async move {
            for (id, payload) in some {
                let job = client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap();
                assert_eq!(job.payload.as_ref(), payload.as_bytes(), "job {id}");
            }
        })
    });
    for reader in readers.collect::<Vec<_>>() {
        reader.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_replaced_under_load_while_nodes_are_killed() {
    let mut cluster = Cluster::start(3, "[handlers.later]\nexternal = true\n");
    let load = Load::start(&cluster, 8);
    load.some_more(50).await;

    // Three nodes become five. The leader is killed while the first new node joins.
    let leader = cluster.wait_for_leader().await;
    let (output, ()) = call_and(&cluster, &["add", "n4", "--json"], async {
        cluster
            .leader_until("the new node to be a member", |leader| {
                leader.membership.iter().flat_map(|members| &members.addresses).any(|a| a.name == "n4")
            })
            .await;
        kill_9([leader.pid]);
    })
    .await;
    assert_eq!(output.json()["role"], "voter");
    load.some_more(50).await;
    cluster.reload();
    cluster.up();
    // A node that is still behind when the leader compacts its log gets a snapshot, and has nothing to compact.
    let commit = cluster.wait_for_leader().await.commit;
    cluster
        .statuses_until("four nodes that have caught up", |up| up.len() == 4 && up.iter().all(|s| s.applied >= commit))
        .await;
    // All logs are compacted, so the second new node needs a snapshot.
    let cuts = ["n1", "n2", "n3", "n4"].map(|name| {
        let cut = cluster.call(&["snapshot", name, "--json"]).json();
        assert!(cut["first"].as_u64().unwrap() > commit, "{cut}");
        cut["cut"].as_u64().filter(|cut| *cut > 0).unwrap_or_else(|| panic!("{cut}"))
    });
    assert_eq!(cluster.call(&["add", "n5", "--json"]).json()["role"], "voter");
    cluster.reload();
    let n5 = cluster.all_statuses().await.into_iter().find(|s| s.name == "n5").unwrap();
    assert!(n5.first > *cuts.iter().min().unwrap(), "its log starts at {}, compacted entries: {cuts:?}", n5.first);
    assert_eq!(names(&cluster.call(&["members", "--json"]).json()), ["n1", "n2", "n3", "n4", "n5"]);
    let leader = cluster.wait_for_leader().await;
    let to = if leader.name == "n4" { "n5" } else { "n4" };
    assert_eq!(cluster.call(&["transfer", to, "--json"]).json()["node"], to);
    load.some_more(50).await;

    // Five nodes become three. A remaining node is killed during the first removal.
    let stays = cluster.node_until(3, "an answer", |_| true).await;
    let (output, ()) = call_and(&cluster, &["remove", "n1", "--json"], async { kill_9([stays.pid]) }).await;
    assert_eq!(output.json()["node"], "n1");
    load.some_more(50).await;
    cluster.reload();
    cluster.up();
    // Then the leader is removed, which is one of the first three nodes.
    assert_eq!(cluster.call(&["transfer", "n2", "--json"]).json()["node"], "n2");
    let output = cluster.call(&["remove", "n2", "--json"]).json();
    assert_eq!((output["node"].as_str(), output["led"].as_bool()), (Some("n2"), Some(true)));
    cluster.reload();
    assert!(
        cluster.file.nodes.iter().all(|n| n.joins),
        "a node that missed the changes must not start a cluster of its own"
    );
    load.some_more(50).await;
    assert_eq!(names(&cluster.call(&["members", "--json"]).json()), ["n3", "n4", "n5"]);

    // The clients, which knew only the first three nodes, have followed the changes.
    let (acknowledged, unknown) = load.end().await;
    let statuses = cluster.wait_until_equal().await;
    assert_eq!(statuses.len(), 3);
    // All jobs are still there after a restart of all nodes.
    assert_eq!(cluster.call(&["down"]).code, 0);
    cluster.up();
    let again = cluster.wait_until_equal().await;
    // Only the leader reports figures by handler, and another node may lead now.
    let [before, after] =
        [&statuses, &again].map(|all| Vec::from_iter(all[0].queues.iter().map(|queue| (&queue.name, &queue.counts))));
    assert_eq!(before, after);
    check(&cluster, acknowledged, unknown).await;
}

#[test]
fn invalid_input_gives_one_line_and_changes_no_member() {
    let cluster = Cluster::start(3, "");
    let refused = |arguments: &[&str], code: i32, line: &str| {
        let output = cluster.call(arguments);
        let expected = (code, "", format!("error: {line}\n"));
        assert_eq!((output.code, output.out.as_str(), output.err), expected, "{arguments:?}");
    };
    let before = cluster.call(&["members", "--json"]).json();
    let leader = before["leader"].as_str().unwrap().to_owned();
    refused(&["add", "a b"], 2, "invalid value 'a b' for '<NODE>': node name \"a b\": 1 to 64 of a-z A-Z 0-9 . _ -");
    refused(&["add", "n1"], 1, "n1 is a member already, voter");
    refused(&["remove", "n9"], 1, "no node \"n9\": the cluster has n1, n2, n3");
    refused(&["transfer", "n9"], 1, "no node \"n9\": the cluster has n1, n2, n3");
    refused(&["transfer", &leader], 1, &format!("{leader} is already the leader"));
    refused(&["snapshot", "n9"], 1, "no node \"n9\": the cluster has n1, n2, n3");
    let n1 = cluster.file.nodes[0].api.to_string();
    let elsewhere = ["add", "n7", "--peer", "127.0.0.1:1", "--api"];
    refused(&[&elsewhere[..], &[n1.as_str()]].concat(), 1, &format!("n1 answers at {n1}, not n7"));
    let not_running = "no node answers at 127.0.0.1:2 (connection refused): start it first";
    refused(&[&elsewhere[..], &["127.0.0.1:2"]].concat(), 1, not_running);

    // One of three nodes is down: no other node can be removed.
    let down = ["n1", "n2", "n3"].into_iter().find(|n| *n != leader).unwrap();
    let other = ["n1", "n2", "n3"].into_iter().find(|n| *n != leader && *n != down).unwrap();
    assert_eq!(cluster.call(&["kill", down, "--hard"]).code, 0);
    let voters = format!("1 of 2 voters, and a quorum is 2 (unreachable or behind: {down})");
    let line = format!("removing {other} would leave {voters}; --force removes it anyway");
    refused(&["remove", other], 1, &line);
    // The node that is down can be removed.
    assert_eq!(cluster.call(&["remove", down]).code, 0);
    assert_eq!(cluster.call(&["remove", other]).code, 0);
    refused(&["remove", &leader], 1, "no voter would be left");
    let directory = cluster.path(down);
    let directory = directory.canonicalize().unwrap();
    let line = format!("{down} was a node of this cluster before ({}): choose another name", directory.display());
    refused(&["add", down], 1, &line);
    assert_eq!(cluster.call(&["members", "--json"]).json()["members"].as_array().unwrap().len(), 1);
}

#[test]
fn a_new_node_does_not_get_the_id_of_a_removed_one() {
    let mut cluster = Cluster::start(3, "");
    cluster.run("remove n3");
    cluster.run("add extra");
    cluster.reload();
    assert_eq!(cluster.file.node("extra").unwrap().id.0, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_includes_the_entry_that_was_just_applied() {
    let cluster = Cluster::with_options("--nodes 1");
    cluster.wait_for_leader().await;
    for round in 0..10 {
        cluster.run(&format!("keys put x {round}"));
        let mut admin = cluster.admin(0);
        let applied = admin.status(raftdeck_shared::wire::StatusRequest::default()).await.unwrap().into_inner().applied;
        let reply = admin.snapshot(raftdeck_shared::wire::SnapshotRequest::default()).await.unwrap().into_inner();
        assert!(reply.first > applied, "{reply:?} after entry {applied}");
    }
}
