//! An endurance run with lasting faults. Memory and disks are small, and a minority of the nodes stays broken until the
//! `recovery` phase, in which the faults end and the nodes must catch up. Each healthy node also has a flipped bit in
//! some of its jobs.
//!
//! Clients submit more jobs than fit into memory, run some of them, and cancel and purge the rest. Invariants:
//! - each group keeps acknowledging requests, and refuses none for lack of memory or disk space;
//! - each job is delivered with its payload and on its first attempt, and each flipped bit is repaired;
//! - a healthy node stays up and keeps its vote. Its log, its state and each write to its state database stay within
//!   their size limits.

mod client;
mod outage;
mod persistent_fault;
mod recovery;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
};

use raftdeck_raft::NodeId;
use raftdeck_replica::{group::LogCompaction, scheduler::Pacing};
use raftdeck_shared::cluster::Timing;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use self::{client::Client, persistent_fault::PersistentFault};
use super::{controller::Controllers, nodes::Nodes};
use crate::{
    cluster::{Cluster, Options, event::ClusterEvent, transcript},
    outcome::{Outcome, SwarmOptions},
    violation::Violation,
};

/// The memory budget for each group.
const BUDGET_BYTES: u64 = 2 << 20;

/// How many bytes the log retains. The state database also counts as behind once its next write exceeds this size.
const LOG_RETAINED_BYTES: usize = 16 << 10;

/// The disk capacity for one replica. The two write-ahead logs take 4 MiB each.
const DISK_BYTES: usize = 20 << 20;
const FREE_BYTES_MIN: u64 = 3 << 20;

/// Maximum size of one write to the state database. This allows for one extra entry, and the pages every write touches.
const WRITE_BYTES_MAX: usize = 400 << 10;

/// Maximum time without progress. This allows for the pause between two scrubbing passes.
const STALL_MS_MAX: u64 = 20_000;

/// Performs an endurance run, and adds its results to the outcome of a seed.
pub(crate) fn run(options: &SwarmOptions, outcome: &mut Outcome) {
    let mut run = EnduranceRun::new(options, outcome);
    let ended = catch_unwind(AssertUnwindSafe(|| run.phases()));
    let violation = ended.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic))).err();
    outcome.violation = violation;
}

struct EnduranceRun<'a> {
    outcome: &'a mut Outcome,
    has_transcript: bool,
    rng: StdRng,
    nodes: Nodes,
    controllers: Controllers,
    broken: BTreeMap<NodeId, PersistentFault>,
    is_recovering: bool,
    /// The nodes that we have stopped on purpose.
    down: BTreeSet<NodeId>,
    /// The capacity of each node's disk, where all its groups share one.
    disks: BTreeMap<NodeId, usize>,
    /// One client per group. If there are several groups, group 1 has no queues and no client.
    clients: Vec<Option<Client>>,
}

impl<'a> EnduranceRun<'a> {
    fn new(options: &SwarmOptions, outcome: &'a mut Outcome) -> EnduranceRun<'a> {
        let mut rng = StdRng::seed_from_u64(!outcome.seed);
        let groups = if options.groups == 1 { 1 } else { rng.random_range(2..=3) };
        let count = if rng.random_bool(0.8) { 3 } else { 5 };
        let mut compaction = LogCompaction::new(10_000, LOG_RETAINED_BYTES);
        compaction.behind_bytes = LOG_RETAINED_BYTES;
        compaction.deleted_bytes_max = WRITE_BYTES_MAX / 2;
        let disk_us = 50..=rng.random_range(200..10_000);
        // Vary the timing, from that of a local cluster to the slower one that `init` configures.
        let election_min_ms = [Timing::default().election_min_ms, 600, 1_200][(outcome.seed % 3) as usize];
        let timing = Timing { election_min_ms, election_max_ms: 2 * election_min_ms, ..Timing::default() };
        let nodes = Nodes::new(count, groups, (count as usize, 1), || Options {
            compaction,
            timing,
            disk_us: disk_us.clone(),
            pacing: Pacing { scrub_bytes_per_s: 2_000_000, ..Pacing::DEFAULT },
            is_state_instant: false,
            budget_bytes: BUDGET_BYTES * groups as u64,
            free_bytes_min: FREE_BYTES_MIN,
            segment_bytes: outcome.seed.is_multiple_of(8).then_some(30_000..=300_000),
            ..Options::fault_free(count, rng.random())
        });
        let clients = (0..groups).map(|at| (at > 0 || groups == 1).then(|| Client::new(rng.random()))).collect();
        EnduranceRun {
            outcome,
            has_transcript: options.transcript,
            rng,
            nodes,
            controllers: Controllers::default(),
            broken: BTreeMap::new(),
            is_recovering: false,
            down: BTreeSet::new(),
            disks: BTreeMap::new(),
            clients,
        }
    }

    /// Runs all phases in order.
    fn phases(&mut self) -> Result<(), Violation> {
        self.log_line("a new cluster, with faults that last");
        let ids = self.nodes.first().ids();
        for &node in &ids {
            self.nodes.add(node)?;
            self.nodes.drives(node).for_each(|drive| drive.limit(Some(DISK_BYTES)));
        }
        self.until("the first submits", |client, group| client.submit(group, 30))?;
        // Break a minority. The remaining nodes must get through all of the following phases.
        for node in ids.iter().copied().sample(&mut self.rng, ids.len() / 2) {
            let fault = PersistentFault::draw(&mut self.rng);
            *self.outcome.counts.faults.entry(fault.name()).or_default() += 1;
            self.log_line(&format!("{} {node}", fault.name()));
            self.nodes.groups.iter_mut().for_each(|group| fault.begin(group, node));
            self.broken.insert(node, fault);
        }
        let healthy = Vec::from_iter(ids.into_iter().filter(|node| !self.broken.contains_key(node)));
        self.until("the submits", |client, group| client.submit(group, 200))?;
        self.until("the writes of the state", |client, group| Ok(client.flip_bits(group, &healthy)))?;
        self.until("the claims", Client::work)?;
        self.until("the repairs", |client, group| Ok(client.is_repaired(group)))?;
        self.until("the cancels", Client::cancel)?;
        self.until("the purge", |client, group| client.purge(group, &healthy))?;
        self.run_recovery_phase()?;
        self.diagnose_outage()
    }

    /// Steps the cluster and calls `work` for each client, until all are done. Fails if a client stops making progress.
    fn until(
        &mut self,
        what: &'static str,
        mut work: impl FnMut(&mut Client, &mut Cluster) -> Result<bool, Violation>,
    ) -> Result<(), Violation> {
        let began_ms = self.nodes.now_ms();
        loop {
            self.step()?;
            let now_ms = self.nodes.now_ms();
            let mut is_done = true;
            for (client, group) in self.clients.iter_mut().zip(&mut self.nodes.groups) {
                let Some(client) = client else { continue };
                if work(client, group)? {
                    continue;
                }
                is_done = false;
                if now_ms - client.progress_ms.max(began_ms) > STALL_MS_MAX {
                    return Err(Violation::NotServed(format!(
                        "{what} made no progress for {STALL_MS_MAX} ms; {}",
                        group.describe()
                    )));
                }
            }
            if is_done {
                return Ok(());
            }
        }
    }

    /// Advances all groups by one step, keeps the faults going, and checks the invariants.
    fn step(&mut self) -> Result<(), Violation> {
        self.disks.iter().for_each(|(node, bytes)| self.nodes.share_disk(*node, *bytes));
        self.nodes.step()?;
        for at in 0..self.nodes.groups.len() {
            for (node, fault) in &self.broken {
                fault.sustain(&mut self.nodes.groups[at], *node)?;
            }
            for (at_us, event) in self.nodes.groups[at].take_events() {
                if self.has_transcript
                    && let Some(line) = transcript::line(&event)
                {
                    self.log_line(&format!("g{} {line}", at + 1));
                }
                if let ClusterEvent::DiskFailed(node, why) = &event
                    && self.is_recovering
                    && why.contains("full")
                {
                    return Err(Violation::NotServed(format!("{node} has filled its disk: {why}")));
                }
                self.clients[at].as_mut().map_or(Ok(()), |client| client.handle_event(at_us / 1000, event))?;
            }
            if !self.is_recovering {
                let group = &self.nodes.groups[at];
                for node in group.ids().into_iter().filter(|node| !self.broken.contains_key(node)) {
                    check_healthy(group, node)?;
                }
            }
        }
        if self.is_recovering && self.nodes.now_ms().is_multiple_of(persistent_fault::RESTART_EVERY_MS) {
            let first = &mut self.nodes.groups[0];
            first.ids().into_iter().filter(|node| !self.down.contains(node)).try_for_each(|node| first.start(node))?;
        }
        self.controllers.step(&mut self.nodes, &mut self.rng)
    }

    fn log_line(&mut self, line: &str) {
        if self.has_transcript {
            self.outcome.transcript.push(format!("{:>10.1} {line}", self.nodes.now_ms() as f64));
        }
    }
}

/// Checks that a healthy node is up and undamaged, and stays within its size limits.
fn check_healthy(group: &Cluster, node: NodeId) -> Result<(), Violation> {
    let Some(replica) = group.replica(node).filter(|replica| replica.raft().is_intact()) else {
        return Err(Violation::NotServed(format!(
            "the healthy node {node} is down or has lost its vote; {}",
            group.describe()
        )));
    };
    let memory = replica.memory_use();
    let bounds = [
        ("a log and a state", replica.raft().log().bytes() + memory.bytes as usize, memory.limit as usize),
        ("a write of the state database", group.largest_state_write(node), WRITE_BYTES_MAX),
    ];
    match bounds.into_iter().find(|(_, found, limit)| found > limit) {
        Some((what, found, limit)) => Err(Violation::Unbounded { node, what, found, limit }),
        None => Ok(()),
    }
}
