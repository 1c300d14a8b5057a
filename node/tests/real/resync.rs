//! Three real processes: the leader repairs a node that was down for too long or whose disk lost data.

use std::{
    fs,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::Path,
};

use raftdeck_shared::{
    cluster::{ClusterFile, ExecutorSettings, LogSettings},
    wire::{self, NodeStatus, fault_spec::Fault},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{TIMEOUT, wait_for, wanted},
};

/// Size of a payload; a node keeps only few such entries in its log.
const LARGE: usize = 400 << 10;

/// Starts three nodes that keep only a short log, and waits for a leader.
async fn start(keep_entries: u64) -> Cluster {
    start_nodes(3, keep_entries).await
}

async fn start_nodes(nodes: usize, keep_entries: u64) -> Cluster {
    let mut cluster = Cluster::of_file(|ports| {
        let file = ClusterFile {
            cluster_id: "refill".into(),
            enable_faults: true,
            // Long enough that a busy machine causes no election.
            timing: raftdeck_test_support::cluster::timing(),
            log: LogSettings { keep_entries, keep_bytes: 1 << 20 },
            executor: ExecutorSettings { concurrency: 0, ..Default::default() },
            nodes: (1..=nodes as u16).map(|id| ports.node(id)).collect(),
            ..ClusterFile::default()
        };
        file.to_toml()
    });
    (0..nodes).for_each(|node| cluster.spawn(node));
    cluster.wait_for_leader().await;
    cluster
}

/// Returns the leader's index in the cluster file.
async fn leader_of(cluster: &Cluster) -> usize {
    cluster.wait_for_leader().await.node as usize - 1
}

async fn until(cluster: &Cluster, node: usize, what: &str, condition: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
    cluster.node_until(node as u64 + 1, what, condition).await
}

/// Waits until a node has caught up with the leader, and asserts that both have the same state at the same index.
async fn equal(cluster: &Cluster, leader: usize, node: usize) {
    let goal = cluster.status(leader).await.unwrap().applied;
    let (there, here) = wait_for("the leader and the node at the same index", TIMEOUT, async || {
        let both = (cluster.status(leader).await?, cluster.status(node).await?);
        wanted(both, |(there, here)| there.applied >= goal && here.applied == there.applied && !here.damaged)
    })
    .await;
    assert_eq!(here.state_hash, there.state_hash, "at index {}", here.applied);
}

/// Submits jobs, which no executor runs.
async fn submit(cluster: &Cluster, count: usize, bytes: usize) {
    let payload = raftdeck_test_support::noise(bytes).into();
    let (client, job) = (cluster.client(None), wire::NewJob { handler: "echo".into(), payload, ..Default::default() });
    for _ in 0..count {
        client.submit(job.clone(), TIMEOUT).await.unwrap();
    }
}

async fn cut(cluster: &Cluster, from: usize, peer: usize) {
    let fault = Fault::Cut(wire::CutFault { peer: peer as u64 + 1 });
    let spec = Some(wire::FaultSpec { fault: Some(fault) });
    cluster.admin(from).inject_fault(wire::InjectFaultRequest { spec, ..Default::default() }).await.unwrap();
}

async fn heal(cluster: &Cluster, node: usize) {
    cluster.admin(node).heal_faults(wire::HealFaultsRequest::default()).await.unwrap();
}

/// Stops a follower until it needs a snapshot, and cuts its link when it has received less than half of it. Returns the
/// inode of the incomplete database.
async fn half_a_snapshot(cluster: &mut Cluster, leader: usize, follower: usize) -> u64 {
    let incoming = ["incoming.db", "incoming.payloads"].map(|name| cluster.data(follower).join(name));
    let size = || incoming.iter().map(|path| fs::metadata(path).map_or(0, |m| m.len())).sum::<u64>();
    let mut sent_bytes = 0;
    // The transfer may end before the cut. The next attempt has more data to send.
    loop {
        let seen = until(cluster, follower, "up", |s| s.applied > 0 && s.leader != 0).await.last;
        cluster.kill(follower);
        submit(cluster, 40, LARGE).await;
        sent_bytes += 40 * LARGE as u64;
        until(cluster, leader, "compacted beyond the log of the follower", |s| s.first > seen + 1).await;
        cluster.spawn(follower);
        let is_installed = || cluster.log_of(follower).contains("installed a snapshot as of");
        wait_for("2 MiB of a snapshot", TIMEOUT, async || wanted(size(), |bytes| *bytes >= 2 << 20 || is_installed()))
            .await;
        cut(cluster, leader, follower).await;
        if let Ok(half) = fs::metadata(&incoming[0])
            && size() < sent_bytes / 2
        {
            return half.ino();
        }
        heal(cluster, leader).await;
        equal(cluster, leader, follower).await;
        fs::write(cluster.log_file(follower), "").unwrap();
    }
}

/// The leader has compacted the entries that a follower needs, and sends it a snapshot. The link is cut in the middle of
/// the transfer, and the follower crashes as well. The transfer continues where it stopped, and the term does not change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_receives_a_snapshot_over_a_link_that_breaks() {
    let mut cluster = start(4).await;
    let leader = leader_of(&cluster).await;
    let follower = (leader + 1) % 3;
    let inode = half_a_snapshot(&mut cluster, leader, follower).await;
    let term = cluster.status(leader).await.unwrap().term;
    cluster.kill(follower);
    cluster.spawn(follower);
    until(&cluster, follower, "up", |_| true).await;
    heal(&cluster, leader).await;
    equal(&cluster, leader, follower).await;
    // The state database is the partly received file, so the transfer did not start again.
    let state = fs::metadata(cluster.data(follower).join("state.db")).unwrap();
    assert_eq!(state.ino(), inode, "{}", cluster.log_of(follower));
    assert!(cluster.log_of(follower).contains("continues at byte"), "{}", cluster.log_of(follower));
    let status = cluster.status(follower).await.unwrap();
    assert_eq!((status.term, leader_of(&cluster).await), (term, leader));
    assert!(status.first > 1 && !status.damaged);
    println!("{}", cluster.log_of(follower).lines().filter(|l| l.contains("snapshot")).collect::<Vec<_>>().join("\n"));
    println!("{}", cluster.log_of(leader).lines().filter(|l| l.contains("snapshot")).collect::<Vec<_>>().join("\n"));
    // The follower applies new entries to the installed state, and restarts with it.
    submit(&cluster, 2, LARGE).await;
    equal(&cluster, leader, follower).await;
    cluster.kill(follower);
    cluster.spawn(follower);
    equal(&cluster, leader, follower).await;
    assert!(!cluster.log_of(follower).contains("damaged"), "{}", cluster.log_of(follower));
}

/// Submits jobs, and corrupts the first job's payload on the leader. Returns that node's index once it leads again.
async fn corrupt_first_payload(cluster: &mut Cluster) -> usize {
    let (leader, client) = (leader_of(cluster).await, cluster.client(None));
    cluster.wait_until_equal().await; // Payloads only get separate rows once the leader knows every node's format.
    submit(cluster, 8, LARGE).await;
    until(cluster, leader, "compacted beyond the first job", |s| s.first + 7 > s.last).await;
    cluster.kill(leader);
    let state = tokio_rusqlite::rusqlite::Connection::open(cluster.data(leader).join("state.db")).unwrap();
    assert_eq!(state.execute("update payloads set bytes = zeroblob(length(bytes)) where id = 1", []), Ok(1));
    drop(state);
    cluster.spawn(leader);
    wait_for("that node as the leader", TIMEOUT, async || {
        let _ = client.transfer_leadership(leader as u64 + 1, TIMEOUT).await;
        wanted(cluster.wait_for_leader().await.node, |node| *node == leader as u64 + 1)
    })
    .await;
    leader
}

async fn claim(cluster: &Cluster, max_jobs: u32) -> Vec<wire::ClaimedJob> {
    let handlers = vec!["echo".into()];
    let claim = wire::ClaimRequest { worker: "w".into(), handlers, max_jobs, lease_ms: 60_000, ..Default::default() };
    // The wait gives the call time for an election.
    cluster.client(None).claim(wire::ClaimRequest { wait_ms: 10_000, ..claim }).await.unwrap().jobs
}

/// A large payload is not read at startup or when a claim is stored, so only scrubbing or the claim itself finds it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_corrupt_payload_gets_it_from_a_peer() {
    let mut cluster = start(4).await;
    let leader = corrupt_first_payload(&mut cluster).await;
    let jobs = claim(&cluster, 1).await;
    assert_eq!((jobs[0].id, jobs[0].attempt), (1, 1));
    assert!(jobs[0].payload == raftdeck_test_support::noise(LARGE), "another payload");
    assert!(cluster.log_of(leader).contains("repaired job 1 with the copy of n"), "{}", cluster.log_of(leader));
    assert!(!cluster.data(leader).join("state.db.damaged").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_node_runs_the_jobs_beside_a_corrupt_payload() {
    let mut cluster = start_nodes(1, 4).await;
    corrupt_first_payload(&mut cluster).await;
    let jobs = claim(&cluster, 3).await;
    assert_eq!(Vec::from_iter(jobs.iter().map(|job| (job.id, job.attempt))), [(2, 1), (3, 1)]);
    assert!(jobs.iter().all(|job| job.payload == raftdeck_test_support::noise(LARGE)), "another payload");
    assert!(cluster.log_of(0).contains("job 1 cannot run: damaged"), "{}", cluster.log_of(0));

    cluster.client(None).cancel(raftdeck_jobs::JobId(1), TIMEOUT).await.unwrap();
    let cancelled = cluster.status(0).await.unwrap().applied;
    submit(&cluster, 8, LARGE).await;
    until(&cluster, 0, "compacted beyond the cancellation", |s| s.first > cancelled).await;
    cluster.kill(0);
    cluster.spawn(0);
    assert_eq!(claim(&cluster, 1).await[0].id, 4);
}

/// A snapshot becomes corrupt while it is being sent. The leader stops sending it and makes another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_becomes_corrupt_is_taken_again() {
    let mut cluster = start(4).await;
    let leader = leader_of(&cluster).await;
    let follower = (leader + 1) % 3;
    half_a_snapshot(&mut cluster, leader, follower).await;
    let term = cluster.status(leader).await.unwrap().term;
    let lines = |node: usize, what: &str| cluster.log_of(node).lines().filter(|l| l.contains(what)).count();
    let made = lines(leader, "made a snapshot as of");
    // Flip a bit in a payload that has not been sent. The snapshot may be a few entries behind, so spare the last ones.
    let segments = fs::read_dir(cluster.data(leader).join("payloads")).unwrap().map(|file| file.unwrap().path());
    let segment = segments.filter(|path| fs::metadata(path).unwrap().len() > 20 * LARGE as u64).max().unwrap();
    let file = fs::OpenOptions::new().read(true).write(true).open(segment).unwrap();
    let offset = file.metadata().unwrap().len() - 17 * LARGE as u64 / 2;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
    heal(&cluster, leader).await;
    equal(&cluster, leader, follower).await;
    let found = (lines(leader, "is damaged; making another"), lines(leader, "made a snapshot as of"));
    assert_eq!(found, (1, made + 1), "{}", cluster.log_of(leader));
    assert_eq!(lines(follower, "is damaged; requesting it again"), 0, "a damaged chunk was sent");
    assert_eq!((cluster.status(follower).await.unwrap().term, leader_of(&cluster).await), (term, leader));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_log_is_resynced_and_one_without_its_mark_is_admitted_again() {
    let mut cluster = start(4).await;
    let leader = leader_of(&cluster).await;
    let damaged = (leader + 1) % 3;
    submit(&cluster, 3, LARGE).await;
    equal(&cluster, leader, damaged).await;
    let before = until(&cluster, leader, "bound to a storage id for each member", |s| {
        s.membership.as_ref().is_some_and(|m| m.bindings.len() == 3)
    })
    .await;

    cluster.kill(damaged);
    for file in ["log.db", "log.db-wal", "state.db", "state.db-wal"] {
        let path = cluster.data(damaged).join(file);
        if let Ok(mut bytes) = fs::read(&path) {
            bytes.iter_mut().for_each(|byte| *byte ^= 0x55);
            fs::write(path, bytes).unwrap();
        }
    }
    cluster.spawn(damaged);
    equal(&cluster, leader, damaged).await;
    let log = cluster.log_of(damaged);
    assert!(log.contains("damaged: ") && log.contains("waits for a leader to refill it"), "{log}");
    let now = cluster.status(leader).await.unwrap();
    assert_eq!(
        (now.term, now.membership),
        (before.term, before.membership.clone()),
        "the node must stay the same member"
    );

    cluster.kill(damaged);
    fs::remove_file(cluster.data(damaged).join("mark")).unwrap();
    cluster.spawn(damaged);
    let node = damaged as u64 + 1;
    let bound = |s: &NodeStatus| {
        let membership = s.membership.clone().unwrap_or_default();
        let binding = membership.bindings.iter().find(|b| b.node == node).map(|b| b.storage_id.clone());
        membership.voters.contains(&node).then_some(binding).flatten()
    };
    let old = bound(&before).unwrap();
    until(&cluster, leader, "ready: it must admit the node again", |s| bound(s).is_some_and(|id| id != old)).await;
    equal(&cluster, leader, damaged).await;
    // After another crash it is still the same member.
    cluster.kill(damaged);
    cluster.spawn(damaged);
    equal(&cluster, leader, damaged).await;
    let now = cluster.status(leader).await.unwrap();
    assert_eq!(now.term, before.term, "there was no election");
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(|file| file.unwrap()).filter(|file| file.file_type().unwrap().is_file())
    {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// Builds a stopped cluster in which `restored` and `misled` acknowledged jobs while `leader` was down. The directory
/// of `restored` is then replaced by an older copy. Returns `[leader, restored, misled]`, and the term of these jobs.
async fn with_old_copy() -> (Cluster, [usize; 3], u64) {
    // No log is compacted, because a snapshot would hide the difference.
    let mut cluster = start(1_000).await;
    let leader = leader_of(&cluster).await;
    let (restored, misled) = ((leader + 1) % 3, (leader + 2) % 3);
    submit(&cluster, 1, 1).await;
    equal(&cluster, leader, restored).await;
    equal(&cluster, leader, misled).await;
    cluster.kill(restored);
    let (data, old) = (cluster.data(restored), cluster.path("old"));
    copy(&data, &old);
    cluster.spawn(restored);
    equal(&cluster, leader, restored).await;
    cluster.kill(leader);
    submit(&cluster, 2, 1).await;
    let NodeStatus { term, applied, .. } = until(&cluster, misled, "all jobs", |s| s.live_jobs == 3).await;
    // After a restart, a node only knows that entries are committed if they are in its state database. Requesting a
    // backup waits until they are.
    let backup = cluster.admin(misled).backup(wire::BackupRequest { min_index: applied, ..Default::default() }).await;
    backup.unwrap().into_inner().message().await.unwrap();
    cluster.kill(restored);
    cluster.kill(misled);
    fs::remove_dir_all(&data).unwrap();
    copy(&old, &data);
    (cluster, [leader, restored, misled], term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_of_a_directory_does_not_vote_and_is_resynced() {
    let (mut cluster, [leader, restored, misled], _) = with_old_copy().await;
    let before = fs::read_to_string(cluster.data(restored).with_extension("id")).unwrap();
    cluster.spawn(restored);
    cluster.spawn(leader);
    until(&cluster, restored, "a new member", |s| s.storage_id != before.trim()).await;
    cluster.spawn(misled);
    until(&cluster, restored, "all acknowledged jobs", |s| s.live_jobs == 3).await;
    equal(&cluster, misled, restored).await;
}

/// Builds a cluster with two conflicting histories: an undetected old copy and the node that was down elect a second
/// leader. Returns the cluster and the node that missed this election.
///
/// The second leader can have the same term as the first, because the copy has lost its vote. Returns `None` if that
/// does not match `in_one_term`.
async fn two_histories(in_one_term: bool) -> Option<(Cluster, usize)> {
    let (mut cluster, [leader, restored, misled], term) = with_old_copy().await;
    // Hide that the copy is old, as restoring a snapshot of the whole machine would if no peer had witnessed more.
    fs::remove_file(cluster.data(restored).with_extension("generation")).unwrap();
    for peer in [leader, misled] {
        fs::write(cluster.data(peer).join("witnessed"), []).unwrap();
    }
    cluster.spawn(restored);
    cluster.spawn(leader);
    submit(&cluster, 4, 2).await;
    // Each restart raises the term. If the first history had split votes, we need several restarts.
    while !in_one_term && cluster.status(restored).await.unwrap().term <= term {
        cluster.kill(restored);
        cluster.kill(leader);
        cluster.spawn(restored);
        cluster.spawn(leader);
        submit(&cluster, 1, 2).await;
    }
    ((cluster.status(restored).await.unwrap().term == term) == in_one_term).then_some((cluster, misled))
}

async fn assert_starts_over(mut cluster: Cluster, misled: usize) {
    let leader = leader_of(&cluster).await;
    let before = fs::read_to_string(cluster.data(misled).with_extension("id")).unwrap();
    cluster.spawn(misled);
    until(&cluster, misled, "a new member", |s| s.storage_id != before.trim() && s.applied > 0 && !s.damaged).await;
    equal(&cluster, leader, misled).await;
}

/// Two logs have different entries with the same index and term. The node that missed the second leader finds that its
/// state is wrong, and gets the state of the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_state_differs_from_the_others_gets_their_state() {
    let (cluster, misled) = loop {
        if let Some(made) = two_histories(true).await {
            break made;
        }
    };
    assert_starts_over(cluster, misled).await;
}

/// The node refuses the entries of the leader, because it has committed others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_committed_entries_differ_from_the_others_gets_their_state() {
    let (cluster, misled) = two_histories(false).await.expect("the last election took a higher term");
    assert_starts_over(cluster, misled).await;
}
