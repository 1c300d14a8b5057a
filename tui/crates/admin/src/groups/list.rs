//! `groups`: lists each Raft group's leader and replicas, and the number of replicas and leaders on each node.

use clap::Args;
use raftdeck_cluster::{
    health::{
        groups::{Group, State},
        quorum::Nodes,
    },
    snapshot::{Node, Snapshot},
};
use raftdeck_text::tone::Tone;
use serde::Serialize;

use crate::{
    command::{ANYBODY, Roles},
    failure::Failure,
    list::{Columns, NameOf, Partial, Reader, Resource, Row, column, table},
};

const NODES: Columns =
    &[column("node", 0), column("zone", 1), column("replicas", 0), column("leaders", 0), column("state", 0)];

#[derive(Debug, Args)]
pub struct Groups {}

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct Report {
    groups: Vec<Listed>,
    #[serde(skip)]
    snapshot: Snapshot,
}

impl Resource for Groups {
    const ROLES: Roles = ANYBODY;
    const COLUMNS: Columns = &[
        column("id", 0).titled("GROUP"),
        column("leader", 0),
        column("term", 1),
        column("commit", 3),
        column("jobs", 2),
        column("replicas", 0),
        column("state", 0),
    ];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let snapshot = reader.target.snapshot().await?;
        let groups = snapshot.health.groups().iter().map(|group| Listed::of(&|id| snapshot.name(id), group)).collect();
        Ok(Partial::complete(Report { groups, snapshot }))
    }

    fn rows(Report { snapshot, .. }: &Report) -> Vec<Row> {
        let name = |id| snapshot.name(id);
        let table_row = |group: &Group| {
            let mut row = row(&name, group).field("id", group.id.0);
            row.set("state", state(&name, group));
            row
        };
        snapshot.health.groups().iter().map(table_row).collect()
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        let snapshot = &report.snapshot;
        let nodes: Vec<Row> = snapshot.nodes.iter().filter_map(|node| node_row(snapshot, node)).collect();
        format!("{}\n\n{}", table(Self::COLUMNS, width, &Self::rows(report)), table(NODES, width, &nodes))
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Listed {
    id: u64,
    leader: Option<String>,
    term: u64,
    replicas: Vec<String>,
    state: String,
    missing: Vec<String>,
    moving: Option<Move>,
    commit: u64,
    live_jobs: u64,
}

#[derive(Debug, Serialize)]
struct Move {
    from: String,
    to: String,
}

impl Listed {
    pub(crate) fn of(name: NameOf<'_>, group: &Group) -> Listed {
        Listed {
            id: group.id.0,
            leader: group.leader.map(name),
            term: group.term,
            replicas: names(name, &group.replicas),
            state: group.state.to_string(),
            missing: names(name, &group.missing),
            moving: group.moving.map(|(from, to)| Move { from: name(from), to: name(to) }),
            commit: group.commit,
            live_jobs: group.live_jobs,
        }
    }
}

fn names(name: NameOf<'_>, nodes: &Nodes) -> Vec<String> {
    nodes.iter().map(|node| name(*node)).collect()
}

/// Formats a group's state with its reasons, such as `degraded, n3 missing, moving from n3 to n5`.
pub fn state(name: NameOf<'_>, group: &Group) -> String {
    let mut parts = Vec::new();
    if group.state != State::Moving {
        parts.push(group.state.to_string());
    }
    if !group.missing.is_empty() {
        parts.push(format!("{} missing", names(name, &group.missing).join(" ")));
    }
    if let Some((from, to)) = group.moving {
        parts.push(format!("moving from {} to {}", name(from), name(to)));
    }
    parts.join(", ")
}

/// Returns the colour for a group's state. A working group gets a warning colour if it cannot afford to lose a vote.
pub fn tone(group: &Group) -> Tone {
    match group.state {
        State::Ok if group.network.has_spare_vote() => Tone::Good,
        State::Moving => Tone::Focus,
        State::Ok | State::Degraded | State::Electing => Tone::Warn,
        State::Stalled | State::NoQuorum | State::Lost => Tone::Bad,
    }
}

pub fn row(name: NameOf<'_>, group: &Group) -> Row {
    let names = |nodes| names(name, nodes).join(" ");
    Row::new(&group.id)
        .toned("group", group.id.to_string(), Tone::Title)
        .toned("state", group.state.to_string(), tone(group))
        .field("leader", group.leader.map(name))
        .field("term", group.term)
        .field("commit", group.commit)
        .field("behind", group.behind)
        .field("jobs", group.live_jobs)
        .field("replicas", names(&group.replicas))
        .toned("missing", names(&group.missing), Tone::Bad)
        .field("moving", group.moving.map(|(from, to)| format!("{} -> {}", name(from), name(to))))
        .argument("group", Some(group.id.0))
}

fn node_row(snapshot: &Snapshot, node: &Node) -> Option<Row> {
    let groups = snapshot.health.groups();
    let id = node.id?;
    let replicas = groups.iter().filter(|group| group.replicas.contains(&id)).count();
    let liveness = match node.status() {
        Some(_) => "up",
        None if snapshot.is_removed(node.id) => "removed",
        None if snapshot.most_applied()?.dead.contains(&id.0) => "dead",
        None => "down",
    };
    let drain = snapshot.draining().contains(&id.0).then_some(if replicas == 0 { ", drained" } else { ", draining" });
    let leaders = groups.iter().filter(|group| group.leader == Some(id)).count();
    let row = Row::new(&id)
        .name("node", &node.name)
        .field("zone", node.status().map(|status| &*status.zone))
        .field("replicas", replicas as u64)
        .field("leaders", leaders as u64);
    Some(row.field("state", format!("{liveness}{}", drain.unwrap_or_default())))
}
