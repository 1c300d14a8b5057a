//! Holds the answer to "is this node safe to stop?" against what a simulated cluster does once the node has stopped.

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_scenario::messages::{Arrival, Traffic};
use raftdeck_shared::{
    ids::NodeId,
    wire::{LinkState, shortfall::Reason},
};
use raftdeck_sim::{Cluster, Options};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use super::Health;

const SECOND_US: u64 = 1_000_000;

/// A slow link delivers at this interval, which is below the shortest election timeout.
const STEP_US: u64 = 250_000;

/// A leader sends so little at once that a backlog of such jobs takes many round trips.
const LARGE_BYTES: usize = 900_000;

struct Trial {
    cluster: Cluster,
    /// The nodes whose links deliver only once in each step.
    slow: Vec<NodeId>,
}

impl Trial {
    fn new(nodes: u64, seed: u64) -> Trial {
        let mut trial = Trial { cluster: Cluster::new(Options::fault_free(nodes, seed)).unwrap(), slow: Vec::new() };
        trial.run(8);
        trial
    }

    fn run(&mut self, steps: u64) {
        let ids = self.cluster.ids();
        let links = Vec::from_iter(ids.iter().flat_map(|from| self.slow.iter().map(move |to| (*from, *to))));
        for _ in 0..steps {
            for &(from, to) in links.iter().filter(|(from, to)| from != to) {
                self.cluster.clog(from, to, Traffic::All);
            }
            self.cluster.run_for(STEP_US).unwrap();
            for &(from, to) in links.iter().filter(|(from, to)| from != to) {
                self.cluster.unclog(from, to, Arrival::Once);
            }
            self.cluster.run_for(10_000).unwrap();
            self.cluster.take_events();
        }
    }

    fn submit(&mut self, bytes: usize) {
        let Some(leader) = self.cluster.leader() else { return };
        let job =
            NewJob { handler: "echo".into(), payload: raftdeck_test_support::noise(bytes).into(), ..NewJob::default() };
        self.cluster.request(leader, Op::Submit(Submit::of(vec![job]))).unwrap();
    }

    fn health(&self) -> Health {
        let mut all = Vec::from_iter(self.cluster.ids().into_iter().filter_map(|id| self.cluster.status(id)));
        for peer in all.iter_mut().flat_map(|status| &mut status.peers) {
            peer.set_link(if self.cluster.is_up(NodeId(peer.node)) { LinkState::Up } else { LinkState::Down });
        }
        Health::of_statuses(&all)
    }

    fn shortfall(&self, node: NodeId) -> Option<Reason> {
        self.cluster.replica(node).unwrap().own_shortfall()
    }

    fn follower(&self, rng: &mut StdRng) -> NodeId {
        let ids = self.cluster.ids().into_iter();
        ids.filter(|id| self.cluster.is_up(*id) && Some(*id) != self.cluster.leader()).choose(rng).unwrap()
    }

    /// Lets a node miss a backlog, and brings it back behind a slow link.
    fn fall_behind(&mut self, node: NodeId, jobs: usize) {
        self.cluster.crash(node);
        for _ in 0..jobs {
            self.submit(LARGE_BYTES);
            self.cluster.run_for(20_000).unwrap();
        }
        self.slow.push(node);
        self.cluster.start(node).unwrap();
    }

    /// Returns whether a submit succeeds within an election and a few round trips.
    fn takes_submit(&mut self) -> bool {
        let before = self.cluster.acknowledged().len();
        (0..3 * SECOND_US / STEP_US).any(|_| {
            self.submit(1);
            self.run(1);
            self.cluster.acknowledged().len() > before
        })
    }
}

#[test]
fn whenever_a_node_is_called_safe_to_stop_submits_succeed_without_it() {
    let mut answers = [0, 0];
    for seed in 0..10 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = 3 + seed % 2 * 2;
        let mut trial = Trial::new(nodes, seed);
        for _ in 0..nodes / 2 {
            let node = trial.follower(&mut rng);
            match rng.random_range(0..4) {
                0 => trial.cluster.set_low_disk(node, true),
                1 => trial.cluster.crash(node),
                2 => trial.fall_behind(node, 1),
                _ => trial.fall_behind(node, 20),
            }
        }
        trial.run(rng.random_range(1..12));
        let node = trial.cluster.ids().into_iter().filter(|id| trial.cluster.is_up(*id)).choose(&mut rng).unwrap();
        let is_safe = trial.health().is_safe_to_stop(node);
        answers[usize::from(is_safe)] += 1;
        trial.cluster.crash(node);
        assert!(!is_safe || trial.takes_submit(), "it was called safe to stop {node}");
    }
    assert!(answers.iter().all(|count| *count >= 2), "{answers:?}");
}

#[test]
fn a_node_counts_once_it_has_caught_up_and_has_space_and_a_certificate() {
    let mut trial = Trial::new(3, 1);
    let leader = trial.cluster.leader().unwrap();
    let node = trial.follower(&mut StdRng::seed_from_u64(1));
    let verdict = |trial: &Trial| (trial.shortfall(node), trial.health().is_safe_to_stop(leader));

    trial.fall_behind(node, 20);
    let commit = trial.cluster.replica(leader).unwrap().raft().commit();
    trial.run(1);
    while trial.cluster.replica(node).unwrap().raft().commit() < commit {
        assert_eq!(verdict(&trial), (Some(Reason::Behind), false));
        assert!(trial.health().is_safe_to_stop(node));
        trial.run(1);
    }
    trial.slow.clear();
    trial.run(2);
    assert_eq!(verdict(&trial), (None, true));

    trial.cluster.set_low_disk(node, true);
    trial.run(2);
    assert_eq!(verdict(&trial), (Some(Reason::Disk), false));
    trial.cluster.set_low_disk(node, false);
    trial.cluster.set_certificate_expired(node, true);
    trial.run(2);
    assert_eq!(verdict(&trial), (Some(Reason::Certificate), false));
    // No client can ask that node, so the leader must know it too.
    assert!(trial.cluster.replica(leader).unwrap().shortfalls().eq([(node, Reason::Certificate)]));
}

#[test]
fn a_node_that_was_cut_off_from_an_idle_group_counts_again_without_a_write() {
    let mut trial = Trial::new(3, 2);
    let node = trial.follower(&mut StdRng::seed_from_u64(2));
    for other in trial.cluster.ids().into_iter().filter(|other| *other != node) {
        trial.cluster.cut(node, other);
    }
    trial.run(8);
    assert_eq!(trial.shortfall(node), Some(Reason::Behind));
    trial.cluster.heal();
    trial.run(4);
    assert_eq!(trial.shortfall(node), None);
}

#[test]
fn a_node_that_answers_neither_us_nor_the_leader_is_no_spare() {
    let trial = Trial::new(3, 4);
    let leader = trial.cluster.leader().unwrap();
    let node = trial.follower(&mut StdRng::seed_from_u64(4));
    let is_safe = |heard_ms| {
        let others = trial.cluster.ids().into_iter().filter(|id| *id != node);
        let mut all = Vec::from_iter(others.filter_map(|id| trial.cluster.status(id)));
        for peer in all.iter_mut().flat_map(|status| &mut status.peers) {
            peer.set_link(LinkState::Up);
            peer.heard_ms = Some(if peer.node == node.0 { heard_ms } else { 0 });
        }
        Health::of_statuses(&all).is_safe_to_stop(leader)
    };
    assert_eq!([is_safe(50), is_safe(2_000)], [true, false]);
}

#[test]
fn a_busy_follower_that_keeps_up_always_counts() {
    let mut trial = Trial::new(3, 3);
    let node = trial.follower(&mut StdRng::seed_from_u64(3));
    trial.slow.push(node);
    for _ in 0..60 {
        for _ in 0..20 {
            trial.submit(1_000);
        }
        trial.run(1);
        assert!(trial.cluster.ids().into_iter().all(|id| trial.health().is_safe_to_stop(id)));
    }
}
