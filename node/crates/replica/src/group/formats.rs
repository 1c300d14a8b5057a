//! Tracks which log formats the members can read.
//!
//! A member refuses an entry in a newer format, and every entry after it. If a majority does so, the group stops.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{NodeId, Raft};
use raftdeck_state_machine::LogFormat;

/// Whether the nodes of a group read a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    All,
    /// This node has not confirmed the format. It may be down, and could be running an older release.
    Unconfirmed(NodeId),
    /// This member has reported that it cannot read the format.
    Older(NodeId),
}

impl Support {
    #[must_use]
    pub fn is_all(self) -> bool {
        self == Support::All
    }
}

/// The log formats that the other nodes have reported they can read.
#[derive(Clone, Debug, Default)]
pub(super) struct Formats {
    /// The newest format that each peer reads, as of its last connection.
    peer_formats: BTreeMap<NodeId, LogFormat>,
    /// With several groups, all nodes of the cluster: a replica may move to any of them.
    pub(super) nodes: BTreeSet<NodeId>,
}

impl Formats {
    /// Records the newest format that `peer` can read.
    pub(super) fn record(&mut self, peer: NodeId, format: LogFormat) {
        self.peer_formats.insert(peer, format);
    }

    /// Returns whether all nodes can read the format `wanted`. `current` is the log's current format.
    pub(super) fn support(&self, raft: &Raft, current: LogFormat, wanted: LogFormat) -> Support {
        // A node that cannot read the floor gets no connection, so it is as good as down until it is upgraded.
        if wanted <= LogFormat::FLOOR {
            return Support::All;
        }
        let membership = raft.membership();
        for (&peer, &format) in &self.peer_formats {
            if format < wanted && membership.contains(peer) {
                return Support::Older(peer);
            }
        }
        // The log only reaches a format after all nodes have confirmed it, so silent nodes can read it too.
        if current >= wanted {
            return Support::All;
        }
        for node in membership.members().into_iter().chain(self.nodes.iter().copied()) {
            if node != raft.id() && self.peer_formats.get(&node).is_none_or(|format| *format < wanted) {
                return Support::Unconfirmed(node);
            }
        }
        Support::All
    }
}
