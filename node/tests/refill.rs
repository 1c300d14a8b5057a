//! Three real processes: the leader repairs a node that was down for too long or whose disk lost data.

use std::{
    fs,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::Instant,
};

use raftdeck_shared::{
    client::{Channel, Client, channel},
    cluster::{ClusterFile, ExecutorSettings, LogSettings, NodeEntry, Timing},
    wire::{self, NodeStatus, admin_client::AdminClient, fault_spec::Fault},
};
use raftdeck_test_support::process::{Process, WITHIN, free_addresses, node};
use tempfile::TempDir;

/// Size of a payload; a node keeps only few such entries in its log.
const LARGE: usize = 400 << 10;

struct Cluster {
    home: TempDir,
    file: ClusterFile,
    nodes: Vec<Option<Process>>,
}

impl Cluster {
    /// Starts three nodes that keep only a short log. If another process has taken one of the free ports, it tries others.
    async fn start(keep_entries: u64) -> Cluster {
        loop {
            let mut cluster = Cluster::of_free_ports(keep_entries);
            for node in 0..3 {
                cluster.up(node);
            }
            let until = Instant::now() + WITHIN;
            while Instant::now() < until {
                if cluster.nodes.iter_mut().flatten().any(Process::has_ended) {
                    break;
                }
                if cluster.leader().await.is_some() {
                    return cluster;
                }
            }
        }
    }

    fn of_free_ports(keep_entries: u64) -> Cluster {
        let home = tempfile::tempdir().unwrap();
        let addresses = free_addresses::<6>();
        let nodes = (1..).zip(addresses.chunks(2)).map(|(id, of_node)| NodeEntry::new(id, of_node[0], of_node[1]));
        let file = ClusterFile {
            cluster_id: "refill".into(),
            enable_faults: true,
            // Long enough that a busy machine causes no election.
            timing: Timing { election_min_ms: 1000, election_max_ms: 1500, ..Default::default() },
            log: LogSettings { keep_entries, keep_bytes: 1 << 20 },
            executor: ExecutorSettings { concurrency: 0, ..Default::default() },
            nodes: nodes.collect(),
            ..ClusterFile::default()
        };
        fs::write(home.path().join("cluster.toml"), file.to_toml()).unwrap();
        Cluster { home, file, nodes: vec![None, None, None] }
    }

    fn data(&self, node: usize) -> PathBuf {
        self.home.path().join(&self.file.nodes[node].name)
    }

    fn log_of(&self, node: usize) -> String {
        fs::read_to_string(self.home.path().join(format!("{}.log", self.file.nodes[node].name))).unwrap()
    }

    fn up(&mut self, place: usize) {
        let name = &self.file.nodes[place].name;
        let mut command = node(env!("CARGO_BIN_EXE_raftdeck-node"), self.home.path(), name);
        self.nodes[place] = Some(Process::start(&mut command));
    }

    /// Ends the process like a crash.
    fn kill(&mut self, node: usize) {
        drop(self.nodes[node].take().unwrap());
    }

    fn admin(&self, node: usize) -> AdminClient<Channel> {
        AdminClient::new(channel(&self.file.nodes[node].api.to_string()).unwrap())
    }

    fn client(&self) -> Client {
        Client::new(self.file.nodes.iter().map(|n| n.api.to_string())).unwrap()
    }

    async fn status(&self, node: usize) -> Option<NodeStatus> {
        self.admin(node).status(wire::StatusRequest::default()).await.ok().map(|reply| reply.into_inner())
    }

    async fn leader(&self) -> Option<usize> {
        for node in (0..3).filter(|n| self.nodes[*n].is_some()) {
            if self.status(node).await.is_some_and(|s| s.role() == wire::Role::Leader) {
                return Some(node);
            }
        }
        None
    }

    async fn until(&self, node: usize, what: &str, condition: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
        let until = Instant::now() + WITHIN;
        let mut last = None;
        while Instant::now() < until {
            last = self.status(node).await;
            if let Some(status) = last.take_if(|s| condition(s)) {
                return status;
            }
        }
        panic!("n{} is not {what}: {last:?}\n{}", node + 1, self.log_of(node));
    }

    /// Waits until a node has caught up with the leader, and asserts that both have the same state at the same index.
    async fn equal(&self, leader: usize, node: usize) {
        let goal = self.status(leader).await.unwrap().applied;
        let until = Instant::now() + WITHIN;
        loop {
            let there = self.until(leader, "at its earlier index", |s| s.applied >= goal).await;
            let here =
                self.until(node, "at the index of its leader", |s| s.applied >= there.applied && !s.damaged).await;
            if here.applied == there.applied {
                assert_eq!(here.state_hash, there.state_hash, "at index {}", here.applied);
                return;
            }
            assert!(Instant::now() < until, "never seen at the same index: {} and {}", here.applied, there.applied);
        }
    }

    /// Submits jobs, which no executor runs.
    async fn submit(&self, count: usize, bytes: usize) {
        let client = self.client();
        for _ in 0..count {
            let job = wire::NewJob {
                handler: "echo".into(),
                payload: raftdeck_test_support::noise(bytes).into(),
                ..Default::default()
            };
            client.submit(job, WITHIN).await.unwrap();
        }
    }

    async fn cut(&self, from: usize, peer: usize) {
        let fault = Fault::Cut(wire::CutFault { peer: peer as u64 + 1 });
        let spec = Some(wire::FaultSpec { fault: Some(fault) });
        let request = wire::InjectFaultRequest { spec, ..Default::default() };
        self.admin(from).inject_fault(request).await.unwrap();
    }

    async fn heal(&self, node: usize) {
        self.admin(node).heal_faults(wire::HealFaultsRequest::default()).await.unwrap();
    }
}

/// Stops a follower until it needs a snapshot, and cuts its link when it has received less than half of it. Returns the
/// metadata of the incomplete file.
async fn half_a_snapshot(cluster: &mut Cluster, leader: usize, follower: usize) -> fs::Metadata {
    let incoming = cluster.data(follower).join("incoming.db");
    let size = || fs::metadata(&incoming).map_or(0, |m| m.len());
    let sent = cluster.data(leader).join("snapshot.db");
    // The transfer may end before the cut. The next attempt has more data to send.
    loop {
        let seen = cluster.until(follower, "up", |s| s.applied > 0 && s.leader != 0).await.last;
        cluster.kill(follower);
        cluster.submit(40, LARGE).await;
        cluster.until(leader, "compacted beyond the log of the follower", |s| s.first > seen + 1).await;
        cluster.up(follower);
        let until = Instant::now() + WITHIN;
        while size() < 2 << 20 && !cluster.log_of(follower).contains("the tables are those of a snapshot") {
            assert!(Instant::now() < until, "no snapshot arrives: {}", cluster.log_of(leader));
            tokio::task::yield_now().await;
        }
        cluster.cut(leader, follower).await;
        if let Ok(half) = fs::metadata(&incoming)
            && half.len() < fs::metadata(&sent).unwrap().len() / 2
        {
            return half;
        }
        cluster.heal(leader).await;
        fs::write(cluster.home.path().join(format!("n{}.log", follower + 1)), "").unwrap();
    }
}

/// The leader has compacted the entries that a follower needs, and sends it a snapshot. The link is cut in the middle of
/// the transfer, and the follower crashes as well. The transfer continues where it stopped, and the term does not change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_receives_a_snapshot_over_a_link_that_breaks() {
    let mut cluster = Cluster::start(4).await;
    let leader = cluster.leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let half = half_a_snapshot(&mut cluster, leader, follower).await;
    let (inode, stored) = (half.ino(), half.len());
    assert!(stored >= 2 << 20);
    let term = cluster.status(leader).await.unwrap().term;
    cluster.kill(follower);
    cluster.up(follower);
    cluster.until(follower, "up", |_| true).await;
    cluster.heal(leader).await;
    cluster.equal(leader, follower).await;
    // The state database is the partly received file, so the transfer did not start again.
    let state = fs::metadata(cluster.data(follower).join("state.db")).unwrap();
    assert_eq!(state.ino(), inode, "{}", cluster.log_of(follower));
    assert!(cluster.log_of(follower).contains("continues at byte"), "{}", cluster.log_of(follower));
    let status = cluster.status(follower).await.unwrap();
    assert_eq!((status.term, cluster.leader().await), (term, Some(leader)));
    assert!(status.first > 1 && !status.damaged);
    println!("{}", cluster.log_of(follower).lines().filter(|l| l.contains("snapshot")).collect::<Vec<_>>().join("\n"));
    println!("{}", cluster.log_of(leader).lines().filter(|l| l.contains("snapshot")).collect::<Vec<_>>().join("\n"));
    // The follower applies new entries to the installed state, and restarts with it.
    cluster.submit(2, LARGE).await;
    cluster.equal(leader, follower).await;
    cluster.kill(follower);
    cluster.up(follower);
    cluster.equal(leader, follower).await;
    assert!(!cluster.log_of(follower).contains("damaged"), "{}", cluster.log_of(follower));
}

/// A snapshot becomes corrupt while it is being sent. The leader stops sending it and makes another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_becomes_corrupt_is_taken_again() {
    let mut cluster = Cluster::start(4).await;
    let leader = cluster.leader().await.unwrap();
    let follower = (leader + 1) % 3;
    half_a_snapshot(&mut cluster, leader, follower).await;
    let term = cluster.status(leader).await.unwrap().term;
    let lines = |node: usize, what: &str| cluster.log_of(node).lines().filter(|l| l.contains(what)).count();
    let made = lines(leader, "made a snapshot as of");
    // Flip a bit in the last chunk.
    let file = fs::OpenOptions::new().read(true).write(true).open(cluster.data(leader).join("snapshot.db")).unwrap();
    let (last, mut byte) = (file.metadata().unwrap().len() - 1, [0]);
    file.read_exact_at(&mut byte, last).unwrap();
    file.write_all_at(&[byte[0] ^ 1], last).unwrap();
    cluster.heal(leader).await;
    cluster.equal(leader, follower).await;
    let found = (lines(leader, "is damaged at byte"), lines(leader, "made a snapshot as of"));
    assert_eq!(found, (1, made + 1), "{}", cluster.log_of(leader));
    assert_eq!(lines(follower, "is damaged; requesting it again"), 0, "a damaged chunk was sent");
    assert_eq!((cluster.status(follower).await.unwrap().term, cluster.leader().await), (term, Some(leader)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_log_is_refilled_and_one_without_its_mark_is_admitted_again() {
    let mut cluster = Cluster::start(4).await;
    let leader = cluster.leader().await.unwrap();
    let damaged = (leader + 1) % 3;
    cluster.submit(3, LARGE).await;
    cluster.equal(leader, damaged).await;
    let before = cluster
        .until(leader, "bound to a storage id for each member", |s| {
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
    cluster.up(damaged);
    cluster.equal(leader, damaged).await;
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
    cluster.up(damaged);
    let node = damaged as u64 + 1;
    let bound = |s: &NodeStatus| {
        let membership = s.membership.clone().unwrap_or_default();
        let binding = membership.bindings.iter().find(|b| b.node == node).map(|b| b.storage_id.clone());
        membership.voters.contains(&node).then_some(binding).flatten()
    };
    let old = bound(&before).unwrap();
    cluster.until(leader, "ready: it must admit the node again", |s| bound(s).is_some_and(|id| id != old)).await;
    cluster.equal(leader, damaged).await;
    // After another crash it is still the same member.
    cluster.kill(damaged);
    cluster.up(damaged);
    cluster.equal(leader, damaged).await;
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

/// A stopped cluster in which `restored` and `misled` acknowledged jobs while `leader` was down. Then the directory of `restored`
/// was replaced by a copy from before. Returns `[leader, restored, misled]`, and the term of these jobs.
async fn with_old_copy() -> (Cluster, [usize; 3], u64) {
    // No log is compacted, because a snapshot would hide the difference.
    let mut cluster = Cluster::start(1_000).await;
    let leader = cluster.leader().await.unwrap();
    let (restored, misled) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.submit(1, 1).await;
    cluster.equal(leader, restored).await;
    cluster.equal(leader, misled).await;
    cluster.kill(restored);
    let (data, old) = (cluster.data(restored), cluster.home.path().join("old"));
    copy(&data, &old);
    cluster.up(restored);
    cluster.equal(leader, restored).await;
    cluster.kill(leader);
    cluster.submit(2, 1).await;
    let term = cluster.status(misled).await.unwrap().term;
    cluster.kill(restored);
    cluster.kill(misled);
    fs::remove_dir_all(&data).unwrap();
    copy(&old, &data);
    (cluster, [leader, restored, misled], term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_of_a_directory_does_not_vote_and_is_refilled() {
    let (mut cluster, [leader, restored, misled], _) = with_old_copy().await;
    let before = fs::read_to_string(cluster.data(restored).with_extension("id")).unwrap();
    cluster.up(restored);
    cluster.up(leader);
    cluster.until(restored, "a new member", |s| s.storage_id != before.trim()).await;
    cluster.up(misled);
    cluster.until(restored, "all acknowledged jobs", |s| s.live_jobs == 3).await;
    cluster.equal(misled, restored).await;
}

/// A cluster in which an undetected old copy elected another leader together with a node that was down; and the node that missed
/// this. The second leader may have the term of the first, because the copy has lost its vote. `None` if that is not as wanted.
async fn two_histories(in_one_term: bool) -> Option<(Cluster, usize)> {
    let (mut cluster, [leader, restored, misled], term) = with_old_copy().await;
    // As after a snapshot of the whole machine was restored.
    fs::remove_file(cluster.data(restored).with_extension("generation")).unwrap();
    cluster.up(restored);
    cluster.up(leader);
    cluster.submit(4, 2).await;
    if !in_one_term {
        // The next leader has a higher term.
        cluster.kill(restored);
        cluster.kill(leader);
        cluster.up(restored);
        cluster.up(leader);
        cluster.submit(1, 2).await;
    }
    ((cluster.status(restored).await.unwrap().term == term) == in_one_term).then_some((cluster, misled))
}

async fn assert_starts_over(mut cluster: Cluster, misled: usize) {
    let leader = cluster.leader().await.unwrap();
    let before = fs::read_to_string(cluster.data(misled).with_extension("id")).unwrap();
    cluster.up(misled);
    cluster.until(misled, "a new member", |s| s.storage_id != before.trim() && s.applied > 0 && !s.damaged).await;
    cluster.equal(leader, misled).await;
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
