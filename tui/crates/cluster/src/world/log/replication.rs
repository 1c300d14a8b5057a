//! Compares a node's log with the leader's.

use raftdeck_shared::{ids::Index, wire::Problem};

use super::entries::EntryState;
use crate::{
    diagnosis::Kind,
    faults,
    snapshot::status::Status,
    world::{World, node::Node, overview::Overview},
};

/// How a node's log differs from the reference log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The number of entries that the node lacks.
    pub behind: u64,
    /// The number of entries that differ from the leader's, or are lost.
    pub conflicting: u64,
    /// Whether those entries are lost. What rules out the first of them rules out all.
    pub is_lost: bool,
}

/// Compares a node's log with the leader's, or else with the newest. A healthy follower counts as in sync.
pub fn difference(world: &World, overview: &Overview, node: &Node) -> Option<Difference> {
    let status = node.last_status()?;
    if keeps_up(world, overview, node) {
        return Some(Difference::default());
    }
    let reference = reference(world, overview)?;
    let reference_last = reference.last_status()?.last;

    // Only uncommitted entries can conflict. The first conflict is either the first uncommitted entry or at a term
    // change in one of the logs, so we only check those indexes.
    let starts = node.log.changes().chain(reference.log.changes()).chain([status.commit.saturating_add(1)]);
    let conflict_at = |index: u64| match world.entry_state(overview, node.entry_at(Index(index))?)? {
        EntryState::Differs(_) => Some((index, false)),
        EntryState::Lost(_) => Some((index, true)),
        EntryState::Committed(_) | EntryState::Stored(_) => None,
    };
    let first_conflict = starts.filter(|index| *index > status.commit).filter_map(conflict_at).min();
    let agreed = first_conflict.map_or(status.last, |(index, _)| index - 1);
    Some(Difference {
        behind: reference_last.saturating_sub(agreed),
        conflicting: status.last.saturating_sub(agreed),
        is_lost: first_conflict.is_some_and(|(_, is_lost)| is_lost),
    })
}

/// Returns the node to compare the others with: the leader or, without one, the node with the newest log.
pub fn reference<'a>(world: &'a World, overview: &Overview) -> Option<&'a Node> {
    let leader = overview.leader.and_then(|slot| world.node(slot));
    leader.or_else(|| world.nodes.iter().max_by_key(|node| node.last_status().map(Status::log_end)))
}

/// Returns the last index and the commit index of a node.
///
/// Nodes report at different moments, so a follower's report may be ahead of the leader's. But everything a follower
/// has stored or committed came from the leader, so we raise the leader's figures to match.
pub fn log_ends(world: &World, overview: &Overview, node: &Node) -> Option<(u64, u64)> {
    let status = node.last_status()?;
    let is_leader = node.live() && overview.leader.and_then(|slot| world.node(slot)?.id) == Some(status.id());
    let mut last = status.last;
    let mut commit = status.commit;
    if is_leader {
        let followers = world.nodes.iter().filter(|other| keeps_up(world, overview, other));
        for follower in followers.filter_map(Node::live_status) {
            last = last.max(follower.last);
            commit = commit.max(follower.commit);
        }
    }
    Some((last, commit))
}

/// Returns true if a node is the leader, or follows the leader with no fault or lag problem.
pub fn keeps_up(world: &World, overview: &Overview, node: &Node) -> bool {
    let leader = overview.leader.and_then(|slot| world.node(slot));
    let Some((leader, status)) = leader.and_then(Node::last_status).zip(node.live_status()) else { return false };
    let is_laggard = |problem: &Problem| {
        problem.node == status.node && matches!(Kind::of(problem), Kind::FollowerBehind | Kind::Silent)
    };
    let is_on_its_side = overview.sides.iter().all(|side| side.contains(&leader.id()) == side.contains(&status.id()));
    let has_fault = status.faults.iter().any(|fault| faults::peer(fault).is_none_or(|peer| peer == leader.id()));
    status.leader == leader.node
        && status.term == leader.term
        && status.log_end().0 == leader.log_end().0
        && is_on_its_side
        && !has_fault
        && !leader.problems.iter().any(is_laggard)
}
