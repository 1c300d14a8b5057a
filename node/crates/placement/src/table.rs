//! The placement table, and the changes to it. Each is deterministic, so that a log can replicate the table.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{GroupId, NodeId, Term};
use serde::{Deserialize, Serialize};

/// The nodes that have the replicas of each group.
pub(crate) type Layout = BTreeMap<GroupId, BTreeSet<NodeId>>;

/// Counts the changes of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch(pub u64);

/// Nodes that may fail together, such as a rack. In a cluster without zones, all nodes have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Zone(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Active,
    /// Silent for too long. Its replicas move to spare nodes; it becomes active when it answers again.
    Dead,
    /// An operator wants it empty, whether it answers or not.
    Draining,
    /// Draining for good, because it is about to leave group 1. After that it gets no table, so it must not get a replica.
    Leaving,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub zone: Zone,
    pub state: State,
}

/// The move of a replica: the group adds `to` as a learner, lets it catch up, and swaps it for `from` in a joint change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub from: NodeId,
    pub to: NodeId,
    /// The group must remove the learner. If the joint change has begun, the move completes anyway.
    pub abandoned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The voters; during a move, those before it.
    pub replicas: BTreeSet<NodeId>,
    /// The wanted leader. Any other leader transfers leadership to it when it can.
    pub leader: NodeId,
    pub moving: Option<Move>,
    /// An operator has moved a replica or the leader of this group, so the controller prefers to balance with other groups.
    pub is_pinned: bool,
    /// The epoch in which this group last changed.
    pub epoch: Epoch,
}

impl Group {
    /// Whether a node has a replica of this group, or is getting one.
    pub fn uses(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.moving.is_some_and(|moving| moving.to == node)
    }

    pub(crate) fn active_move(&self) -> Option<Move> {
        self.moving.filter(|moving| !moving.abandoned)
    }

    pub(crate) fn complete_move(&mut self) {
        let Some(Move { from, to, .. }) = self.moving.take() else { return };
        self.replicas.remove(&from);
        self.replicas.insert(to);
        if self.leader == from {
            self.leader = to;
        }
    }
}

/// A decision of the controller: the rows of the table that change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub(crate) term: Term,
    /// The epoch of the table from which it was planned.
    pub(crate) epoch: Epoch,
    pub(crate) nodes: Vec<(NodeId, Node)>,
    pub(crate) groups: Vec<(GroupId, Group)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the number of {what} is {value}, expected 1 to {limit}")]
    OutOfRange { what: &'static str, value: usize, limit: usize },
    #[error("the number of {what} is {value}, the limit is the number of nodes, {nodes}")]
    TooFewNodes { what: &'static str, value: usize, nodes: usize },
    #[error("{0} is in the table already")]
    NodeExists(NodeId),
    #[error("there is no node {0}")]
    NoNode(NodeId),
    #[error("there is no group {}", .0.0)]
    NoGroup(GroupId),
    #[error("{node} has no replica of group {}", group.0)]
    NoReplica { node: NodeId, group: GroupId },
    #[error("{node} has a replica of group {}", group.0)]
    HasReplica { node: NodeId, group: GroupId },
    #[error("{0} is draining or dead")]
    NotActive(NodeId),
    #[error("{0} is being removed from the cluster")]
    Leaving(NodeId),
    #[error("a replica of group {} is moving already", .0.0)]
    Moving(GroupId),
    #[error("group {} is at generation {generation} already", group.0)]
    Recovered { group: GroupId, generation: u32 },
    #[error("the cluster has no placement table")]
    NoTable,
    #[error("the order is from term {order}, the controller has term {table}")]
    Deposed { order: Term, table: Term },
    #[error("the order is for epoch {}, the table has epoch {}", order.0, table.0)]
    Stale { order: Epoch, table: Epoch },
}

pub(crate) fn check_range(what: &'static str, value: usize, limit: usize) -> Result<(), Refusal> {
    if (1..=limit).contains(&value) { Ok(()) } else { Err(Refusal::OutOfRange { what, value, limit }) }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) founders: BTreeMap<GroupId, BTreeSet<NodeId>>,
    pub(crate) epoch: Epoch,
    /// The term of the newest controller.
    pub(crate) term: Term,
}

impl Table {
    pub fn nodes(&self) -> &BTreeMap<NodeId, Node> {
        &self.nodes
    }

    pub fn groups(&self) -> &BTreeMap<GroupId, Group> {
        &self.groups
    }

    /// The voters with which the log of a group begins.
    pub fn founders(&self, group: GroupId) -> &BTreeSet<NodeId> {
        &self.founders[&group]
    }

    /// Adds an empty node, which the controller then fills.
    pub fn add(&mut self, id: NodeId, zone: Zone) -> Result<(), Refusal> {
        if self.nodes.contains_key(&id) {
            return Err(Refusal::NodeExists(id));
        }
        self.nodes.insert(id, Node { zone, state: State::Active });
        self.epoch.0 += 1;
        Ok(())
    }

    /// Asks the controller to empty a node. Replicas for which there is no spare node stay.
    pub fn drain(&mut self, id: NodeId) -> Result<(), Refusal> {
        self.set_state(id, State::Draining)
    }

    pub(crate) fn set_state(&mut self, id: NodeId, state: State) -> Result<(), Refusal> {
        let node = self.nodes.get_mut(&id).ok_or(Refusal::NoNode(id))?;
        match (node.state, state) {
            (State::Leaving, State::Active) => return Err(Refusal::Leaving(id)),
            (State::Leaving, _) => {}
            _ => node.state = state,
        }
        self.epoch.0 += 1;
        Ok(())
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Checks that a node has no replica, and is not getting one.
    pub fn check_empty(&self, node: NodeId) -> Result<(), Refusal> {
        let found = self.groups.iter().find(|(_, group)| group.uses(node));
        found.map_or(Ok(()), |(&group, _)| Err(Refusal::HasReplica { node, group }))
    }

    /// Removes an empty node.
    pub(crate) fn remove(&mut self, id: NodeId) -> Result<(), Refusal> {
        self.check_empty(id)?;
        self.nodes.remove(&id);
        self.epoch.0 += 1;
        Ok(())
    }

    /// Moves the replica on `from` to a node; without `from`, moves the leadership.
    pub(crate) fn move_by_hand(&mut self, id: GroupId, from: Option<NodeId>, to: NodeId) -> Result<(), Refusal> {
        let group = self.groups.get_mut(&id).ok_or(Refusal::NoGroup(id))?;
        let (state, holder) = (self.nodes.get(&to).ok_or(Refusal::NoNode(to))?.state, from.unwrap_or(to));
        match from {
            _ if state != State::Active => return Err(Refusal::NotActive(to)),
            _ if group.moving.is_some() => return Err(Refusal::Moving(id)),
            _ if !group.replicas.contains(&holder) => return Err(Refusal::NoReplica { node: holder, group: id }),
            Some(_) if group.replicas.contains(&to) => return Err(Refusal::HasReplica { node: to, group: id }),
            Some(from) => group.moving = Some(Move { from, to, abandoned: false }),
            None => group.leader = to,
        }
        self.epoch.0 += 1;
        (group.is_pinned, group.epoch) = (true, self.epoch);
        Ok(())
    }

    /// Applies an order. The epoch alone would not stop a deposed controller that can still read the table.
    pub fn apply(&mut self, order: Order) -> Result<(), Refusal> {
        if order.term < self.term {
            return Err(Refusal::Deposed { order: order.term, table: self.term });
        }
        if order.epoch != self.epoch {
            return Err(Refusal::Stale { order: order.epoch, table: self.epoch });
        }
        self.term = order.term;
        self.epoch.0 += 1;
        self.nodes.extend(order.nodes);
        self.groups.extend(order.groups.into_iter().map(|(id, group)| (id, Group { epoch: self.epoch, ..group })));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaving_node_cannot_be_given_a_replica_again() {
        let (old, new) = (NodeId(1), NodeId(2));
        let mut table = Table::new(&[(old, Zone(0))].into(), 2, 1).unwrap();
        table.add(new, Zone(0)).unwrap();
        table.set_state(new, State::Leaving).unwrap();
        table.drain(new).unwrap();
        assert_eq!(table.set_state(new, State::Active), Err(Refusal::Leaving(new)));
        assert_eq!(table.move_by_hand(GroupId(2), Some(old), new), Err(Refusal::NotActive(new)));
    }
}
