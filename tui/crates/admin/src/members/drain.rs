//! `drain`: moves all replicas off a node. The node stays a member, and its executor still runs jobs.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{ids::NodeId, wire::place_request::Change as PlacementChange};
use raftdeck_text::{count, duration, ms};
use serde::Serialize;

use crate::{
    command::{
        Adjustable, ForRows, SelectedRows,
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
        words,
    },
    connect::{CALL_TIMEOUT, Target, poll::PollResult},
    failure::Failure,
    groups::placing,
};

const WITHIN_DEFAULT: &str = "10m";

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Drain {
    /// Name of the node
    node: String,
    /// Let the node hold replicas again
    #[arg(long)]
    undo: bool,
    /// Give up waiting after this long
    #[arg(long, value_name = "DURATION", default_value = WITHIN_DEFAULT, value_parser = duration)]
    within: Duration,
}

/// A node whose drain (or undrain) has passed the leader's check.
#[derive(Clone, Debug)]
pub struct CheckedNode {
    id: NodeId,
    name: String,
    is_draining: bool,
    replicas: usize,
}

#[derive(Serialize)]
struct DrainReport {
    node: String,
    drained: bool,
    moved: usize,
    took_ms: u64,
}

impl Change for Drain {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Change);
    const STATUSES: Statuses = Statuses::Unused;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = CheckedNode;
    type Plan = CheckedNode;

    async fn read(&self, context: &Context) -> Result<CheckedNode, Failure> {
        let target = &context.target()?;
        let snapshot = placing::multi_group_snapshot(target).await?;
        let (id, name) = placing::node(&snapshot, &self.node)?;
        let change = if self.undo { PlacementChange::Undrain(id.0) } else { PlacementChange::Drain(id.0) };
        let reply = target.interactive_client()?.check_place(change, CALL_TIMEOUT).await?;
        if let Some(why) = reply.no_spare {
            return Err(why.into());
        }
        Ok(CheckedNode {
            id,
            name,
            is_draining: snapshot.draining().contains(&id.0),
            replicas: count_replicas(&snapshot, id),
        })
    }

    fn plan(&self, _: &Snapshot, node: &CheckedNode) -> Result<(CheckedNode, Preview), Failure> {
        let name = node.name.as_str();
        let state = |is_draining| {
            if is_draining { format!("{name} gets no replicas") } else { format!("{name} may hold replicas") }
        };
        let prompt = if self.undo { format!("Use {name} again?") } else { format!("Move all replicas off {name}?") };
        let preview = Preview {
            note: "Each new replica catches up before the old one leaves: jobs continue.".into(),
            ..Preview::new(prompt, state(node.is_draining), state(!self.undo))
        };
        Ok((node.clone(), preview))
    }

    async fn apply(&self, node: CheckedNode, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let name = node.name;
        let start = Instant::now();
        let moved = if self.undo {
            placing::change(target, PlacementChange::Undrain(node.id.0)).await?;
            0
        } else {
            drain_and_wait(target, node.id, self.within).await?;
            node.replicas
        };
        let took_ms = ms(start.elapsed());
        let text = if self.undo {
            format!("{name} is used again; `raftdeck groups` shows the replicas that move to it")
        } else {
            format!("{name} drained in {took_ms} ms: {} moved", count(moved, "replica"))
        };
        Ok(Outcome::new(&DrainReport { node: name, drained: !self.undo, moved, took_ms }, text))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { nodes: vec![&mut self.node], ..Adjustable::default() }
    }
}

impl ForRows for Drain {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Drain { node: selected_rows.node()?, undo: selected_rows.are_paused, within: duration(WITHIN_DEFAULT)? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.node], if self.undo { &["--undo"] } else { &[] })
    }
}

/// Counts the replicas that are on a node or moving to it.
pub(super) fn count_replicas(snapshot: &Snapshot, node: NodeId) -> usize {
    snapshot.health.groups().iter().filter(|group| group.uses(node)).count()
}

pub(super) async fn drain_and_wait(target: &Target, node: NodeId, timeout: Duration) -> Result<(), Failure> {
    let index = placing::change(target, PlacementChange::Drain(node.0)).await?;
    placing::until(target, index, timeout, |snapshot| match (count_replicas(snapshot, node), snapshot.name(node)) {
        (0, _) => Ok(PollResult::Done(())),
        (_, name) if !snapshot.draining().contains(&node.0) => Err(format!("the drain of {name} was undone").into()),
        (left, name) => Ok(PollResult::NotYet(format!("{name} still has {}", count(left, "replica")))),
    })
    .await
}
