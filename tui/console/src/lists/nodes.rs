//! The nodes as processes on machines. The cluster view has their part in Raft.

use raftdeck_control::cluster::diagnosis::{Finding, Object};
use raftdeck_shared::{describe, wire::MB};

use super::{
    call::Call,
    declaration::{Does, List, on},
    row::{Row, Value},
    source::Known,
};
use crate::{
    style::theme::Tone,
    world::{World, fault, node::Node},
};

pub(crate) const LIST: List = List {
    name: "nodes",
    about: "nodes with their addresses, versions, memory and disks",
    columns: &[
        ("node", 0),
        ("state", 0),
        ("api", 1),
        ("peer", 7),
        ("version", 2),
        ("pid", 6),
        ("up for", 5),
        ("zone", 4),
        ("leads", 4),
        ("memory", 1),
        ("disk", 1),
        ("faults", 1),
        ("problems", 3),
    ],
    known: Some(|Known { world, .. }| {
        let findings = world.problems();
        world.nodes.iter().map(|node| row_with(world, node, &findings)).collect()
    }),
    open: Some(Does::Node),
    actions: &[
        on(
            &["K"],
            "kill",
            "kill the node under the cursor",
            Does::One("kill", |row| Some(Call::new("kill").value(row.given("node")?))),
        ),
        on(
            &["r"],
            "restart",
            "restart the node under the cursor",
            Does::One("restart", |row| Some(Call::new("restart").value(row.given("node")?))),
        ),
        on(&["d"], "drain", "move all replicas off the node, or use it again", Does::One("drain", toggle_drain)),
        on(
            &["x"],
            "cut",
            "cut the marked nodes, or the one under the cursor, from the others",
            Does::Together("cut", cut),
        ),
        on(
            &["T"],
            "transfer",
            "make the node under the cursor the leader",
            Does::One("transfer", |row| Some(Call::new("transfer").value(row.given("node")?))),
        ),
    ],
    ..List::PLAIN
};

pub(crate) fn row(world: &World, node: &Node) -> Row {
    row_with(world, node, &world.problems())
}

fn row_with(world: &World, node: &Node, findings: &[Finding]) -> Row {
    let row = Row::new(&node.name).name("node", &node.name).argument("copy", Some(&node.api));
    let Some(status) = node.live_status() else {
        let state = if world.gone(node) { "gone" } else { "no answer" };
        return row.toned("state", state, Tone::Bad).field("api", &*node.api).field("peer", &*node.peer);
    };
    let is_draining = status.draining.contains(&status.node);
    let (state, tone) = match status.groups.len() {
        _ if is_draining => ("draining", Tone::Warn),
        _ if !status.faults.is_empty() => ("has faults", Tone::Warn),
        0 => (describe::role(status.role()), Tone::Good),
        _ => ("up", Tone::Good),
    };
    let leads = status.groups.iter().filter(|group| group.leader == status.node).count() as u64;
    let group = if status.groups.is_empty() { String::new() } else { format!(" in {}", world.group()) };
    let memory = status.memory.map(|of| format!("{} of {} MB{group}", of.used_bytes.div_ceil(MB), of.limit_bytes / MB));
    let faults = Vec::from_iter(status.faults.iter().map(|of| fault::name(&node.name, of, &|id| world.name(id))));
    let disk = status.disk_space.map(|space| format!("{} MB free", space.free_bytes / MB));
    let own = findings.iter().filter(|finding| finding.object == Object::Node(node.name.clone()));
    let problems = Vec::from_iter(own.map(|finding| format!("{}; {}", finding.detail, finding.kind.remedy())));
    row.toned("state", state, tone)
        .field("api", &*node.api)
        .field("peer", &*node.peer)
        .field("version", &*node.version)
        .field("pid", status.pid)
        .field("up for", Value::Span(status.uptime_ms))
        .field("zone", &*status.zone)
        .field("leads", (!status.groups.is_empty()).then_some(leads))
        .field("memory", memory)
        .field("budget", status.memory.map(|memory| format!("{} MB", memory.budget_bytes / MB)))
        .toned(
            "disk",
            disk,
            if status.disk_space.is_some_and(|space| space.is_low()) { Tone::Bad } else { Tone::Plain },
        )
        .field("running jobs", status.executing)
        .toned("faults", faults.join(", "), Tone::Warn)
        .toned("problems", problems.join("\n"), Tone::Bad)
        .argument("draining", is_draining.then_some(&node.name))
}

fn cut(rows: &[Row]) -> Vec<Call> {
    let side: Vec<&str> = rows.iter().filter_map(|row| row.given("node")).collect();
    vec![Call::new("cut").value(&side.join(","))]
}

fn toggle_drain(row: &Row) -> Option<Call> {
    let call = Call::new("drain").value(row.given("node")?);
    Some(if row.given("draining").is_some() { call.option("--undo") } else { call })
}
