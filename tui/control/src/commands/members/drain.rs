//! `drain`: moves all replicas off a node. The node stays a member, and its executor still runs jobs.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_shared::{ids::NodeId, wire::place_request::Change};
use serde_json::json;

use crate::{
    cluster::{Target, View, groups::State, placing, poll::Seen},
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    text::{count, duration, ms},
};

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Drain {
    /// Name of the node
    node: String,
    /// Use the node again
    #[arg(long)]
    undo: bool,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    within: Duration,
}

impl Execute for Drain {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let (start, view) = (Instant::now(), placing::gather(target).await?);
        let (id, node) = placing::node(&view, &self.node)?;
        if self.undo {
            placing::change(target, Change::Undrain(id.0)).await?;
        } else {
            check_quorums(&view, id)?;
            check_spare(&view, id)?;
            empty(target, id, self.within).await?;
        }
        let (moved, took_ms) = (if self.undo { 0 } else { replicas(&view, id) }, ms(start.elapsed()));
        let text = match self.undo {
            true => format!("{node} is used again; `raftdeck groups` shows the replicas that move to it"),
            false => format!("{node} drained in {took_ms} ms: {} moved", count(moved, "replica")),
        };
        Ok(Outcome::new(&json!({ "node": node, "drained": !self.undo, "moved": moved, "took_ms": took_ms }), text))
    }
}

impl LivePreview for Drain {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let node = &cluster.node(&self.node)?.name;
        let (used, unused) = (format!("{node} may hold replicas"), format!("{node} gets no replicas"));
        let (question, now, after, undo) = match self.undo {
            true => (format!("Use {node} again?"), unused, used, format!("drain {node}")),
            false => (format!("Move all replicas off {node}?"), used, unused, format!("drain {node} --undo")),
        };
        let note = "Each new replica catches up before the old one leaves: jobs continue.".into();
        Ok(Preview { note, undo, ..Preview::new(question, now, after) })
    }
}

/// Counts the replicas that a node has or is getting.
pub(super) fn replicas(view: &View, node: NodeId) -> usize {
    view.groups().iter().filter(|group| group.uses(node)).count()
}

/// Fails if a group of the node cannot change its members.
pub(super) fn check_quorums(view: &View, node: NodeId) -> Result<(), String> {
    let stuck = view.groups().into_iter().find(|group| group.uses(node) && group.state >= State::NoQuorum);
    stuck.map_or(Ok(()), |group| {
        Err(format!("group {} has no quorum, so its replica on {} cannot move", group.id.0, view.name_of(node.0)))
    })
}

/// Fails if the other nodes are too few for the replicas of the node.
pub(super) fn check_spare(view: &View, node: NodeId) -> Result<(), String> {
    let is_usable =
        |id: &NodeId| *id != node && view.has_member(id.0) == Some(true) && !view.draining().contains(&id.0);
    let left = view.network().up.into_iter().filter(is_usable).count();
    let needed = view.groups().iter().find(|group| group.uses(node)).map_or(0, |group| group.replicas.len());
    if left >= needed {
        return Ok(());
    }
    let (name, left) = (view.name_of(node.0), count(left, "usable node"));
    Err(format!("without {name}, {left} would remain, and each group needs {needed}; add a node first"))
}

/// Drains a node, and waits until it has no replicas.
pub(super) async fn empty(target: &Target, node: NodeId, timeout: Duration) -> Result<(), Failure> {
    let index = placing::change(target, Change::Drain(node.0)).await?;
    placing::until(target, index, timeout, |view| match (replicas(view, node), view.name_of(node.0)) {
        (0, _) => Ok(Seen::Done(())),
        (_, name) if !view.draining().contains(&node.0) => Err(format!("the drain of {name} was undone").into()),
        (left, name) => Ok(Seen::NotYet(format!("{name} still has {}", count(left, "replica")))),
    })
    .await
}
