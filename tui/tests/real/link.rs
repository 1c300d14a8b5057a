//! A new node receives a large snapshot over a link that is cut twice during the transfer.
//!
//! The transfer must resume after each cut, and its size must not delay heartbeats. So the test checks all nodes until the
//! learner has caught up: no node starts an election, and the term does not change.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
    time::{Duration, Instant},
};

use raftdeck_admin::connect::one_node;
use raftdeck_shared::{
    client::Credentials,
    wire::{self, NewJob, Role, fault_spec::Fault},
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster},
    wait::{wait_for, wanted},
};

use super::TIMEOUT;

/// Election timeouts that a busy machine does not exceed, and logs so short that a new node needs a snapshot.
const SETTINGS: &str = "[timing]\ntick_ms = 50\nheartbeat_ms = 200\nelection_min_ms = 2500\nelection_max_ms = 3000\n\
                        [log]\nkeep_entries = 4\nkeep_bytes = 1048576\n[handlers.later]\nexternal = true\n";
const ELECTION_MIN: Duration = Duration::from_millis(2500);

/// The number of jobs in a bulk, each with a payload of this size.
const BULK_JOBS: u64 = 4;
const PAYLOAD_BYTES: usize = 1 << 20;

/// Limit for the transfer between two cuts.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);

/// Ids of the new nodes. If a transfer ends before the second cut, the test repeats it with the next node.
const LEARNERS: std::ops::RangeInclusive<u64> = 4..=8;

/// Checks a cluster while a learner receives a snapshot.
struct Watch<'a> {
    cluster: &'a Cluster,
    leader: wire::NodeStatus,
    learner: u64,
    results: Results,
}

/// The results of all checks.
#[derive(Debug, Default)]
struct Results {
    /// The size of the snapshot.
    bytes: u64,
    /// The highest offset that the learner has requested.
    stored: u64,
    /// The inode of the incoming file, and its size.
    inode: Option<u64>,
    on_disk: u64,
    /// For each cut: the bytes on the learner's disk when the link was healed, and the first offset that it requested then.
    resumed: Vec<(u64, u64)>,
    /// The longest time without a message from the leader that a voter has reported.
    silent: Duration,
    checks: u64,
}

/// The progress of the transfer.
#[derive(Debug, PartialEq, Eq)]
enum TransferPhase {
    /// The learner has requested no data.
    Before,
    /// The learner has requested the data from this offset.
    During(u64),
    /// The learner has applied all entries that the leader has applied.
    Done,
}

impl Watch<'_> {
    fn api(&self) -> String {
        self.cluster.file.nodes.iter().find(|n| n.id.0 == self.leader.node).unwrap().api.to_string()
    }

    fn data(&self, file: &str) -> PathBuf {
        self.cluster.path(&format!("n{}", self.learner)).join(file)
    }

    /// Checks that no node starts an election, that the term does not change, and that the stored part never shrinks.
    async fn check(&mut self) -> TransferPhase {
        let mut leader = None;
        for node in &self.cluster.file.nodes {
            let status = one_node::status(&Credentials::None.into(), &node.api.to_string(), TIMEOUT).await.unwrap();
            let leadership = (self.leader.term, self.leader.node);
            assert_eq!((status.term, status.leader), leadership, "{} has another term or leader", status.name);
            if status.node == self.leader.node {
                leader = Some(status);
                continue;
            }
            assert_eq!(status.role(), Role::Follower, "{} campaigns", status.name);
            self.results.silent = self.results.silent.max(Duration::from_millis(status.heard_ms));
        }
        self.results.checks += 1;
        let leader = leader.unwrap();
        assert_eq!(leader.role(), Role::Leader);
        self.check_file();
        let applied = self.check_learner(&leader).await;
        let peer = leader.peers.iter().find(|p| p.node == self.learner);
        match peer.and_then(|p| p.snapshot).filter(|s| s.bytes > 0) {
            Some(wire::SnapshotProgress { stored, bytes }) => {
                assert!(stored >= self.results.stored, "{} bytes were stored, now {stored}", self.results.stored);
                (self.results.stored, self.results.bytes) = (stored, bytes);
                TransferPhase::During(stored)
            }
            None if applied.is_some_and(|applied| applied >= leader.applied) => TransferPhase::Done,
            // The learner has installed the snapshot and receives the entries after it.
            None if self.results.bytes > 0 => TransferPhase::During(self.results.bytes),
            None => TransferPhase::Before,
        }
    }

    /// Checks that the learner has no other term or leader and starts no election. Returns its applied index.
    async fn check_learner(&self, leader: &wire::NodeStatus) -> Option<u64> {
        let address = leader.known.iter().find(|known| known.node == self.learner)?;
        let status = one_node::status(&Credentials::None.into(), &address.api, TIMEOUT).await.ok()?; // It may not be ready yet.
        assert!([0, leader.term].contains(&status.term), "the learner is in term {}", status.term);
        assert!([0, leader.node].contains(&status.leader), "the learner follows {}", status.leader);
        assert_eq!(status.role(), Role::Follower, "the learner campaigns");
        Some(status.applied)
    }

    /// Checks that the snapshot is received into one file, which only grows.
    fn check_file(&mut self) {
        let Ok(file) = fs::metadata(self.data("incoming.db")) else { return };
        assert_eq!(*self.results.inode.get_or_insert(file.ino()), file.ino(), "the snapshot was started again");
        assert!(file.len() >= self.results.on_disk, "{} bytes were on disk, now {}", self.results.on_disk, file.len());
        self.results.on_disk = file.len();
    }

    /// Checks the cluster until the condition holds or the transfer is done.
    async fn until(&mut self, what: &str, condition: impl Fn(&Results, &TransferPhase) -> bool) -> TransferPhase {
        wait_for(what, TRANSFER_TIMEOUT, async || {
            let progress = self.check().await;
            if progress == TransferPhase::Done || condition(&self.results, &progress) {
                Ok(progress)
            } else {
                Err((progress, &self.results).into())
            }
        })
        .await
    }

    /// Delays each chunk, so that the transfer outlasts both cuts however fast the disk is.
    async fn slow_down(&self) {
        let link = wire::LinkFault { peer: self.learner, delay_ms: 250, ..Default::default() };
        let spec = Some(wire::FaultSpec { fault: Some(Fault::Link(link)) });
        let request = wire::InjectFaultRequest { spec, ..Default::default() };
        let mut leader = one_node::admin(&Credentials::None.into(), &self.api()).unwrap();
        wait_for("the leader to know the learner", TIMEOUT, async || Ok(leader.inject_fault(request.clone()).await?))
            .await;
    }

    /// Cuts the link when the learner has `part` quarters of the snapshot, for longer than an election timeout, then heals it.
    /// Returns false if the transfer was complete before the cut.
    async fn cut_at(&mut self, part: u64) -> bool {
        let has_part = |results: &Results, progress: &TransferPhase| match progress {
            TransferPhase::During(stored) => *stored >= part * results.bytes / 4,
            TransferPhase::Before | TransferPhase::Done => false,
        };
        self.until("a part of the snapshot", has_part).await;
        let api = self.api();
        let spec = Some(wire::FaultSpec { fault: Some(Fault::Cut(wire::CutFault { peer: self.learner })) });
        let cut = wire::InjectFaultRequest { spec, ..Default::default() };
        let cut =
            one_node::admin(&Credentials::None.into(), &api).unwrap().inject_fault(cut).await.unwrap().into_inner();
        let since = Instant::now();
        let progress = wait_for("two election timeouts", TIMEOUT, async || {
            wanted(self.check().await, |_| since.elapsed() >= 2 * ELECTION_MIN)
        })
        .await;
        let (on_disk, requested) = (self.results.on_disk, self.results.stored);
        one_node::admin(&Credentials::None.into(), &api)
            .unwrap()
            .heal_faults(wire::HealFaultsRequest { ids: vec![cut.id], ..Default::default() })
            .await
            .unwrap();
        if !matches!(progress, TransferPhase::During(stored) if stored < self.results.bytes && on_disk < self.results.bytes)
        {
            return false;
        }
        self.until("more of the snapshot", |results, _| results.stored > requested).await;
        if self.results.stored == requested {
            return false; // The rest arrived between two checks.
        }
        self.results.resumed.push((on_disk, self.results.stored));
        true
    }
}

/// Random bytes, which cannot be compressed.
fn random_bytes(seed: u64) -> Vec<u8> {
    let mut x = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let words = std::iter::repeat_with(|| {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        x.to_le_bytes()
    });
    words.take(PAYLOAD_BYTES / 8).flatten().collect()
}

async fn a_learner_joins_over_a_link_that_is_cut_twice(payloads: u64) {
    let mut cluster = Cluster::start(3, SETTINGS);
    let client = cluster.client(None);
    for bulk in 0..payloads.div_ceil(BULK_JOBS) {
        let job = |i| NewJob {
            handler: "later".into(),
            payload: random_bytes(BULK_JOBS * bulk + i + 1).into(),
            ..Default::default()
        };
        client.submit_bulk((0..BULK_JOBS).map(job).collect(), TRANSFER_TIMEOUT).await.unwrap();
    }
    wait_for("a compacted log", TRANSFER_TIMEOUT, async || {
        wanted(cluster.wait_for_leader().await.first, |first| *first > 1)
    })
    .await;
    for learner in LEARNERS {
        let leader = cluster.wait_for_leader().await;
        let started = Instant::now();
        let mut command = cluster.command(&["add", &format!("n{learner}"), "--learner", "--json"]);
        let added = tokio::task::spawn_blocking(move || CallOutput::of(&command.output().unwrap()));
        let mut watch = Watch { cluster: &cluster, leader: leader.clone(), learner, results: Results::default() };
        watch.slow_down().await;
        let was_cut = watch.cut_at(1).await && watch.cut_at(2).await;
        watch.until("the learner to catch up", |_, progress| *progress == TransferPhase::Done).await;
        let (took, database) = (started.elapsed(), fs::metadata(watch.data("state.db")).unwrap());
        let results = watch.results;
        assert_eq!(added.await.unwrap().json()["role"], "learner");
        cluster.reload();
        if !was_cut {
            println!("{} bytes were transferred before the cuts: repeating with the next node", results.bytes);
            continue;
        }
        println!("{} bytes in {took:?}, term {}: {results:?}", results.bytes, leader.term);
        assert_eq!(Some(database.ino()), results.inode, "the state database is the received file");
        for (on_disk, requested) in &results.resumed {
            assert!(
                *on_disk > 0 && requested >= on_disk,
                "had {on_disk} bytes on disk, but requested those from {requested}"
            );
        }
        let statuses = cluster.wait_until_equal().await;
        assert!(statuses.iter().all(|s| (s.term, s.leader) == (leader.term, leader.node)), "{statuses:?}");
        let learner = statuses.iter().find(|s| s.node == learner).unwrap();
        assert!(learner.first > 1 && learner.live_jobs >= payloads, "{learner:?}");
        return;
    }
    panic!("every transfer ended before the second cut");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_resumes_after_a_cut_and_causes_no_election() {
    a_learner_joins_over_a_link_that_is_cut_twice(12).await;
}

/// `cargo build --release && cargo test --release --workspace --test real -- --ignored --nocapture link::a_large`
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "256 MiB: takes minutes in a debug build"]
async fn a_large_snapshot_resumes_after_a_cut_and_causes_no_election() {
    a_learner_joins_over_a_link_that_is_cut_twice(256).await;
}
