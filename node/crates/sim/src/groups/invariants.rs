//! Checks the invariants of replica placement, independently of the controller's own code.

use raftdeck_placement::{Epoch, Group, State, Table};
use raftdeck_raft::{GroupId, Index, NodeId};
use raftdeck_replica::group::placement::is_forgotten;

use super::{disaster::RecoveryOperator, nodes::Nodes};
use crate::{cluster::Cluster, violation::Violation};

/// Checks that the newest table lists every voter. Otherwise an operator could remove a node that a group needs.
pub(super) fn check_voters_are_listed(
    nodes: &Nodes,
    table: &Table,
    recovery_operator: Option<&RecoveryOperator>,
) -> Result<(), Violation> {
    let is_placed =
        |group: &Cluster| nodes.groups.len() > 1 && !recovery_operator.is_some_and(|r| r.is_misplaced(nodes, group));
    for (group, (id, row)) in nodes.groups.iter().zip(table.groups()).filter(|(group, _)| is_placed(group)) {
        let mut voters = group.committed_membership().into_iter().flat_map(|m| m.voters.iter().chain(&m.outgoing));
        if let Some(&node) = voters.find(|node| !row.uses(**node)) {
            return Err(Violation::VoterUnlisted { node, group: id.0, epoch: table.epoch().0 });
        }
    }
    Ok(())
}

/// Checks that placement has settled after the faults have ended. Otherwise returns the group and the reason.
pub(super) fn check_settled(nodes: &Nodes, table: &Table) -> Result<(), (GroupId, String)> {
    if let [only] = &nodes.groups[..] {
        return only.check_settled().map_err(|why| (GroupId::FIRST, why));
    }
    for (group, (id, row)) in nodes.groups.iter().zip(table.groups()) {
        group.check_settled().and_then(|()| check_matches_row(nodes, group, row)).map_err(|why| (*id, why))?;
    }
    check_node_states(nodes, table).map_err(|why| (GroupId::FIRST, why))?;
    table.groups().iter().try_for_each(|(id, row)| check_no_better_placement(table, row).map_err(|why| (*id, why)))
}

/// Checks that a group matches its row in the table, and that no other node still has the group's data.
fn check_matches_row(nodes: &Nodes, group: &Cluster, row: &Group) -> Result<(), String> {
    if row.moving.is_some() {
        return Err("a move is left".into());
    }
    let leader = if group.leader() == Some(row.leader) { group.replica(row.leader) } else { None };
    let membership = leader.ok_or("the wanted leader does not lead")?.raft().membership();
    let is_first_group = group.group() == GroupId::FIRST;
    // A dead node stays in the table if there is no spare to replace it, but a recovered group gives it no vote.
    let is_dead_non_voter =
        |id: &NodeId| group.generation() > 0 && nodes.first().is_off(*id) && row.replicas.contains(id);
    let has_voters = membership.voters.symmetric_difference(&row.replicas).all(is_dead_non_voter);
    if !has_voters || !(is_first_group || membership.learners.keys().all(is_dead_non_voter)) {
        return Err("the members differ from the table".into());
    }
    for node in nodes.first().members().into_iter().filter(|node| !is_first_group && group.is_needed(*node)) {
        let replica = group.replica(node).ok_or_else(|| format!("{node} is down"))?;
        // After a recovery of group 1, the table may no longer know about this replica.
        let is_excused = !row.epoch.continues(Epoch::default()) && is_forgotten(replica, row.epoch);
        let has_data = replica.raft().log().last().0 > Index(0) || replica.machine().applied() > 0;
        if has_data && !row.uses(node) && !is_excused {
            return Err(format!("{node} has not deleted its replica"));
        }
    }
    group.all_answered().map_err(|violation| violation.to_string())
}

/// Checks that the table lists the members of group 1, and marks the right ones as dead.
fn check_node_states(nodes: &Nodes, table: &Table) -> Result<(), String> {
    let first = nodes.first();
    for id in first.ids() {
        let is_member = first.committed_membership().is_some_and(|membership| membership.contains(id));
        let is_alive = is_member && !first.is_off(id);
        let state = table.nodes().get(&id).map(|node| node.state);
        let is_correct = match state {
            Some(_) if !is_member && table.check_empty(id).is_ok() => false,
            Some(State::Active) => is_alive,
            Some(State::Draining | State::Leaving) => true,
            Some(State::Dead) | None => !is_alive,
        };
        if !is_correct {
            return Err(format!("{id} has the wrong state {state:?} in the table"));
        }
    }
    Ok(())
}

/// Checks that no move could improve a group's placement: by emptying an inactive node, by spreading the group over
/// more zones, or by balancing replicas or leaders.
fn check_no_better_placement(table: &Table, row: &Group) -> Result<(), String> {
    let nodes = table.nodes();
    let rows = || table.groups().values();
    let is_active = |node: NodeId| nodes[&node].state == State::Active;
    let replicas = |node| rows().filter(|row| row.uses(node)).count();
    let leaders = |node| rows().filter(|row| row.leader == node).count();
    for to in nodes.keys().copied().filter(|node| is_active(*node)) {
        // Only move the leadership if the counts differ by more than one. Otherwise the move would just swap them.
        if row.uses(to) && (!is_active(row.leader) || leaders(to) + 1 < leaders(row.leader)) {
            return Err(format!("{to} should lead"));
        }
        if row.uses(to) {
            continue;
        }
        for &from in &row.replicas {
            let staying = || row.replicas.iter().filter(|node| **node != from);
            let in_zone = |node| staying().filter(|other| nodes[other].zone == nodes[&node].zone).count();
            // Tuples compare in order: spreading over zones comes first, and the number of replicas breaks ties.
            if !is_active(from) || (in_zone(to), replicas(to) + 1) < (in_zone(from), replicas(from)) {
                return Err(format!("the replica on {from} should move to {to}"));
            }
        }
    }
    Ok(())
}
