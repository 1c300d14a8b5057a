//! Checks that enough nodes are responding to carry out a membership change that an operator has requested.
//!
//! Only responses that arrive after the request count, since a node may have died just before it.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{GroupId, NodeId, majority};

use crate::Op;

/// Too few voters respond.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoMajority {
    voters: usize,
    missing: Vec<NodeId>,
}

impl NoMajority {
    pub fn describe(&self, name_of: impl Fn(NodeId) -> String) -> String {
        let voters = self.voters;
        let healthy = voters - self.missing.len();
        let needed = majority(voters);
        let missing = Vec::from_iter(self.missing.iter().copied().map(name_of)).join(", ");
        format!("{healthy} of {voters} voters, and a quorum is {needed} (unreachable or behind: {missing})")
    }
}

/// Checks that a majority of these voters can store entries.
pub fn check_majority(voters: &BTreeSet<NodeId>, healthy: &BTreeSet<NodeId>) -> Result<(), NoMajority> {
    if voters.intersection(healthy).count() >= majority(voters.len()) {
        return Ok(());
    }
    Err(NoMajority { voters: voters.len(), missing: voters.difference(healthy).copied().collect() })
}

/// Why replicas cannot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// The group has no quorum, so it cannot move its replica off `node`.
    NoQuorum { group: GroupId, node: NodeId },
    /// The node that should receive a replica does not respond.
    SilentTarget(NodeId),
    /// Without `node`, only `usable` nodes could hold replicas, but a group needs `needed`.
    NoSpare { node: NodeId, usable: usize, needed: usize },
}

impl Blocker {
    pub fn describe(self, name_of: impl Fn(NodeId) -> String) -> String {
        match self {
            Blocker::NoQuorum { group, node } => {
                format!("group {} has no quorum, so its replica on {} cannot move", group.0, name_of(node))
            }
            Blocker::SilentTarget(node) => format!("{} does not respond, so it cannot take a replica", name_of(node)),
            Blocker::NoSpare { node, usable, needed } => {
                let name = name_of(node);
                let nodes = if usable == 1 { "node" } else { "nodes" };
                format!(
                    "without {name}, {usable} usable {nodes} would remain, and each group needs {needed}; add a node first"
                )
            }
        }
    }
}

/// Which nodes have responded, in a cluster with several groups.
#[derive(Clone, Debug)]
pub struct RollCall {
    /// The members of the cluster that have responded.
    pub responding: BTreeSet<NodeId>,
    pub draining: BTreeSet<NodeId>,
    pub groups: BTreeMap<GroupId, GroupMembers>,
}

#[derive(Clone, Debug)]
pub struct GroupMembers {
    /// The replicas according to the placement table.
    pub replicas: BTreeSet<NodeId>,
    /// The actual voters. After a recovery, there are fewer voters than replicas.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that have responded and have an undamaged replica.
    pub healthy: BTreeSet<NodeId>,
}

impl RollCall {
    /// Checks that every affected group could commit the membership change that `op` requires.
    pub fn check(&self, op: &Op) -> Result<(), Blocker> {
        match *op {
            Op::Drain(node) => self.groups.keys().try_for_each(|group| self.check_quorum(*group, node)),
            Op::MoveReplica { to, .. } if !self.responding.contains(&to) => Err(Blocker::SilentTarget(to)),
            Op::MoveReplica { group, from, .. } => self.check_quorum(group, from),
            _ => Ok(()),
        }
    }

    /// Checks that the other nodes can take all replicas of a node.
    pub fn check_spare(&self, node: NodeId) -> Result<(), Blocker> {
        let usable = self.responding.difference(&self.draining).filter(|other| **other != node).count();
        let affected = self.groups.values().filter(|members| members.replicas.contains(&node));
        let needed = affected.map(|members| members.replicas.len()).max().unwrap_or(0);
        if usable < needed {
            return Err(Blocker::NoSpare { node, usable, needed });
        }
        Ok(())
    }

    /// Checks that the group has a healthy majority. Passes if the group has no replica on `node`.
    fn check_quorum(&self, group: GroupId, node: NodeId) -> Result<(), Blocker> {
        match self.groups.get(&group) {
            Some(members) if members.replicas.contains(&node) => {
                check_majority(&members.voters, &members.healthy).map_err(|_| Blocker::NoQuorum { group, node })
            }
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(2);

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn roll_call(voters: &[u64], responding: &[u64]) -> RollCall {
        let members = GroupMembers { replicas: nodes(&[1, 2, 3]), voters: nodes(voters), healthy: nodes(responding) };
        RollCall { responding: nodes(responding), draining: nodes(&[5]), groups: [(GROUP, members)].into() }
    }

    #[test]
    fn a_replica_moves_only_with_a_quorum_and_a_target() {
        let node = NodeId(1);
        let to = NodeId(4);
        let moving = Op::MoveReplica { group: GROUP, from: node, to };
        for op in [&Op::Drain(node), &moving] {
            assert_eq!(roll_call(&[1, 2, 3], &[1, 2, 4]).check(op), Ok(()));
            assert_eq!(roll_call(&[1, 2, 3], &[2, 4]).check(op), Err(Blocker::NoQuorum { group: GROUP, node }));
            assert_eq!(roll_call(&[2], &[2, 4]).check(op), Ok(()), "the group was recovered");
        }
        assert_eq!(roll_call(&[1, 2, 3], &[1, 2, 3]).check(&moving), Err(Blocker::SilentTarget(to)));
        assert_eq!(roll_call(&[1, 2, 3], &[4]).check(&Op::Drain(to)), Ok(()), "n4 has no replica");
    }

    #[test]
    fn a_draining_node_is_no_spare() {
        let node = NodeId(1);
        assert_eq!(roll_call(&[1, 2, 3], &[2, 3, 4]).check_spare(node), Ok(()));
        let no_spare = Blocker::NoSpare { node, usable: 2, needed: 3 };
        assert_eq!(roll_call(&[1, 2, 3], &[1, 2, 3, 5]).check_spare(node), Err(no_spare));
    }
}
