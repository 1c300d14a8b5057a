//! The `--group` option, which selects one of several Raft groups.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::ids::GroupId;

use super::Target;
use crate::failure::Failure;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct InGroup {
    /// Use this Raft group, if the cluster has several [default: 1]
    #[arg(long, global = true, value_name = "N")]
    group: Option<u64>,
}

impl InGroup {
    pub fn id(self) -> GroupId {
        self.group.map_or(GroupId::FIRST, GroupId)
    }

    /// Returns the option set to `group`, or `None` if it already names a group.
    pub fn default_to(self, group: GroupId) -> Option<InGroup> {
        self.group.is_none().then_some(InGroup { group: Some(group.0) })
    }

    /// Returns a target whose calls go to the group.
    pub async fn select(self, target: Target) -> Result<Target, Failure> {
        if self.group.is_none() {
            return Ok(target);
        }
        let answers = target.query_nodes().await;
        answers.require_snapshot()?.health.find_group(self.id())?;
        Ok(Target { members: answers.members(), group: Some(self.id()), ..target })
    }
}

/// Fails unless the cluster has the group.
pub fn check(snapshot: &Snapshot, id: GroupId) -> Result<(), String> {
    snapshot.health.find_group(id).map(drop)
}
