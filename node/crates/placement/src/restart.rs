//! The order of a rolling restart.
//!
//! Invariants:
//! - nodes that are down start before any node stops;
//! - a node stops only if each group in which it votes has a leader, and a majority that is ready without it: now, and after
//!   the move that is in flight. A group of fewer than three voters never has that: it pauses, once all its voters are ready;
//! - a node that was restarted is ready in all its groups before the next one stops, and before the restart is done.

use std::collections::BTreeSet;

use raftdeck_raft::{GroupId, NodeId};

/// What a rolling restart must know of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub group: GroupId,
    pub has_leader: bool,
    /// The voters in the newest log; during a change, the new ones.
    pub voters: BTreeSet<NodeId>,
    /// The old voters during a change, else empty.
    pub outgoing: BTreeSet<NodeId>,
    /// The voters that the group is to have: its row of the table, after the move that is in flight.
    pub wanted: BTreeSet<NodeId>,
    /// The node to which a replica is moving.
    pub moving_to: Option<NodeId>,
    /// The nodes that run, are in touch with the leader, are not damaged, and have caught up with their present data directory.
    pub ready: BTreeSet<NodeId>,
}

/// What a rolling restart does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartStep {
    /// Start this node, or stop and start it.
    Restart(NodeId),
    Wait(Obstacle),
    /// Stop and start the node of the obstacle, although its group has too few voters to serve meanwhile.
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
    /// The group has so few voters that each is needed.
    TooFew {
        voters: usize,
    },
}

impl Readiness {
    /// Returns why the group cannot do without a node now.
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

    /// Whether waiting would give the group no further voter that is ready.
    fn is_at_full_strength(&self) -> bool {
        self.voters == self.wanted && self.outgoing.is_empty() && self.voters.is_subset(&self.ready)
    }

    fn others(&self, voters: &BTreeSet<NodeId>, node: NodeId) -> usize {
        voters.intersection(&self.ready).filter(|other| **other != node).count()
    }

    fn obstacle(&self, node: NodeId, kind: ObstacleKind) -> Obstacle {
        Obstacle { group: self.group, node, kind }
    }
}

/// Returns the next step of a rolling restart. `left` are the nodes that are still to be restarted, `restarted` the others, and
/// `down` those whose process does not run.
pub fn next_restart(
    left: &BTreeSet<NodeId>,
    restarted: &BTreeSet<NodeId>,
    down: &BTreeSet<NodeId>,
    groups: &[Readiness],
) -> RestartStep {
    if let Some(node) = left.intersection(down).next() {
        return RestartStep::Restart(*node);
    }
    for group in groups {
        if let Some(node) = restarted.intersection(&group.wanted).find(|node| !group.ready.contains(node)) {
            let kind = if group.has_leader { ObstacleKind::Behind } else { ObstacleKind::NoLeader };
            return RestartStep::Wait(group.obstacle(*node, kind));
        }
    }
    let mut first = None;
    for node in left {
        let obstacles = groups.iter().filter_map(|group| group.needs(*node));
        let (lasting, passing): (Vec<_>, Vec<_>) =
            obstacles.partition(|obstacle| matches!(obstacle.kind, ObstacleKind::TooFew { .. }));
        match (passing.first(), lasting.first()) {
            (Some(obstacle), _) => first = first.or(Some(*obstacle)),
            (None, Some(too_few)) => return RestartStep::Interrupt(*too_few),
            (None, None) => return RestartStep::Restart(*node),
        }
    }
    first.map_or(RestartStep::Done, RestartStep::Wait)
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

    fn next(left: &[u64], restarted: &[u64], down: &[u64], group: Readiness) -> RestartStep {
        next_restart(&nodes(left), &nodes(restarted), &nodes(down), &[group])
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
            let [voters, outgoing, wanted, ready, left] = sets;
            let group = Readiness { voters, outgoing, wanted, ready, ..group(&[], &[]) };
            let none = BTreeSet::new();
            if let RestartStep::Restart(node) = next_restart(&left, &none, &none, std::slice::from_ref(&group)) {
                for set in [&group.voters, &group.outgoing].into_iter().filter(|set| set.contains(&node)) {
                    let rest = set.iter().filter(|other| **other != node && group.ready.contains(other));
                    prop_assert!(2 * rest.count() > set.len());
                }
            }
        }
    }
}
