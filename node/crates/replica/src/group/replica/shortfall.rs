//! Says why a member could not help to commit a submit now.
//!
//! Readiness, the alerts and every answer to "is this node safe to stop?" go by [`Replica::shortfalls`].

use raftdeck_raft::NodeId;
use raftdeck_shared::wire::shortfall::Reason;

use super::Replica;

impl Replica {
    /// Returns the shortfalls of this replica and, on a leader, of its followers.
    pub fn shortfalls(&self) -> impl Iterator<Item = (NodeId, Reason)> {
        let followers = self.raft.followers().filter_map(|(node, view)| {
            let lacks_data = view.damaged || view.needs_snapshot;
            Some((node, self.shortfall(node, lacks_data)?))
        });
        self.own_shortfall().map(|reason| (self.raft.id(), reason)).into_iter().chain(followers)
    }

    #[must_use]
    pub fn own_shortfall(&self) -> Option<Reason> {
        self.shortfall(self.raft.id(), !self.condition().can_serve())
    }

    #[must_use]
    pub fn has_expired_certificate(&self) -> bool {
        self.expired_certificates.contains(&self.raft.id())
    }

    fn shortfall(&self, node: NodeId, lacks_data: bool) -> Option<Reason> {
        if self.expired_certificates.contains(&node) {
            Some(Reason::Certificate)
        } else if lacks_data {
            Some(Reason::Data)
        } else if self.progress.stalled_nodes().any(|stalled| stalled == node) {
            Some(Reason::Stalled)
        } else if self.disk_spaces.is_low(node) {
            Some(Reason::Disk)
        } else {
            self.lag.is_behind(&self.raft, node).then_some(Reason::Behind)
        }
    }
}
