//! The nodes, as processes on machines and in their part in Raft.

use raftdeck_cluster::{
    diagnosis::{Finding, Object},
    faults,
    snapshot::{Node, Snapshot},
};
use raftdeck_shared::{
    describe,
    ids::{GroupId, NodeId},
    wire::MB,
};
use raftdeck_text::tone::Tone;
use serde_json::json;

use crate::list::{
    object::ObjectId,
    row::{Row, Value},
    table::Columns,
};

pub const COLUMNS: Columns = &[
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
];

pub fn to_json(snapshot: &Snapshot, node: &Node) -> serde_json::Value {
    let status = node.status();
    json!({
        "id": node.name, // as it was before there was a `name`
        "name": node.name,
        "api": node.api,
        "peer": node.peer,
        "pid": status.map(|s| s.pid),
        "up": status.is_some(),
        "role": status.map(|s| describe::role(s.role())),
        "term": status.map(|s| s.term),
        "leader": status.filter(|s| s.leader != 0).map(|s| snapshot.name(NodeId(s.leader))),
        "last": status.map(|s| s.last),
        "commit": status.map(|s| s.commit),
        "applied": status.map(|s| s.applied),
        "state_hash": status.map(|s| format!("{:016x}", s.state_hash)),
        "version": status.map(|s| &s.version),
        "clock_ahead_ms": status.map(|s| s.clock_ahead_ms),
        "memory": status.and_then(|s| s.memory).map(|memory| json!({
            "budget_bytes": memory.budget_bytes, "used_bytes": memory.used_bytes, "limit_bytes": memory.limit_bytes,
        })),
        "disk_space": status.and_then(|s| s.disk_space),
        "fsync_p50_ms": status.and_then(|s| Some(ms_of(s.fsync_latency?.p50_us))),
        "fsync_p99_ms": status.and_then(|s| Some(ms_of(s.fsync_latency?.p99_us))),
    })
}

pub fn row(snapshot: &Snapshot, node: &Node, findings: &[Finding]) -> Row {
    let row = Row::new(&node.name)
        .of(node.id.map(ObjectId::Node))
        .name("node", &node.name)
        .argument("copy", Some(&*node.api));
    let Some(status) = node.status() else {
        let state = if snapshot.is_removed(node.id) { "gone" } else { "no answer" };
        return row.toned("state", state, Tone::Bad).field("api", &*node.api).field("peer", node.peer.as_deref());
    };
    let is_draining = status.draining.contains(&status.node);
    let (state, tone) = match status.groups.len() {
        _ if is_draining => ("draining", Tone::Warn),
        _ if !status.faults.is_empty() => ("has faults", Tone::Warn),
        0 => (describe::role(status.role()), Tone::Good),
        _ => ("up", Tone::Good),
    };
    let leads = status.groups.iter().filter(|group| group.leader == status.node).count() as u64;
    let group = if status.groups.is_empty() { String::new() } else { format!(" in {}", GroupId(status.group)) };
    let memory = status.memory.map(|of| format!("{} of {} MB{group}", of.used_bytes.div_ceil(MB), of.limit_bytes / MB));
    let faults = Vec::from_iter(status.faults.iter().map(|of| faults::name(&node.name, of, &|id| snapshot.name(id))));
    let disk = status.disk_space.map(|space| format!("{} MB free", space.free_bytes / MB));
    let own = findings.iter().filter(|finding| finding.object == Object::Node(node.name.clone()));
    let problems = Vec::from_iter(own.map(|finding| format!("{}; {}", finding.detail, finding.remedy())));
    row.toned("state", state, tone)
        .field("api", &*node.api)
        .field("peer", node.peer.as_deref())
        .field("version", &*status.version)
        .field("pid", status.pid)
        .field("up for", Value::Span(status.uptime_ms))
        .field("zone", &*status.zone)
        .field("leads", (!status.groups.is_empty()).then_some(leads))
        .field("memory", memory)
        .toned(
            "disk",
            disk,
            if status.disk_space.is_some_and(|space| space.is_low()) { Tone::Bad } else { Tone::Plain },
        )
        .field("running jobs", status.executing)
        .toned("faults", faults.join(", "), Tone::Warn)
        .toned("problems", problems.join("\n"), Tone::Bad)
        .paused(is_draining)
}

/// Returns its row together with the state of its replica.
pub fn raft_row(snapshot: &Snapshot, node: &Node, is_learner: bool) -> Row {
    let row = row(snapshot, node, &[]);
    let Some(status) = node.status() else { return row.field("role", "down") };
    row.field("role", if is_learner { "learner" } else { describe::role(status.role()) })
        .field("term", status.term)
        .field("leader", (status.leader != 0).then(|| snapshot.name(NodeId(status.leader))))
        .field("last", status.last)
        .field("commit", status.commit)
        .field("applied", status.applied)
        .field("fsync", status.fsync_latency.map(|latency| format!("{}ms", ms_of(latency.p99_us))))
        .field("hash", format!("{:016x}", status.state_hash))
}

/// Milliseconds with one digit behind the point.
pub fn ms_of(us: u64) -> f64 {
    us.div_ceil(100) as f64 / 10.0
}
