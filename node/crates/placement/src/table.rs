//! The placement table and its operations. All operations are deterministic, so that a log can replicate the table.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{GroupId, NodeId, Term};
use serde::{Deserialize, Serialize};

/// The nodes that hold each group's replicas.
pub(crate) type Layout = BTreeMap<GroupId, BTreeSet<NodeId>>;

/// The table's version, which increases with every change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch(pub u64);

/// A set of nodes that may fail together, such as a rack. A cluster without zones has all nodes in the same zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Zone(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Active,
    /// The node has been silent for too long, and its replicas move to spare nodes. It becomes active when it answers.
    Dead,
    /// An operator wants the node emptied, whether or not it answers.
    Draining,
    /// Draining permanently, because the node is about to leave group 1. It then stops receiving the table, so it must
    /// never get another replica.
    Leaving,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub zone: Zone,
    pub state: State,
}

/// A replica move: the group adds `to` as a learner, lets it catch up, and swaps it for `from` through joint consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub from: NodeId,
    pub to: NodeId,
    /// If set, the group must remove the learner. If the swap has already begun, the move completes anyway.
    pub abandoned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The voters. During a move, these are the voters from before the move.
    pub replicas: BTreeSet<NodeId>,
    /// The preferred leader. Any other leader transfers leadership to this node when it can.
    pub leader: NodeId,
    pub moving: Option<Move>,
    /// Whether an operator has moved this group's replica or leader. The controller then prefers to move other groups.
    pub is_pinned: bool,
    /// The epoch in which this group last changed.
    pub epoch: Epoch,
}

impl Group {
    /// Returns whether `node` has a replica of this group, or is receiving one.
    pub fn uses(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.moving.is_some_and(|moving| moving.to == node)
    }

    pub(crate) fn active_move(&self) -> Option<Move> {
        self.moving.filter(|moving| !moving.abandoned)
    }

    /// Replaces the move's source with its target, as a replica and, if it was the preferred leader, in that role too.
    pub(crate) fn complete_move(&mut self) {
        let Some(Move { from, to, .. }) = self.moving.take() else { return };
        self.replicas.remove(&from);
        self.replicas.insert(to);
        if self.leader == from {
            self.leader = to;
        }
    }
}

/// A decision by the controller, given as the changed rows of the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub(crate) term: Term,
    /// The epoch of the table that the order was planned from.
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
    /// Each group's initial voters.
    pub(crate) founders: BTreeMap<GroupId, BTreeSet<NodeId>>,
    pub(crate) epoch: Epoch,
    /// The term of the newest controller.
    pub(crate) term: Term,
}

impl Table {
    pub fn nodes(&self) -> &BTreeMap<NodeId, Node> {
        &self.nodes
    }

    /// Returns whether an operator has drained a node, and all its replicas have left it.
    pub fn is_drained(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| matches!(node.state, State::Draining | State::Leaving))
            && !self.groups.values().any(|group| group.uses(node))
    }

    pub fn groups(&self) -> &BTreeMap<GroupId, Group> {
        &self.groups
    }

    /// Returns a group's initial voters.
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

    /// Asks the controller to empty a node. A replica stays if there is no spare node for it.
    pub fn drain(&mut self, id: NodeId) -> Result<(), Refusal> {
        self.set_state(id, State::Draining)
    }

    /// Sets a node's state. `Leaving` is final: making such a node active is refused, and other states are ignored.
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

    /// Carries out an operator's request to move the group's replica from `from` to `to`. If `from` is `None`, moves
    /// the leadership instead. Either way, the group becomes pinned.
    pub(crate) fn move_manually(&mut self, id: GroupId, from: Option<NodeId>, to: NodeId) -> Result<(), Refusal> {
        let group = self.groups.get_mut(&id).ok_or(Refusal::NoGroup(id))?;
        // `holder` must already have a replica: it is the source of a replica move, or the target of a leadership move.
        let state = self.nodes.get(&to).ok_or(Refusal::NoNode(to))?.state;
        let holder = from.unwrap_or(to);
        if state != State::Active {
            return Err(Refusal::NotActive(to));
        }
        if group.moving.is_some() {
            return Err(Refusal::Moving(id));
        }
        if !group.replicas.contains(&holder) {
            return Err(Refusal::NoReplica { node: holder, group: id });
        }
        match from {
            Some(_) if group.replicas.contains(&to) => return Err(Refusal::HasReplica { node: to, group: id }),
            Some(from) => group.moving = Some(Move { from, to, abandoned: false }),
            None => group.leader = to,
        }
        self.epoch.0 += 1;
        group.is_pinned = true;
        group.epoch = self.epoch;
        Ok(())
    }

    /// Applies an order. We also check the term, since a deposed controller may still be able to read the latest epoch.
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
        assert_eq!(table.move_manually(GroupId(2), Some(old), new), Err(Refusal::NotActive(new)));
    }
}
