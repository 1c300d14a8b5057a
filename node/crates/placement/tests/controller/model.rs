//! A model cluster in which groups see the table late, moves take several steps, and reports get lost. Every step
//! checks the invariants.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_placement::{Group, Move, Observed, Order, Refusal, Report, State, Table, Zone, plan};
use raftdeck_raft::{GroupId, NodeId, Term};
use raftdeck_types::Millis;
use xxhash_rust::xxh3::xxh3_64;

/// In steps, which take a millisecond each.
pub(crate) const DEAD_AFTER: u64 = 5;

struct RunningGroup {
    /// The group's row of the table, as the group last read it.
    row: Group,
    voters: BTreeSet<NodeId>,
    learner: Option<NodeId>,
}

pub(crate) struct Cluster {
    pub(crate) table: Table,
    pub(crate) observed: Observed,
    /// The number of moves that were begun.
    pub(crate) moves: usize,
    /// The number of times a preferred leader has changed.
    pub(crate) transfers: usize,
    pub(crate) seed: u64,
    groups: BTreeMap<GroupId, RunningGroup>,
    term: Term,
}

impl Cluster {
    /// Starts a node in each of `zones`, from n1 on.
    pub(crate) fn new(zones: &[u64], groups: usize, replicas: usize) -> Cluster {
        let nodes = (1..).map(NodeId).zip(zones.iter().copied().map(Zone)).collect();
        let table = Table::new(&nodes, groups, replicas).unwrap();
        let start = |row: &Group| RunningGroup { row: row.clone(), voters: row.replicas.clone(), learner: None };
        let groups = table.groups().iter().map(|(id, row)| (*id, start(row))).collect();
        Cluster { table, observed: Observed::default(), moves: 0, transfers: 0, seed: 0, groups, term: Term(0) }
    }

    pub(crate) fn add(&mut self, zone: u64) {
        self.table.add(NodeId(self.table.nodes().len() as u64 + 1), Zone(zone)).unwrap();
    }

    pub(crate) fn drain(&mut self, node: u64) {
        self.table.drain(NodeId(node)).unwrap();
    }

    pub(crate) fn kill(&mut self, node: u64) {
        self.observed.silent_ms.entry(NodeId(node)).or_default();
    }

    /// Starts a controller that knows only the table, while the old one goes on planning.
    pub(crate) fn depose(&mut self) {
        let (old_term, old_view) = (self.term, self.observed.clone());
        self.term = self.term.next();
        self.observed.reports.clear();
        self.observed.silent_ms.values_mut().for_each(|ms| *ms = Millis::ZERO);
        self.step();
        if let Some(order) = plan(&self.table, &old_view, old_term, Millis::ZERO) {
            assert_eq!(self.table.apply(order), Err(Refusal::Deposed { order: old_term, table: self.term }));
        }
    }

    pub(crate) fn plan(&self) -> Option<Order> {
        plan(&self.table, &self.observed, self.term, Millis(DEAD_AFTER))
    }

    /// Runs the controller and then the groups. Returns whether there was an order.
    pub(crate) fn step(&mut self) -> bool {
        let before = self.table.clone();
        let has_ordered = self.plan().map(|order| self.table.apply(order).unwrap()).is_some();
        self.check(&before);
        let silent = &mut self.observed.silent_ms;
        silent.values_mut().for_each(|ms| *ms += Millis(1));
        let mut is_on_time = || {
            self.seed = xxh3_64(&self.seed.to_le_bytes());
            !self.seed.is_multiple_of(3)
        };
        for (id, group) in self.groups.iter_mut().filter(|(_, group)| has_quorum(&group.voters, silent)) {
            if is_on_time() {
                group.row = self.table.groups()[id].clone();
            }
            match group.row.moving.filter(|moving| !moving.abandoned) {
                // The joint change does not need the target, which may have died since it caught up.
                Some(Move { from, to, .. }) if group.learner == Some(to) => {
                    group.voters.remove(&from);
                    group.voters.insert(to);
                }
                moving => group.learner = moving.map(|moving| moving.to).filter(|to| !silent.contains_key(to)),
            }
            if is_on_time() {
                let has_moved = group.row.moving.is_some_and(|moving| group.voters.contains(&moving.to));
                self.observed.reports.insert(*id, Report { epoch: group.row.epoch, has_moved });
            }
        }
        has_ordered
    }

    fn check(&mut self, before: &Table) {
        let mut busy = Vec::new();
        for (id, group) in self.table.groups() {
            let (old, voters) = (&before.groups()[id], &self.groups[id].voters);
            assert_eq!(voters.len(), group.replicas.len());
            assert!(group.replicas.contains(&group.leader));
            assert!(group.moving.is_some() || group.replicas == *voters, "the table is wrong about {id}");
            self.transfers += usize::from(group.leader != old.leader);
            if group.leader != old.leader && group.replicas == old.replicas {
                busy.extend([old.leader, group.leader]);
            }
            let Some(Move { from, to, abandoned: false }) = group.moving else { continue };
            busy.extend([from, to]);
            assert!(self.usable().contains(&to) && has_quorum(&group.replicas, &self.observed.silent_ms));
            if group.moving != old.moving {
                self.moves += 1;
                assert!(group.replicas == *voters && voters.contains(&from) && !voters.contains(&to));
                if self.table.nodes()[&from].state == State::Active {
                    assert!(self.usable().contains(&from), "{from} is replaced too early");
                    assert!(self.neighbours(group, from, to) <= self.neighbours(group, from, from));
                }
            }
        }
        assert!(busy.iter().all(|node| busy.iter().filter(|other| *other == node).count() <= 2), "{busy:?}");
    }

    /// Runs until nothing is left to do, and returns the number of moves since the last call.
    pub(crate) fn settle(&mut self) -> usize {
        for _ in 0..1000 {
            let silent = &self.observed.silent_ms;
            let is_moving = |(id, group): (_, &Group)| group.moving.is_some() && self.has_quorum(id);
            let is_waiting =
                silent.values().any(|ms| *ms < Millis(DEAD_AFTER)) || self.table.groups().iter().any(is_moving);
            if !self.step() && !is_waiting {
                return std::mem::take(&mut self.moves);
            }
        }
        panic!("the controller does not converge: {:?}", self.table);
    }

    pub(crate) fn has_quorum(&self, id: &GroupId) -> bool {
        has_quorum(&self.groups[id].voters, &self.observed.silent_ms)
    }

    /// The nodes that answer and are not draining.
    pub(crate) fn usable(&self) -> BTreeSet<NodeId> {
        let staying = self.table.nodes().iter().filter(|(_, node)| node.state != State::Draining);
        staying.map(|(id, _)| *id).filter(|id| !self.observed.silent_ms.contains_key(id)).collect()
    }

    /// Counts the replicas in the zone of `node`, except `without`.
    pub(crate) fn neighbours(&self, group: &Group, without: NodeId, node: NodeId) -> usize {
        let zone = |id| self.table.nodes()[&id].zone;
        group.replicas.iter().filter(|id| **id != without && zone(**id) == zone(node)).count()
    }

    pub(crate) fn replicas(&self) -> Vec<usize> {
        self.per_node(|group, node| group.replicas.contains(&node))
    }

    pub(crate) fn leaders(&self) -> Vec<usize> {
        self.per_node(|group, node| group.leader == node)
    }

    fn per_node(&self, counts: impl Fn(&Group, NodeId) -> bool) -> Vec<usize> {
        let count = |node: &NodeId| self.table.groups().values().filter(|group| counts(group, *node)).count();
        self.table.nodes().keys().map(count).collect()
    }
}

fn has_quorum(voters: &BTreeSet<NodeId>, silent: &BTreeMap<NodeId, Millis>) -> bool {
    2 * voters.iter().filter(|node| !silent.contains_key(node)).count() > voters.len()
}
