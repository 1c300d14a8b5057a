//! The formats of log entries that the members read.
//!
//! A member refuses an entry of a newer format, and all later ones. If such members are a majority, the group stops.

use std::collections::BTreeMap;

use raftdeck_raft::{NodeId, Raft};

/// The newest format that each peer reads, as of its last connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Formats(BTreeMap<NodeId, u32>);

impl Formats {
    pub(super) fn heard(&mut self, peer: NodeId, format: u32) {
        self.0.insert(peer, format);
    }

    /// A member that is known not to read a format.
    pub(super) fn older_member(&self, raft: &Raft, format: u32) -> Option<NodeId> {
        let mut older = self.0.iter().filter(|(_, reads)| **reads < format).map(|(node, _)| *node);
        older.find(|node| raft.membership().contains(*node))
    }

    /// Whether the format of every member is known.
    pub(super) fn knows_all(&self, raft: &Raft) -> bool {
        raft.membership().members().iter().all(|node| *node == raft.id() || self.0.contains_key(node))
    }
}
