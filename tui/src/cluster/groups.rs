//! `groups`: the leader and the replicas of each Raft group, and how many of them each node has.

use clap::Args;
use raftdeck_control::{
    cluster::{
        Row, Target, View,
        groups::{Group, State},
        quorum::Nodes,
    },
    commands::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    failure::Failure,
    text::Table,
};
use raftdeck_shared::ids::NodeId;
use serde_json::{Value, json};

use crate::Out;

const GROUPS: Table<7> = Table {
    columns: [
        ("GROUP", "id"),
        ("LEADER", "leader"),
        ("TERM", "term"),
        ("COMMIT", "commit"),
        ("JOBS", "live_jobs"),
        ("REPLICAS", "replicas"),
        ("STATE", "state"),
    ],
    short: None,
    optional: &[3, 4, 2],
};

const NODES: Table<5> = Table {
    columns: [("NODE", "name"), ("ZONE", "zone"), ("REPLICAS", "replicas"), ("LEADERS", "leaders"), ("STATE", "state")],
    short: None,
    optional: &[1],
};

#[derive(Debug, Args)]
pub struct Groups {}

impl Execute for Groups {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&context.target()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn run(target: &Target, out: &Out) -> Result<(), Failure> {
    let view = View::gather(target).await.reached()?.listing_groups();
    let groups = view.groups();
    out.print(&Vec::from_iter(groups.iter().map(|group| to_json(&view, group))), || {
        let row = |group: &Group| {
            let mut row = GROUPS.row(&to_json(&view, group));
            row.set("replicas", names(&view, &group.replicas).join(" "));
            row.set("state", state(&view, group));
            row
        };
        let rows: Vec<_> = groups.iter().map(row).collect();
        let nodes: Vec<_> = view.rows.iter().filter_map(|row| node(&view, &groups, row)).collect();
        format!("{}\n\n{}", GROUPS.text(out.columns, &rows), NODES.of(out.columns, &nodes))
    })
}

fn names(view: &View, nodes: &Nodes) -> Vec<String> {
    nodes.iter().map(|node| view.name_of(node.0)).collect()
}

pub(super) fn to_json(view: &View, group: &Group) -> Value {
    let name = |node: NodeId| view.name_of(node.0);
    json!({
        "id": group.id.0,
        "leader": group.leader.map(name),
        "term": group.term,
        "replicas": names(view, &group.replicas),
        "state": group.state.to_string(),
        "missing": names(view, &group.missing),
        "moving": group.moving.map(|(from, to)| json!({ "from": name(from), "to": name(to) })),
        "commit": group.commit,
        "live_jobs": group.live_jobs,
    })
}

/// The state with its reasons: `degraded, n3 missing, moving from n3 to n5`.
pub(crate) fn state(view: &View, group: &Group) -> String {
    let parts = [
        (group.state != State::Moving).then(|| group.state.to_string()),
        (!group.missing.is_empty()).then(|| format!("{} missing", names(view, &group.missing).join(" "))),
        group.moving.map(|(from, to)| format!("moving from {} to {}", view.name_of(from.0), view.name_of(to.0))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn node(view: &View, groups: &[Group], row: &Row) -> Option<Value> {
    let id = NodeId(row.id()?);
    let replicas = groups.iter().filter(|group| group.replicas.contains(&id)).count();
    let life = match row.status {
        Some(_) => "up",
        None if view.most_applied()?.dead.contains(&id.0) => "dead",
        None => "down",
    };
    let drain = view.draining().contains(&id.0).then_some(if replicas == 0 { ", drained" } else { ", draining" });
    Some(json!({
        "name": row.name(),
        "zone": row.status.as_ref().map(|status| &status.zone),
        "replicas": replicas,
        "leaders": groups.iter().filter(|group| group.leader == Some(id)).count(),
        "state": format!("{life}{}", drain.unwrap_or_default()),
    }))
}
