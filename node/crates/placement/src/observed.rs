//! What the controller knows about nodes and groups, in addition to the placement table.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{GroupId, NodeId};
use raftdeck_types::Millis;

use crate::{Epoch, Group};

/// A group leader's report. The leader only reports while its membership is committed and not joint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The [`Group::epoch`] of the table row that the group is acting on. The group must never go back to an older row,
    /// even under a new leader.
    pub epoch: Epoch,
    /// Whether the group has completed that epoch's move.
    pub has_moved: bool,
}

/// The controller's observations. A new controller asks every node once before it plans.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// How long each unresponsive node has been silent. A new controller starts these times at 0.
    pub silent_ms: BTreeMap<NodeId, Millis>,
    /// The latest report of each group. A report may be stale or missing.
    pub reports: BTreeMap<GroupId, Report>,
    /// The groups whose leader has answered. Such a group has a quorum even if most replicas in its table row are
    /// silent, which can happen after a recovery.
    pub led: BTreeSet<GroupId>,
}

impl Observed {
    pub(crate) fn is_responsive(&self, node: NodeId) -> bool {
        !self.silent_ms.contains_key(&node)
    }

    pub(crate) fn has_quorum(&self, id: GroupId, group: &Group) -> bool {
        self.led.contains(&id) || self.has_responsive_majority(group)
    }

    pub(crate) fn has_responsive_majority(&self, group: &Group) -> bool {
        group.replicas.iter().filter(|node| self.is_responsive(**node)).count() > group.replicas.len() / 2
    }
}
