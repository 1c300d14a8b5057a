//! Makes a group lose its majority, possibly for good. From then on, an operator recovers any group that stays
//! leaderless, even if its replicas are merely cut off.

use std::collections::BTreeSet;

use raftdeck_placement::{Op, Recovery, State};
use raftdeck_raft::{GroupId, Index, NodeId};
use raftdeck_replica::{
    group::recovery::{RecoveryRequest, Source},
    storage::{Files as _, MARK},
};
use raftdeck_types::WallTime;
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom as _};

use super::{nodes::Nodes, routines::OperatorAction};
use crate::{cluster::Cluster, violation::Violation};

/// How long a group must be leaderless before the operator orders a recovery. The operator retries at the same
/// interval.
const OPERATOR_TIMEOUT_MS: u64 = 3_000;

/// An operator who recovers groups that stay leaderless.
pub(super) struct RecoveryOperator {
    groups: Vec<GroupRecovery>,
}

#[derive(Default)]
struct GroupRecovery {
    /// When the group last had a working leader, or when the operator last ordered or completed a recovery.
    timer_start_ms: u64,
    /// The generation of the last recovery that the operator ordered.
    generation: u32,
    recovery_request: Option<RecoveryRequest>,
}

/// Damages or crashes most or all voters of a random group. Does nothing unless the cluster is healthy.
pub(super) fn destroy_majority(
    nodes: &mut Nodes,
    rng: &mut StdRng,
) -> Option<(RecoveryOperator, (&'static str, NodeId))> {
    let voters = nodes.groups.iter().choose(rng)?.committed_membership().map(|members| members.voters.clone());
    let voters = voters.unwrap_or_else(|| nodes.first().members());
    let count = rng.random_range(voters.len() / 2 + 1..=voters.len().max(1));
    let victims: Vec<NodeId> = voters.into_iter().sample(rng, count);
    let has_leader = |group: &Cluster| group.leader().is_some() && group.committed() > Index(1);
    let is_healthy = nodes.groups.iter().all(has_leader) && victims.iter().all(|node| nodes.may_lose(*node));
    if victims.is_empty() || !is_healthy || !nodes.has_founder_outside(&victims) {
        return None;
    }
    let fault = ["lose-machines", "lose-disks", "lose-marks", "lose-power"][rng.random_range(0..4)];
    for &node in &victims {
        match fault {
            "lose-machines" => nodes.kill_permanently(node),
            "lose-disks" => nodes.new_disk(node),
            "lose-marks" => {
                for drive in nodes.groups.iter_mut().filter_map(|group| group.damage(node, false)) {
                    drive.reopen();
                    let _ = drive.remove(MARK); // A scheduled disk fault may make this fail.
                }
            }
            _ => nodes.groups[0].crash(node),
        }
    }
    let recovery_state = |group: &Cluster| GroupRecovery {
        timer_start_ms: nodes.now_ms(),
        generation: group.generation(),
        recovery_request: None,
    };
    Some((RecoveryOperator { groups: nodes.groups.iter().map(recovery_state).collect() }, (fault, victims[0])))
}

impl RecoveryOperator {
    /// Whether a recovery may have left the placement table out of step with the group's members.
    pub(super) fn is_misplaced(&self, nodes: &Nodes, group: &Cluster) -> bool {
        self.groups[group.group().position()].generation > group.generation() || nodes.first().generation() > 0
    }

    /// Orders a recovery for each group that has been leaderless for too long, and tries to carry out pending orders.
    pub(super) fn step(&mut self, nodes: &mut Nodes, rng: &mut StdRng) -> Result<OperatorAction, Violation> {
        let now_ms = nodes.now_ms();
        for (group_index, recovery_state) in self.groups.iter_mut().enumerate() {
            if working_leader(&nodes.groups[group_index]).is_some() && recovery_state.recovery_request.is_none() {
                recovery_state.timer_start_ms = now_ms;
            } else if now_ms - recovery_state.timer_start_ms >= OPERATOR_TIMEOUT_MS {
                nodes.groups[group_index].need_all();
                recovery_state.recovery_request =
                    order_recovery(nodes, group_index, recovery_state.generation + 1, rng)?;
                if recovery_state.recovery_request.is_some() {
                    recovery_state.timer_start_ms = now_ms;
                    recovery_state.generation += 1;
                }
            }
            let Some(recovery_request) = &mut recovery_state.recovery_request else { continue };
            let node = recovery_request.recovery.node;
            recovery_request.row =
                nodes.first().stored_table(node).map(|table| table.groups()[&recovery_request.recovery.group].clone());
            let lineage =
                nodes.first().replica(node).map(|first| first.machine().service().placement.lineage().clone());
            if nodes.groups[group_index].recover(recovery_request, &lineage.unwrap_or_default())? {
                let name = match recovery_request.source {
                    Source::Replica => "recover",
                    Source::SetAside => "recover-set-aside",
                    Source::Empty => "recover-empty",
                };
                recovery_state.recovery_request = None;
                recovery_state.timer_start_ms = now_ms;
                return Ok(Some((name, node)));
            }
        }
        Ok(None)
    }
}

/// Returns the group's leader if it is in touch with its peers, and a majority of its voters is up with their known
/// disks.
fn working_leader(group: &Cluster) -> Option<NodeId> {
    let raft = group.replica(group.leader()?)?.raft();
    let can_commit = raft.membership().majority_of(|id| {
        group.replica(id).is_some_and(|replica| raft.membership().counts(id, replica.raft().storage()))
    });
    (raft.has_recent_contact() && can_commit).then_some(raft.id())
}

/// Chooses the replica with the newest log to recover from, and announces the recovery to the controller.
fn order_recovery(
    nodes: &mut Nodes,
    group_index: usize,
    generation: u32,
    rng: &mut StdRng,
) -> Result<Option<RecoveryRequest>, Violation> {
    let first = nodes.first();
    let group = &nodes.groups[group_index];
    // The controller runs on the leader of group 1, so there is none while group 1 itself needs a recovery.
    let controller = if group_index == 0 { None } else { working_leader(first) };
    let (running, silent): (BTreeSet<NodeId>, _) = first.ids().into_iter().partition(|id| first.is_running(*id));
    let may_hold = |id: &NodeId| match first.stored_table(controller.unwrap_or(*id)) {
        Some(table) => table.nodes().get(id).is_some_and(|node| node.state != State::Leaving),
        None => group_index == 0,
    };
    let replicas = running.iter().copied().filter(may_hold).filter_map(|id| Some(group.replica(id)?.raft()));
    let best = replicas.max_by_key(|raft| (raft.origin().generation, raft.log().last().1, raft.log().last().0));
    let Some(best) = best else { return Ok(None) };
    if group_index > 0 && controller.is_none() {
        return Ok(None);
    }
    let has_set_aside = group.drive(best.id()).is_some_and(|drive| drive.file_bytes("log.db.damaged").is_some());
    // If even the best log is empty, recover from the damaged files that were set aside, or from nothing.
    let source = match best.log().last().0 {
        Index(0) if group.group() == GroupId::FIRST => return Ok(None),
        Index(0) if has_set_aside && rng.random_bool(0.8) => Source::SetAside,
        Index(0) => Source::Empty,
        _ => Source::Replica,
    };
    let recovery = Recovery { group: group.group(), node: best.id(), generation, silent };
    if let Some(controller) = controller {
        nodes.groups[0].propose_placement(controller, Op::Recover(recovery.clone()))?;
    }
    Ok(Some(RecoveryRequest {
        recovery,
        source,
        unix_ms: WallTime(nodes.now_ms()),
        is_dry_run: false,
        unchecked_user: None,
        file_settings: None,
        row: None,
        other_log: None,
    }))
}
