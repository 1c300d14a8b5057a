//! Decides the order of a rolling restart.
//!
//! Invariants:
//! - Nodes that are down are started before any node is stopped.
//! - A node is stopped only if every group that it votes in has a leader, and a ready majority without the node. That
//!   must hold both now and after any move in flight. A group with fewer than three voters can never meet this, so we
//!   interrupt it once all its voters are ready.
//! - A restarted node must be ready in all its groups before we stop the next node or finish.

use std::collections::BTreeSet;

use raftdeck_raft::{GroupId, NodeId};

/// The state of a group, as far as it matters for a rolling restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub group: GroupId,
    pub has_leader: bool,
    /// The voters in the newest log. During a membership change, these are the new voters.
    pub voters: BTreeSet<NodeId>,
    /// The old voters during a membership change, otherwise empty.
    pub outgoing: BTreeSet<NodeId>,
    /// The voters that the placement table wants, once any move in flight has completed.
    pub wanted: BTreeSet<NodeId>,
    /// The node to which a replica is moving.
    pub moving_to: Option<NodeId>,
    /// The nodes that are running, in touch with the leader, undamaged, and caught up on their current data directory.
    pub ready: BTreeSet<NodeId>,
}

/// What a rolling restart does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartStep {
    /// Start this node, or stop and start it.
    Restart(NodeId),
    Wait(Obstacle),
    /// Restart the obstacle's node, although its group has too few voters to stay available meanwhile.
    Interrupt(Obstacle),
    Done,
}

/// Why a rolling restart cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub group: GroupId,
    pub node: NodeId,
    pub kind: ObstacleKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObstacleKind {
    NoLeader,
    /// The node was restarted, and is not ready yet.
    Behind,
    /// A replica is moving to the node.
    Moving,
    /// Without the node, only `ready` of `voters` voters are ready.
    Needed {
        ready: usize,
        voters: usize,
    },
    /// The group is too small to spare any voter.
    TooFew {
        voters: usize,
    },
}

impl Readiness {
    /// Returns why the group cannot spare `node` now, or `None` if it can.
    pub fn needs(&self, node: NodeId) -> Option<Obstacle> {
        let sets = [&self.voters, &self.outgoing, &self.wanted];
        let lacks_majority = |set: &&BTreeSet<NodeId>| set.contains(&node) && self.others(set, node) <= set.len() / 2;
        let kind = match sets.into_iter().find(lacks_majority) {
            Some(set) if self.is_at_full_strength() => ObstacleKind::TooFew { voters: set.len() },
            Some(set) => ObstacleKind::Needed { ready: self.others(set, node), voters: set.len() },
            None if self.moving_to == Some(node) => ObstacleKind::Moving,
            None if !self.has_leader && sets.iter().any(|set| set.contains(&node)) => ObstacleKind::NoLeader,
            None => return None,
        };
        Some(self.obstacle(node, kind))
    }

    /// Returns whether all wanted voters are in place and ready, so that waiting would not help.
    fn is_at_full_strength(&self) -> bool {
        self.voters == self.wanted && self.outgoing.is_empty() && self.voters.is_subset(&self.ready)
    }

    /// Returns how many of `voters` are ready, not counting `node`.
    fn others(&self, voters: &BTreeSet<NodeId>, node: NodeId) -> usize {
        voters.intersection(&self.ready).filter(|other| **other != node).count()
    }

    fn obstacle(&self, node: NodeId, kind: ObstacleKind) -> Obstacle {
        Obstacle { group: self.group, node, kind }
    }
}

/// Returns the next step of a rolling restart. `remaining` has the nodes still to restart, `restarted` those that are
/// done, and `down` those that are not running.
pub fn next_restart(
    remaining: &BTreeSet<NodeId>,
    restarted: &BTreeSet<NodeId>,
    down: &BTreeSet<NodeId>,
    groups: &[Readiness],
) -> RestartStep {
    if let Some(node) = remaining.intersection(down).next() {
        return RestartStep::Restart(*node);
    }
    for group in groups {
        if let Some(node) = restarted.intersection(&group.wanted).find(|node| !group.ready.contains(node)) {
            let kind = if group.has_leader { ObstacleKind::Behind } else { ObstacleKind::NoLeader };
            return RestartStep::Wait(group.obstacle(*node, kind));
        }
    }
    // Pick the first node that has no temporary obstacle. Too few voters is a permanent one, since waiting cannot help.
    // If every node has a temporary obstacle, we wait and report the first.
    let mut first_obstacle = None;
    for node in remaining {
        let obstacles = groups.iter().filter_map(|group| group.needs(*node));
        let (permanent, temporary): (Vec<_>, Vec<_>) =
            obstacles.partition(|obstacle| matches!(obstacle.kind, ObstacleKind::TooFew { .. }));
        match (temporary.first(), permanent.first()) {
            (Some(obstacle), _) => first_obstacle = first_obstacle.or(Some(*obstacle)),
            (None, Some(too_few)) => return RestartStep::Interrupt(*too_few),
            (None, None) => return RestartStep::Restart(*node),
        }
    }
    first_obstacle.map_or(RestartStep::Done, RestartStep::Wait)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn group(voters: &[u64], ready: &[u64]) -> Readiness {
        let (voters, ready, outgoing) = (nodes(voters), nodes(ready), BTreeSet::new());
        Readiness {
            group: GroupId(2),
            has_leader: true,
            wanted: voters.clone(),
            voters,
            outgoing,
            moving_to: None,
            ready,
        }
    }

    fn next(remaining: &[u64], restarted: &[u64], down: &[u64], group: Readiness) -> RestartStep {
        next_restart(&nodes(remaining), &nodes(restarted), &nodes(down), &[group])
    }

    fn obstacle(node: u64, kind: ObstacleKind) -> Obstacle {
        Obstacle { group: GroupId(2), node: NodeId(node), kind }
    }

    #[test]
    fn a_node_that_is_down_starts_first_and_catches_up_before_another_stops() {
        let all = [1, 2, 3];
        assert_eq!(next(&all, &[], &[3], group(&all, &[1, 2])), RestartStep::Restart(NodeId(3)));
        assert_eq!(
            next(&[1, 2], &[3], &[], group(&all, &[1, 2])),
            RestartStep::Wait(obstacle(3, ObstacleKind::Behind))
        );
        assert_eq!(next(&[1, 2], &[3], &[], group(&all, &all)), RestartStep::Restart(NodeId(1)));
        assert_eq!(next(&[], &all, &[], group(&all, &all)), RestartStep::Done);
    }

    #[test]
    fn a_node_that_hangs_is_the_only_one_that_can_be_spared() {
        let all = [1, 2, 3];
        assert_eq!(next(&all, &[], &[], group(&all, &[1, 2])), RestartStep::Restart(NodeId(3)));
        let needed = obstacle(1, ObstacleKind::Needed { ready: 1, voters: 3 });
        assert_eq!(next(&[1, 2], &[], &[], group(&all, &[1, 2])), RestartStep::Wait(needed));
    }

    #[test]
    fn two_voters_are_interrupted_only_when_both_are_ready() {
        let too_few = obstacle(1, ObstacleKind::TooFew { voters: 2 });
        assert_eq!(next(&[1, 2, 3], &[], &[], group(&[1, 2], &[1, 2])), RestartStep::Interrupt(too_few));
        let needed = obstacle(1, ObstacleKind::Needed { ready: 0, voters: 2 });
        assert_eq!(next(&[1, 2], &[], &[], group(&[1, 2], &[1])), RestartStep::Wait(needed));
    }

    #[test]
    fn a_move_needs_its_target_and_a_majority_after_it() {
        let moving =
            |ready| Readiness { wanted: nodes(&[1, 2, 4]), moving_to: Some(NodeId(4)), ..group(&[1, 2, 3], ready) };
        assert_eq!(
            moving(&[1, 2, 3]).needs(NodeId(1)),
            Some(obstacle(1, ObstacleKind::Needed { ready: 1, voters: 3 }))
        );
        assert_eq!(moving(&[1, 2, 3, 4]).needs(NodeId(1)), None);
        assert_eq!(moving(&[1, 2, 3, 4]).needs(NodeId(4)), Some(obstacle(4, ObstacleKind::Moving)));
    }

    proptest! {
        #[test]
        fn a_stop_leaves_both_majorities(
            sets in prop::array::uniform5(prop::collection::btree_set((1..7u64).prop_map(NodeId), 0..7)),
        ) {
            let [voters, outgoing, wanted, ready, remaining] = sets;
            let group = Readiness { voters, outgoing, wanted, ready, ..group(&[], &[]) };
            let none = BTreeSet::new();
            if let RestartStep::Restart(node) = next_restart(&remaining, &none, &none, std::slice::from_ref(&group)) {
                for set in [&group.voters, &group.outgoing].into_iter().filter(|set| set.contains(&node)) {
                    let rest = set.iter().filter(|other| **other != node && group.ready.contains(other));
                    prop_assert!(2 * rest.count() > set.len());
                }
            }
        }
    }
}
