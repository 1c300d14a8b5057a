//! Operator routines that take several steps: replacing the disks of some machines, and a rolling restart.

use std::collections::BTreeSet;

use raftdeck_placement::{Op, Readiness, RestartStep, next_restart};
use raftdeck_raft::{Index, NodeId};
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom as _};

use super::nodes::Nodes;
use crate::{cluster::Cluster, faults::inject::repair_node, violation::Violation};

/// How long the operator tries before giving up on a routine.
const OPERATOR_TIMEOUT_MS: u64 = 15_000;

/// Maximum number of entries that a replica may lag and still count as caught up.
const BEHIND_MAX: u64 = 20;

pub(super) struct Routine {
    task: Task,
    next_ms: u64,
    until_ms: u64,
}

enum Task {
    /// Drains the machines, gives each a new disk, and puts them back into service. The counters say how many machines
    /// have completed each of these stages.
    NewDisks {
        machines: Vec<NodeId>,
        drained: usize,
        renewed: usize,
        undrained: usize,
    },
    Restart {
        left: BTreeSet<NodeId>,
        restarted: BTreeSet<NodeId>,
    },
}

/// The name of the action that a step performed, and its target node.
pub(super) type OperatorAction = Option<(&'static str, NodeId)>;

impl Routine {
    pub(super) fn draw(nodes: &Nodes, rng: &mut StdRng) -> Option<Routine> {
        let first = nodes.first();
        let table = first.stored_table(first.leader()?);
        let task = match table.and_then(|table| table.groups().values().choose(rng)) {
            Some(row) if rng.random_bool(0.7) => {
                Task::NewDisks { machines: Vec::from_iter(row.replicas.clone()), drained: 0, renewed: 0, undrained: 0 }
            }
            Some(_) | None => Task::Restart { left: first.members(), restarted: BTreeSet::new() },
        };
        Some(Routine { task, next_ms: 0, until_ms: nodes.now_ms() + OPERATOR_TIMEOUT_MS })
    }

    pub(super) fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms
    }

    /// Performs the routine's next action, if one is due and the cluster is ready for it.
    pub(super) fn step(&mut self, nodes: &mut Nodes, rng: &mut StdRng) -> Result<OperatorAction, Violation> {
        if nodes.now_ms() < self.next_ms {
            return Ok(None);
        }
        self.next_ms = nodes.now_ms() + rng.random_range(0..400);
        let leader = nodes.first().leader();
        match &mut self.task {
            Task::NewDisks { machines, drained, renewed, undrained } => {
                let Some(leader) = leader else { return Ok(None) };
                if let Some(&node) = machines.get(*drained) {
                    *drained += 1;
                    return nodes.groups[0].propose_placement(leader, Op::Drain(node)).map(|_| Some(("drain", node)));
                }
                if let Some(&node) = machines.get(*renewed) {
                    if !is_drained(nodes, leader, node) || !nodes.has_founder_outside(&[node]) {
                        return Ok(None);
                    }
                    *renewed += 1;
                    nodes.new_disk(node);
                    return repair_node(&mut nodes.groups[0], node).map(|()| Some(("new-disk", node)));
                }
                if let Some(&node) = machines.get(*undrained) {
                    *undrained += 1;
                    return nodes.groups[0]
                        .propose_placement(leader, Op::Undrain(node))
                        .map(|_| Some(("undrain", node)));
                }
            }
            Task::Restart { left, restarted } => {
                let down =
                    nodes.first().ids().into_iter().filter(|id| !nodes.first().is_up(*id)).collect::<BTreeSet<_>>();
                if let Some(&node) = restarted.intersection(&down).next() {
                    return repair_node(&mut nodes.groups[0], node).map(|()| None);
                }
                match next_restart(left, restarted, &down, &Vec::from_iter(nodes.groups.iter().map(readiness))) {
                    RestartStep::Restart(node) => {
                        // Skip a node that is down in group 1: its other replicas follow in the next step anyway.
                        if !down.contains(&node) {
                            nodes.groups.iter().try_for_each(|group| check_keeps_quorum(group, node))?;
                        }
                        nodes.groups.iter_mut().for_each(|group| group.crash(node));
                        restarted.extend(left.take(&node));
                        return Ok(Some(("rolling-restart", node)));
                    }
                    RestartStep::Wait(_) => return Ok(None),
                    RestartStep::Interrupt(_) | RestartStep::Done => {}
                }
            }
        }
        // Nothing is left to do, so mark the routine as over.
        self.until_ms = 0;
        Ok(None)
    }
}

fn is_drained(nodes: &Nodes, leader: NodeId, node: NodeId) -> bool {
    let votes = |group: &Cluster| group.committed_membership().is_none_or(|members| members.is_voter(node));
    nodes.first().stored_table(leader).is_some_and(|table| table.check_empty(node).is_ok())
        && !nodes.groups.iter().any(votes)
}

/// Computes a group's readiness for a restart, as the command line does from the nodes' statuses.
fn readiness(group: &Cluster) -> Readiness {
    let replicas = || group.ids().into_iter().filter(|id| group.is_running(*id)).filter_map(|id| group.replica(id));
    let newest = replicas().max_by_key(|replica| (replica.raft().commit(), replica.raft().log().last().0));
    let members = newest.map(|replica| replica.raft().membership().clone()).unwrap_or_default();
    let row = newest.and_then(|replica| replica.machine().service().placement.followed());
    let commit = newest.map_or(Index(0), |replica| replica.raft().commit());
    let ready = replicas().map(|replica| replica.raft()).filter(|raft| {
        let keeps_up = raft.has_recent_contact() && raft.commit().0 + BEHIND_MAX >= commit.0;
        keeps_up && raft.is_intact() && members.admits(raft.id(), raft.storage())
    });
    Readiness {
        group: group.group(),
        has_leader: group.leader().is_some_and(|leader| group.is_running(leader)),
        wanted: row.filter(|row| row.moving.is_none()).map_or(&members.voters, |row| &row.replicas).clone(),
        moving_to: row.and_then(|row| Some(row.moving?.to)),
        ready: ready.map(|raft| raft.id()).collect(),
        voters: members.voters.clone(),
        outgoing: members.outgoing.clone(),
    }
}

/// Checks that restarting `node` does not take away the majority of running voters from a group's leader.
fn check_keeps_quorum(group: &Cluster, node: NodeId) -> Result<(), Violation> {
    let leader = group.leader().filter(|leader| group.is_running(*leader)).and_then(|leader| group.replica(leader));
    let Some(members) = leader.map(|leader| leader.raft().membership()) else { return Ok(()) };
    if members.majority_of(|id| group.is_up(id)) && !members.majority_of(|id| id != node && group.is_up(id)) {
        return Err(Violation::QuorumTaken { node, group: group.group().0 });
    }
    Ok(())
}
