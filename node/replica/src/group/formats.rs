//! The formats of log entries that the members read.
//!
//! A member refuses an entry of a newer format, and all later ones. If such members are a majority, the group stops.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_machine::LogFormat;
use raftdeck_raft::{NodeId, Raft};

#[derive(Clone, Debug, Default)]
pub(super) struct Formats {
    /// The newest format that each peer reads, as of its last connection.
    reads: BTreeMap<NodeId, LogFormat>,
    /// With several groups, all nodes of the cluster: a replica may move to any of them.
    pub(super) nodes: BTreeSet<NodeId>,
}

impl Formats {
    pub(super) fn heard(&mut self, peer: NodeId, format: LogFormat) {
        self.reads.insert(peer, format);
    }

    /// Whether a peer has said that it reads a format.
    pub(super) fn is_read_by(&self, peer: NodeId, format: LogFormat) -> bool {
        self.reads.get(&peer).is_some_and(|reads| *reads >= format)
    }

    /// A member that is known not to read a format.
    pub(super) fn older_member(&self, raft: &Raft, format: LogFormat) -> Option<NodeId> {
        let mut older = self.reads.iter().filter(|(_, reads)| **reads < format).map(|(node, _)| *node);
        older.find(|node| raft.membership().contains(*node))
    }

    /// A node that has not said that it reads a format.
    pub(super) fn unconfirmed(&self, raft: &Raft, format: LogFormat) -> Option<NodeId> {
        let mut nodes = raft.membership().members().into_iter().chain(self.nodes.iter().copied());
        nodes.find(|node| *node != raft.id() && !self.is_read_by(*node, format))
    }
}
