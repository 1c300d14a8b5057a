//! Replaces disks, machines and members of a simulated cluster, and halts its replicas. At every step, compares the
//! health that the statuses give with what the simulator knows.

use std::collections::BTreeSet;

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_replica::group::Change;
use raftdeck_shared::{
    ids::NodeId,
    wire::{LinkState, NodeStatus, Standing},
};
use raftdeck_sim::{Cluster, Control, Options};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use super::Health;

const STEP_US: u64 = 10_000;

struct Trial {
    cluster: Cluster,
    rng: StdRng,
    /// The nodes that were removed, and stay off.
    retired: BTreeSet<NodeId>,
    /// The voter whose data is gone or halted, until it votes again.
    lost: Option<NodeId>,
    seen: BTreeSet<Standing>,
}

impl Trial {
    fn statuses(&self) -> Vec<NodeStatus> {
        let mut all = Vec::from_iter(self.cluster.ids().into_iter().filter_map(|id| self.cluster.status(id)));
        for peer in all.iter_mut().flat_map(|status| &mut status.peers) {
            peer.set_link(if self.cluster.is_up(NodeId(peer.node)) { LinkState::Up } else { LinkState::Down });
        }
        all
    }

    /// Whether the leader could count on this node for a majority.
    fn counts(&self, leader: NodeId, node: NodeId) -> bool {
        let membership = self.cluster.replica(leader).unwrap().raft().membership();
        self.cluster.replica(node).is_some_and(|replica| {
            let raft = replica.raft();
            raft.is_intact() && !raft.is_second_copy() && membership.counts(node, raft.storage())
        })
    }

    fn run(&mut self, steps: u64) {
        for _ in 0..steps {
            self.cluster.run_for(STEP_US).unwrap();
            self.cluster.take_events();
            if let Some(leader) = self.cluster.leader() {
                self.check(leader);
            }
        }
    }

    fn check(&mut self, leader: NodeId) {
        self.lost = self.lost.filter(|node| !self.counts(leader, *node));
        let statuses = self.statuses();
        let health = Health::of_statuses(&statuses);
        let group = health.first();
        let membership = self.cluster.replica(leader).unwrap().raft().membership().clone();
        // A leader that has halted or was deposed may not know the members any more.
        if group.leader != Some(leader) || group.network.voters.current != membership.voters {
            return;
        }
        for status in &statuses {
            let node = NodeId(status.node);
            let standing = group.standings[&node];
            self.seen.insert(standing);
            assert!(standing != Standing::Voter || self.counts(leader, node), "{node} is called a voter");
            let is_halted = self.cluster.replica(node).unwrap().raft().is_second_copy();
            assert_eq!([standing, status.standing()].map(|standing| standing == Standing::Halted), [is_halted; 2]);
            if self.lost == Some(node) {
                assert!(group.lacking_standing(node).is_some(), "{node} has lost its data, and is {standing:?}");
                assert_ne!(status.standing(), Standing::Voter, "{node} is ready");
            }
            let survives = membership.majority_of(|voter| voter != node && self.counts(leader, voter));
            assert!(survives || health.needs(node), "it is called safe to stop {node}");
        }
        let votes = group.votes();
        assert!(self.lost.is_none() || votes.have < group.network.seats(votes), "all voters are counted: {votes:?}");
    }

    /// Starts all members, and checks that all views come to agree.
    fn settle(&mut self) {
        for id in self.cluster.ids().into_iter().filter(|id| !self.retired.contains(id)) {
            self.cluster.start(id).unwrap();
        }
        self.run(300);
        let statuses = self.statuses();
        let health = Health::of_statuses(&statuses);
        let group = health.first();
        let membership = self.cluster.replica(self.cluster.leader().unwrap()).unwrap().raft().membership();
        for status in statuses.iter().filter(|status| membership.contains(NodeId(status.node))) {
            let expected = if membership.is_voter(NodeId(status.node)) { Standing::Voter } else { Standing::Learner };
            assert_eq!([status.standing(), group.standings[&NodeId(status.node)]], [expected; 2]);
            assert_eq!(group.role_of(status) == "learner", expected == Standing::Learner);
        }
        let votes = group.votes();
        assert_eq!([votes.have, group.network.seats(votes)], [membership.voters.len(); 2]);
    }

    fn change(&mut self, change: Change) {
        self.cluster.control(self.cluster.leader().unwrap(), Control::Change(change)).unwrap();
        self.run(100);
    }

    fn add(&mut self, promote: bool) {
        let node = NodeId(self.cluster.ids().len() as u64 + 1);
        self.cluster.join(node).unwrap();
        self.change(Change::Add { node, address: bytes::Bytes::new(), promote });
    }

    fn replace_disk(&mut self, node: NodeId) {
        self.cluster.damage(node, false).unwrap().lose();
        self.lost = Some(node);
    }

    fn act(&mut self) {
        let leader = self.cluster.leader().unwrap();
        let voters = self.cluster.replica(leader).unwrap().raft().membership().voters.clone();
        let victim = *voters.iter().choose(&mut self.rng).unwrap();
        let other = *voters.iter().filter(|voter| **voter != victim).choose(&mut self.rng).unwrap();
        match self.rng.random_range(0..6) {
            0 => self.cluster.crash(victim),
            1 => self.replace_disk(victim),
            2 => {
                self.cluster.halt(victim, other).unwrap();
                self.lost = Some(victim);
                self.run(150);
                self.replace_disk(victim);
            }
            3 => {
                self.cluster.crash(victim);
                self.run(150);
                self.change(Change::Remove { node: victim });
                self.retired.insert(victim);
                self.add(true);
            }
            4 if voters.len() < 5 => self.add(true),
            _ => self.add(false),
        }
        let steps = self.rng.random_range(0..100);
        self.run(steps);
    }
}

#[test]
fn all_views_agree_with_the_simulator_while_nodes_are_replaced() {
    let mut seen = BTreeSet::new();
    for seed in 0..8 {
        let cluster = Cluster::new(Options::fault_free(3 + seed % 2 * 2, seed)).unwrap();
        let rng = StdRng::seed_from_u64(seed);
        let mut trial = Trial { cluster, rng, retired: BTreeSet::new(), lost: None, seen };
        println!("seed {seed}");
        trial.settle();
        // A log gets its origin with the first operation, and only then can a replica halt.
        let submit = Op::Submit(Submit::of(vec![NewJob { handler: "echo".into(), ..NewJob::default() }]));
        trial.cluster.request(trial.cluster.leader().unwrap(), submit).unwrap();
        trial.settle();
        for _ in 0..4 {
            trial.act();
            trial.settle();
        }
        seen = trial.seen;
    }
    assert!(
        [Standing::Learner, Standing::Resyncing, Standing::Halted].iter().all(|standing| seen.contains(standing)),
        "{seen:?}"
    );
}
