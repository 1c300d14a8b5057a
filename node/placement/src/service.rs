//! The part of a group's replicated state that concerns placement.

use std::fmt;

use raftdeck_machine::{Persisted, Tracked};
use raftdeck_raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::{Group, Order, Refusal, State, Table, Zone};

/// An operation in the log. New ones are added at the end: the position of a variant is its number there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Copies a group's row of the table into its own log, so that no later leader of the group acts on an older row.
    /// The operations on the table are for group 1.
    Follow(Group),
    /// Creates the table, unless it exists.
    Create(Table),
    Order(Order),
    AddNode(NodeId, Zone),
    RemoveNode(NodeId),
    Drain(NodeId),
    Undrain(NodeId),
    /// Must be committed before a node is removed from group 1.
    Leave(NodeId),
    MoveReplica {
        group: GroupId,
        from: NodeId,
        to: NodeId,
    },
    MoveLeader {
        group: GroupId,
        to: NodeId,
    },
    /// Forgets the table and the row, in any group: a cluster that is restored from a backup has other nodes.
    Clear,
}

/// The placement table in group 1, and in each group the row that it follows. Empty in a cluster with one group.
#[derive(Clone, Debug, Default)]
pub struct Placement(Tracked<Stored>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Stored {
    table: Option<Table>,
    followed: Option<Group>,
}

impl raftdeck_machine::Table for Stored {
    const NAME: &'static str = "placement";
    type Key = u64;
    type Value = Stored;
}

/// The key of the only record.
const KEY: u64 = 1;

impl Placement {
    pub fn table(&self) -> Option<&Table> {
        self.0.get(&KEY)?.table.as_ref()
    }

    pub fn followed(&self) -> Option<&Group> {
        self.0.get(&KEY)?.followed.as_ref()
    }

    pub fn apply(&mut self, op: &Op) -> Result<(), Refusal> {
        let mut stored = self.0.get(&KEY).cloned().unwrap_or_default();
        let table = stored.table.as_mut().ok_or(Refusal::NoTable);
        match op.clone() {
            Op::Follow(row) => stored.followed = stored.followed.filter(|old| old.epoch > row.epoch).or(Some(row)),
            Op::Create(new) => stored.table = stored.table.or(Some(new)),
            Op::Order(order) => table?.apply(order)?,
            Op::AddNode(node, zone) => table?.add(node, zone)?,
            Op::RemoveNode(node) => table?.remove(node)?,
            Op::Leave(node) => table?.set_state(node, State::Leaving)?,
            Op::Drain(node) => table?.drain(node)?,
            Op::Undrain(node) => table?.set_state(node, State::Active)?,
            Op::MoveReplica { group, from, to } => table?.move_by_hand(group, Some(from), to)?,
            Op::MoveLeader { group, to } => table?.move_by_hand(group, None, to)?,
            Op::Clear => stored = Stored::default(),
        }
        self.0.insert(KEY, stored);
        Ok(())
    }

    pub fn persisted(&mut self) -> &mut dyn Persisted {
        &mut self.0
    }

    /// The share in the state hash; 0 while this is empty.
    pub fn digest(&self) -> u64 {
        self.0.digest()
    }
}

/// The text in the log viewer.
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Op::Follow(row) => write!(f, "follow the placement of epoch {}", row.epoch.0),
            Op::Create(table) => write!(f, "place {} groups on {} nodes", table.groups.len(), table.nodes.len()),
            Op::Order(order) => write!(f, "change the placement of {} groups", order.groups.len()),
            Op::AddNode(node, _) => write!(f, "add {node} to the placement table"),
            Op::RemoveNode(node) => write!(f, "remove {node} from the placement table"),
            Op::Leave(node) => write!(f, "let {node} leave"),
            Op::Drain(node) => write!(f, "drain {node}"),
            Op::Undrain(node) => write!(f, "use {node} again"),
            Op::MoveReplica { group, from, to } => write!(f, "move group {} from {from} to {to}", group.0),
            Op::MoveLeader { group, to } => write!(f, "let {to} lead group {}", group.0),
            Op::Clear => f.write_str("clear the placement"),
        }
    }
}
