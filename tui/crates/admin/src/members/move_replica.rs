//! `move`: moves the replica of a group to another node.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{ReplicaMove, place_request::Change as PlacementChange},
};
use raftdeck_text::{duration, ms};
use serde::Serialize;

use crate::{
    command::{
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
    },
    connect::{CALL_TIMEOUT, poll::PollResult, select},
    failure::Failure,
    groups::placing,
};

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Move {
    /// Number of the group
    group: u64,
    /// Node that has the replica
    from: String,
    /// Node to move the replica to
    to: String,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    within: Duration,
}

/// A move that has passed the leader's check, with the names of both nodes.
#[derive(Clone, Debug)]
pub struct CheckedMove {
    request: ReplicaMove,
    from: String,
    to: String,
}

#[derive(Serialize)]
struct Moved<'a> {
    group: u64,
    from: &'a str,
    to: &'a str,
    stays: bool,
    took_ms: u64,
}

impl Change for Move {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const STATUSES: Statuses = Statuses::Unused;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = CheckedMove;
    type Plan = CheckedMove;

    async fn read(&self, context: &Context) -> Result<CheckedMove, Failure> {
        let target = &context.target()?;
        let snapshot = placing::multi_group_snapshot(target).await?;
        select::check(&snapshot, GroupId(self.group))?;
        let (old, from) = placing::node(&snapshot, &self.from)?;
        let (new, to) = placing::node(&snapshot, &self.to)?;
        let request = ReplicaMove { group: self.group, from: old.0, to: new.0 };
        target.interactive_client()?.check_place(PlacementChange::Replica(request), CALL_TIMEOUT).await?;
        Ok(CheckedMove { request, from, to })
    }

    fn plan(&self, _: &Snapshot, checked: &CheckedMove) -> Result<(CheckedMove, Preview), Failure> {
        let CheckedMove { from, to, .. } = checked;
        let preview = Preview {
            note: "Jobs continue. The controller may move other replicas to restore the balance.".into(),
            ..Preview::new(
                format!("Move group {} from {from} to {to}?", self.group),
                format!("the replica is on {from}"),
                format!("the replica is on {to}"),
            )
        };
        Ok((checked.clone(), preview))
    }

    async fn apply(&self, plan: CheckedMove, context: &Context) -> Result<Outcome, Failure> {
        let CheckedMove { request, from, to } = plan;
        let target = &context.target()?;
        let group = self.group;
        let new = NodeId(request.to);
        let start = Instant::now();
        let index = placing::change(target, PlacementChange::Replica(request)).await?;
        // Wait until the new node has the replica. `stays` is false if the controller is already moving it away again.
        let stays =
            placing::until(target, index, self.within, |snapshot| match snapshot.health.group(GroupId(group)) {
                Some(row) if row.replicas.contains(&new) => {
                    Ok(PollResult::Done(row.moving.is_none_or(|(leaves, _)| leaves != new)))
                }
                Some(row) if row.uses(new) => Ok(PollResult::NotYet(format!("group {group} is moving to {to}"))),
                _ => {
                    Err(format!("the controller gave up the move: it needs {to} and a quorum of group {group}").into())
                }
            })
            .await?;
        let took_ms = ms(start.elapsed());
        let note = if stays { "" } else { "; the controller moves it again, to keep nodes and zones balanced" };
        let report = Moved { group, from: &from, to: &to, stays, took_ms };
        Ok(Outcome::new(&report, format!("group {group} moved from {from} to {to} in {took_ms} ms{note}")))
    }
}
