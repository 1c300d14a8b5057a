//! The option that selects one of several groups.

use clap::Args;
use raftdeck_shared::ids::GroupId;

use super::{Target, View};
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

    /// Returns a target whose calls go to the group.
    pub async fn select(self, target: Target) -> Result<Target, Failure> {
        if self.group.is_none() {
            return Ok(target);
        }
        let view = View::gather(&target).await.reached()?;
        check(&view, self.id())?;
        Ok(Target { members: view.rows.into_iter().map(|row| row.member).collect(), group: Some(self.id()), ..target })
    }
}

/// Fails unless the cluster has the group.
pub fn check(view: &View, GroupId(id): GroupId) -> Result<(), String> {
    match view.groups().len().max(1) as u64 {
        count if (1..=count).contains(&id) => Ok(()),
        1 => Err(format!("no group {id}: the cluster has one group")),
        count => Err(format!("no group {id}: the cluster has groups 1 to {count}")),
    }
}
