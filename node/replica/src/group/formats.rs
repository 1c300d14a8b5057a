//! The formats of log entries that the members read.
//!
//! A member refuses an entry of a newer format, and all later ones. If such members are a majority, the group stops.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{NodeId, Raft};

#[derive(Clone, Debug, Default)]
pub(super) struct Formats {
    /// The newest format that each peer reads, as of its last connection.
    reads: BTreeMap<NodeId, u32>,
    /// With several groups, all nodes of the cluster: a replica may move to any of them.
    pub(super) nodes: BTreeSet<NodeId>,
}

impl Formats {
    pub(super) fn heard(&mut self, peer: NodeId, format: u32) {
        self.reads.insert(peer, format);
    }

    /// A member that is known not to read a format.
    pub(super) fn older_member(&self, raft: &Raft, format: u32) -> Option<NodeId> {
        let mut older = self.reads.iter().filter(|(_, reads)| **reads < format).map(|(node, _)| *node);
        older.find(|node| raft.membership().contains(*node))
    }

    /// A node that has not said that it reads a format.
    pub(super) fn unconfirmed(&self, raft: &Raft, format: u32) -> Option<NodeId> {
        let mut nodes = raft.membership().members().into_iter().chain(self.nodes.iter().copied());
        nodes.find(|node| *node != raft.id() && self.reads.get(node).is_none_or(|reads| *reads < format))
    }
}
