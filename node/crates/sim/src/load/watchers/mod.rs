//! Clients that write and watch keys under faults. Every tenth seed has them.
//!
//! The watchers use the real node's [`Watches`], with a small buffer and small batches. They read at different speeds,
//! and resume elsewhere when their node crashes. `writes` generates the operations. The reference `model`
//! follows the committed log, and checks every reply and every node's keys. `invariants` checks each watch response
//! against that model.

mod invariants;
mod model;
mod writes;

use std::collections::BTreeMap;

use raftdeck_keys::{Interest, Keys, WatchId, WatchPoll, Watches};
use raftdeck_raft::NodeId;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use self::{invariants::Received, model::Model, writes::draw_span};
use crate::{cluster::Cluster, violation::Violation};

const WATCHERS: usize = 8;

/// A node's buffer holds only about ten events, so that slow watchers have to read from the history.
const BUFFER_BYTES: u64 = 10_000;

pub(crate) struct Watchers {
    rng: StdRng,
    model: Model,
    /// The watches on each process. Each watch's waker is the index of its watcher.
    processes: BTreeMap<Process, Watches<usize>>,
    watchers: Vec<Watcher>,
    /// How often each situation was reached.
    pub(crate) reached: BTreeMap<&'static str, u64>,
}

/// One run of a node: its id and its start count.
type Process = (NodeId, u64);

struct Watcher {
    received: Received,
    stream: Option<(Process, WatchId)>,
    /// Whether the watcher has been woken since it was last up to date.
    is_awake: bool,
    /// The probability that the watcher reads in a given step.
    read_probability: f64,
}

impl Watchers {
    /// Returns the watchers for a seed, if it has any.
    pub(crate) fn for_seed(seed: u64) -> Option<Watchers> {
        (seed % 10 == 5).then(|| {
            let mut rng = StdRng::seed_from_u64(!seed);
            let watchers = (0..WATCHERS).map(|_| Watcher::draw(&mut rng)).collect();
            Watchers { rng, watchers, model: Model::default(), processes: BTreeMap::new(), reached: BTreeMap::new() }
        })
    }

    /// Sends one write, and advances a random subset of the nodes and watchers.
    pub(crate) fn step(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        if let Some(&leader) = cluster.leaders().choose(&mut self.rng) {
            cluster.request_keys(leader, writes::draw(&mut self.rng, self.model.revision))?;
        }
        self.watch(cluster, &cluster.ids())
    }

    /// Checks that every watcher reaches the last revision once the cluster has recovered.
    pub(crate) fn finish(&mut self, cluster: &Cluster, members: &[NodeId]) -> Result<(), Violation> {
        self.watchers.iter_mut().for_each(|watcher| watcher.read_probability = 1.0);
        let mut complete = Ok(());
        for _ in 0..10_000 {
            self.watch(cluster, members)?;
            complete = self.watchers.iter().try_for_each(|watcher| watcher.received.check_complete(&self.model));
            if complete.is_ok() {
                break;
            }
        }
        complete
    }

    /// Updates the reference model, checks the keys of these nodes against it, and lets the watchers read.
    fn watch(&mut self, cluster: &Cluster, nodes: &[NodeId]) -> Result<(), Violation> {
        self.model.apply_log(cluster.committed_entries())?;
        for (what, times) in std::mem::take(&mut self.model.reached) {
            *self.reached.entry(what).or_default() += times;
        }
        let keys_of = |node: &NodeId| {
            Some(((*node, cluster.run_number(*node)), &cluster.replica(*node)?.machine().service().keys))
        };
        let up: BTreeMap<Process, &Keys> = nodes.iter().filter_map(keys_of).collect();
        self.processes.retain(|process, _| up.contains_key(process));
        // Check each node's keys, and usually let it pass new events on to its watches.
        for (process, keys) in &up {
            self.model.check_atomic(keys, |key| cluster.add_value(process.0, key))?;
            if cluster.replica(process.0).is_some_and(|replica| !replica.awaited().is_empty()) {
                *self.reached.entry("keys-entry-waits-for-values").or_default() += 1;
            }
            if keys.in_flight().is_some() {
                *self.reached.entry("keys-read-in-pieces").or_default() += 1;
            }
            let watches = self.processes.entry(*process).or_insert_with(|| Watches::new(BUFFER_BYTES));
            if self.rng.random_bool(0.7) {
                watches.advance(keys, self.rng.random_range(1..12), |at| self.watchers[*at].is_awake = true);
            }
        }
        let processes: Vec<Process> = up.keys().copied().collect();
        // A watcher without a stream resumes on a random node. The others read at their own pace.
        for (at, watcher) in self.watchers.iter_mut().enumerate() {
            let situation = match watcher.stream.filter(|(process, _)| up.contains_key(process)) {
                None => {
                    let Some(process) = processes.choose(&mut self.rng) else { continue };
                    let watches = self.processes.get_mut(process).expect("it is up");
                    let id = watches.add(watcher.received.interest.clone(), watcher.received.resume(), at);
                    watcher.stream = Some((*process, id));
                    watcher.is_awake = true;
                    "watch-resumed"
                }
                Some((process, id)) if self.rng.random_bool(watcher.read_probability) => {
                    let watches = self.processes.get_mut(&process).expect("it is up");
                    let node = (cluster, process.0, up[&process]);
                    let limit = self.rng.random_range(1..8);
                    let situation = watcher.read(watches, id, node, &self.model, limit)?;
                    if watcher.stream.is_none() || self.rng.random_bool(0.01) {
                        watches.remove(id);
                        watcher.stream = None;
                    }
                    situation
                }
                Some(_) => continue,
            };
            *self.reached.entry(situation).or_default() += 1;
        }
        Ok(())
    }
}

impl Watcher {
    fn draw(rng: &mut StdRng) -> Watcher {
        let filter = rng.random_range(0..5);
        let interest = Interest {
            span: draw_span(rng),
            skips_puts: filter == 0,
            skips_deletes: filter == 1,
            with_previous: rng.random(),
        };
        let read_probability = [0.03, 0.3, 1.0][rng.random_range(0..3)];
        Watcher {
            received: Received::new(interest, rng.random_range(1..30)),
            stream: None,
            is_awake: false,
            read_probability,
        }
    }

    /// Reads one response, as a real node's watch stream does. Returns the name of the situation, for counting.
    fn read(
        &mut self,
        watches: &mut Watches<usize>,
        id: WatchId,
        (cluster, node, keys): (&Cluster, NodeId, &Keys),
        model: &Model,
        limit: usize,
    ) -> Result<&'static str, Violation> {
        if let Some(revision) = watches.progress(id) {
            self.is_awake = false;
            return self.received.check_progress(revision, model).map(|()| "watch-progress");
        }
        let (mut batch, situation) = match watches.take(id, limit) {
            WatchPoll::Nothing => return Ok("watch-ahead"),
            _ if !self.is_awake => return Err(self.received.violation("reliable", "it has events and was not woken")),
            WatchPoll::Some(batch) => (batch, "watch-from-buffer"),
            WatchPoll::TooOld => match watches.take_from_history(id, keys, limit) {
                Ok(batch) => (batch, "watch-from-history"),
                Err(revision) => {
                    self.stream = None;
                    return self.received.check_compacted(revision, model).map(|()| "watch-compacted");
                }
            },
        };
        if batch.keys_mut().all(|key| cluster.add_value(node, key)) {
            return self.received.check_events(&batch.events, model).map(|()| situation);
        }
        // A value is missing, because it was compacted or the disk is failing. The watcher must resume.
        self.stream = None;
        Ok("watch-lacks-value")
    }
}
