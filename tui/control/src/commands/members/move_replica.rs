//! `move`: moves the replica of a group to another node.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_shared::{
    ids::GroupId,
    wire::{ReplicaMove, place_request::Change},
};
use serde_json::json;

use crate::{
    cluster::{placing, poll::Seen, select},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    text::{duration, ms},
};

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Move {
    /// Number of the group
    group: u64,
    /// Node that has the replica
    from: String,
    /// Node that gets it
    to: String,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    within: Duration,
}

impl Execute for Move {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let (group, start, view) = (self.group, Instant::now(), placing::gather(target).await?);
        select::check(&view, GroupId(group))?;
        let ((old, from), (new, to)) = (placing::node(&view, &self.from)?, placing::node(&view, &self.to)?);
        let index = placing::change(target, Change::Replica(ReplicaMove { group, from: old.0, to: new.0 })).await?;
        let stays =
            placing::until(target, index, self.within, |view| match &view.groups()[GroupId(group).position()] {
                row if row.replicas.contains(&new) => {
                    Ok(Seen::Done(row.moving.is_none_or(|(leaves, _)| leaves != new)))
                }
                row if row.uses(new) => Ok(Seen::NotYet(format!("group {group} is moving to {to}"))),
                _ => {
                    Err(format!("the controller gave up the move: it needs {to} and a quorum of group {group}").into())
                }
            });
        let (stays, took_ms) = (stays.await?, ms(start.elapsed()));
        let note = if stays { "" } else { "; the controller moves it again, to keep nodes and zones balanced" };
        let json = json!({ "group": group, "from": from, "to": to, "stays": stays, "took_ms": took_ms });
        Ok(Outcome::new(&json, format!("group {group} moved from {from} to {to} in {took_ms} ms{note}")))
    }
}

impl LivePreview for Move {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let (group, from, to) = (self.group, &cluster.node(&self.from)?.name, &cluster.node(&self.to)?.name);
        Ok(Preview {
            note: "Jobs continue. The controller may move other replicas to restore the balance.".into(),
            undo: format!("move {group} {to} {from}"),
            ..Preview::new(
                format!("Move group {group} from {from} to {to}?"),
                format!("the replica is on {from}"),
                format!("the replica is on {to}"),
            )
        })
    }
}
