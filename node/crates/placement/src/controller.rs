//! The placement controller, which plans the next few moves towards the best placement.

use raftdeck_raft::{NodeId, Term};
use raftdeck_types::Millis;

use crate::{Group, Move, Observed, Order, State, Table, goal};

/// Maximum number of moves that a node takes part in at once, as either source or target.
const MOVES_PER_NODE: usize = 2;

/// Why a replica is moved, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    Repair,
    Drain,
    Balance,
}

/// Returns the next order, if there is anything to do. The priorities are to repair, drain, balance replicas, and
/// finally balance leaders.
///
/// `term` is the term in which the controller's node leads. The first order of a term fences off earlier controllers,
/// so we return it even if it is empty.
pub fn plan(table: &Table, observed: &Observed, term: Term, dead_after_ms: Millis) -> Option<Order> {
    let mut next = table.clone();
    // Mark long-silent nodes as dead, and revive those that answer again.
    for (id, node) in &mut next.nodes {
        node.state = match (node.state, observed.silent_ms.get(id)) {
            (State::Active, Some(silent_ms)) if *silent_ms >= dead_after_ms => State::Dead,
            (State::Dead, None) => State::Active,
            (state, _) => state,
        };
    }
    end_moves(&mut next, observed);
    begin_moves(&mut next, observed);
    // Balance leaders last. Moves change which nodes can lead, so we would otherwise have to move leaders twice.
    if next.groups.values().all(|group| group.active_move().is_none()) {
        balance_leaders(&mut next, observed);
    }
    // The order contains only the rows that we changed.
    (term > table.term || next != *table).then(|| Order {
        term,
        epoch: table.epoch,
        nodes: next.nodes.into_iter().filter(|(id, node)| table.nodes[id] != *node).collect(),
        groups: next.groups.into_iter().filter(|(id, group)| table.groups[id] != *group).collect(),
    })
}

/// Ends the moves that groups have completed or given up, and abandons those that cannot complete.
fn end_moves(table: &mut Table, observed: &Observed) {
    for (id, group) in &mut table.groups {
        let Some(moving) = group.moving else { continue };
        let has_target = observed.is_responsive(moving.to) && table.nodes[&moving.to].state == State::Active;
        // A report only counts if it is about the group's current row. An abandoned move ends once the group confirms
        // that it has seen this row. A running move is abandoned if its target or the group's quorum is lost.
        match observed.reports.get(id).filter(|report| report.epoch == group.epoch) {
            Some(report) if report.has_moved => group.complete_move(),
            Some(_) if moving.abandoned => group.moving = None,
            _ if has_target && observed.has_quorum(*id, group) => {}
            _ => group.moving = Some(Move { abandoned: true, ..moving }),
        }
    }
}

/// Starts moves towards the best placement, most urgent first, within the limit per node.
fn begin_moves(table: &mut Table, observed: &Observed) {
    let goal = goal::replicas(table, observed);
    let reason = |from: NodeId| match table.nodes[&from].state {
        _ if !observed.is_responsive(from) => Reason::Repair,
        State::Draining | State::Leaving => Reason::Drain,
        _ => Reason::Balance,
    };
    // Propose one move for each group that is not moving already and has a replica on the wrong node.
    let mut wanted = Vec::new();
    for (id, group) in table.groups.iter().filter(|(_, group)| group.moving.is_none()) {
        let Some(&from) = group.replicas.difference(&goal[id]).min_by_key(|from| reason(**from)) else { continue };
        // Pick the target in the least used zone, so that a group stays spread out between successive moves.
        let to = goal[id].difference(&group.replicas).min_by_key(|to| {
            let staying = group.replicas.iter().filter(|node| **node != from);
            staying.filter(|node| table.nodes[node].zone == table.nodes[to].zone).count()
        });
        wanted.extend(to.map(|to| (reason(from), *id, from, *to)));
    }
    wanted.sort_unstable();
    // `busy` lists a node once for each move that it takes part in.
    let active = table.groups.values().filter_map(Group::active_move);
    let mut busy = active.flat_map(|moving| [moving.from, moving.to]).collect();
    for (_, id, from, to) in wanted {
        if reserve(&mut busy, [from, to]) {
            table.groups.entry(id).and_modify(|group| group.moving = Some(Move { from, to, abandoned: false }));
        }
    }
}

/// Changes the groups' preferred leaders. A leadership transfer finishes within an election timeout, so we do not track
/// running transfers: the limit per node only applies within one order.
fn balance_leaders(table: &mut Table, observed: &Observed) {
    let goal = goal::leaders::balanced(table, observed);
    let mut busy = Vec::new();
    for (id, group) in &mut table.groups {
        if group.moving.is_none() && group.leader != goal[id] && reserve(&mut busy, [group.leader, goal[id]]) {
            group.leader = goal[id];
        }
    }
}

/// Adds both nodes of a move to `busy`. Returns false, and adds neither, if one is at its limit.
fn reserve(busy: &mut Vec<NodeId>, nodes: [NodeId; 2]) -> bool {
    let is_below_limit = nodes.iter().all(|node| busy.iter().filter(|other| *other == node).count() < MOVES_PER_NODE);
    if is_below_limit {
        busy.extend(nodes);
    }
    is_below_limit
}
