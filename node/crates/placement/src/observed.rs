//! What the controller knows about nodes and groups, in addition to the placement table.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{GroupId, NodeId};

use crate::{Epoch, Group};

/// What the leader of a group reports while its membership is committed and not in joint consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The [`Group::epoch`] that the group follows. The group must never act on an older epoch, even under a new leader.
    pub epoch: Epoch,
    /// The group has completed the move of that epoch.
    pub has_moved: bool,
}

/// What the controller has seen. A new controller asks every node once before it plans.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The nodes that do not answer, and for how long. A new controller starts these times at 0.
    pub silent_ms: BTreeMap<NodeId, u64>,
    /// Reports may be old or missing.
    pub reports: BTreeMap<GroupId, Report>,
    /// Groups whose leader has answered. After a recovery, a group has a quorum with fewer voters than its row lists.
    pub led: BTreeSet<GroupId>,
}

impl Observed {
    pub(crate) fn answers(&self, node: NodeId) -> bool {
        !self.silent_ms.contains_key(&node)
    }

    pub(crate) fn has_quorum(&self, id: GroupId, group: &Group) -> bool {
        self.led.contains(&id) || self.hears_majority(group)
    }

    pub(crate) fn hears_majority(&self, group: &Group) -> bool {
        group.replicas.iter().filter(|node| self.answers(**node)).count() > group.replicas.len() / 2
    }
}
