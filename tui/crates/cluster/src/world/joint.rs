//! A joint membership, as its leader sees it: which of the old and of the new voters have stored the entry `old+new`.

use raftdeck_shared::{ids::NodeId, wire::Role};

use super::{World, log::entries::EntryId};
use crate::{
    health::quorum::{Nodes, VoteCount, Voters},
    snapshot::status::Status,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joint {
    pub leader: NodeId,
    pub voters: Voters,
    /// The voters whose match index has reached the entry.
    pub confirmed: Nodes,
}

impl Joint {
    pub fn count(&self, voters: &Nodes) -> VoteCount {
        VoteCount { have: voters.intersection(&self.confirmed).count(), of: voters.len() }
    }
}

impl World {
    /// Returns the status of the newest leader and its entry `old+new`, while its membership is joint.
    pub(super) fn joint_entry(&self) -> Option<(&Status, EntryId)> {
        let leader =
            self.live_statuses().filter(|status| status.role() == Role::Leader).max_by_key(|status| status.term)?;
        if leader.membership.as_ref()?.outgoing.is_empty() {
            return None;
        }
        let node = self.by_id(leader.id())?;
        Some((leader, self.entries.joint().find(|entry| node.entry_at(entry.index) == Some(*entry))?))
    }

    pub fn joint(&self) -> Option<Joint> {
        let (leader, entry) = self.joint_entry()?;
        let voters = Voters::of_status(leader);
        let confirmed = voters.all().into_iter().filter(|voter| leader.match_index(*voter) >= entry.index.0).collect();
        Some(Joint { leader: leader.id(), voters, confirmed })
    }
}
