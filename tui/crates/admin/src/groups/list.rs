//! `groups`: the leader and the replicas of each Raft group, and how many of them each node has.

use clap::Args;
use raftdeck_cluster::{
    health::groups::Group,
    snapshot::{Node, Snapshot},
};
use raftdeck_shared::ids::NodeId;

use super::rows;
use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    connect::Target,
    failure::Failure,
    list::{Table, row},
    out::Out,
};

const GROUPS: Table<7> = Table {
    columns: [
        ("GROUP", "id"),
        ("LEADER", "leader"),
        ("TERM", "term"),
        ("COMMIT", "commit"),
        ("JOBS", "jobs"),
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
    let snapshot = target.snapshot().await?;
    let health = &snapshot.health;
    let groups = health.groups();
    let name = |id: NodeId| snapshot.name(id);
    out.print(&Vec::from_iter(groups.iter().map(|group| rows::to_json(&name, group))), || {
        let row = |group: &Group| {
            let mut row = rows::row(&name, group).field("id", group.id.0);
            row.set("state", rows::state(&name, group));
            row
        };
        let rows: Vec<_> = groups.iter().map(row).collect();
        let nodes: Vec<_> = snapshot.nodes.iter().filter_map(|row| node(&snapshot, groups, row)).collect();
        format!("{}\n\n{}", GROUPS.text(out.columns, &rows), NODES.text(out.columns, &nodes))
    })
}

fn node(snapshot: &Snapshot, groups: &[Group], row: &Node) -> Option<row::Row> {
    let id = row.id?;
    let replicas = groups.iter().filter(|group| group.replicas.contains(&id)).count();
    let life = match row.status() {
        Some(_) => "up",
        None if snapshot.is_removed(row.id) => "removed",
        None if snapshot.most_applied()?.dead.contains(&id.0) => "dead",
        None => "down",
    };
    let drain = snapshot.draining().contains(&id.0).then_some(if replicas == 0 { ", drained" } else { ", draining" });
    let leaders = groups.iter().filter(|group| group.leader == Some(id)).count();
    let shown = row::Row::new(&id)
        .name("name", &row.name)
        .field("zone", row.status().map(|status| &*status.zone))
        .field("replicas", replicas as u64)
        .field("leaders", leaders as u64);
    Some(shown.field("state", format!("{life}{}", drain.unwrap_or_default())))
}
