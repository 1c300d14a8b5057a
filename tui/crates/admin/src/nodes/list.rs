//! `nodes`: lists the nodes, with their process details and their Raft state.

use clap::Args;
use raftdeck_cluster::{
    diagnosis::{Finding, Object, diagnose},
    faults,
    health::quorum::is_frozen,
    snapshot::{Node, Snapshot},
};
use raftdeck_shared::{
    describe,
    ids::{GroupId, NodeId},
    plain::plain,
    wire::{DiskSpace, MB, Memory, shortfall::Reason},
};
use raftdeck_text::tone::Tone;
use serde::Serialize;

use crate::{
    command::{ANYBODY, Roles},
    failure::Failure,
    list::{Columns, ObjectId, Partial, Reader, Resource, Row, Value, column},
};

#[derive(Debug, Args)]
pub struct Nodes {}

#[derive(Debug, Serialize)]
pub struct Report {
    nodes: Vec<Listed>,
    #[serde(skip)]
    snapshot: Snapshot,
}

impl Resource for Nodes {
    const ROLES: Roles = ANYBODY;
    const COLUMNS: Columns = &[
        column("node", 0),
        column("state", 0),
        column("safe to stop", 1),
        column("api", 1),
        column("peer", 7),
        column("version", 2),
        column("certificate", 2),
        column("restart", 1),
        column("pid", 6),
        column("up for", 5),
        column("zone", 4),
        column("leads", 4),
        column("memory", 1),
        column("disk", 1),
        column("faults", 1),
        column("problems", 3),
    ];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let snapshot = reader.target.snapshot().await?;
        let nodes = snapshot.nodes.iter().map(|node| Listed::of(&snapshot, node)).collect();
        Ok(Partial::complete(Report { nodes, snapshot }))
    }

    fn rows(Report { snapshot, .. }: &Report) -> Vec<Row> {
        let findings = diagnose(snapshot);
        snapshot.nodes.iter().map(|node| row(snapshot, node, &findings)).collect()
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Listed {
    /// Same as `name`. Kept for early releases, which had no `name` field.
    id: String,
    name: String,
    api: String,
    peer: Option<String>,
    pid: Option<u32>,
    up: bool,
    #[serde(skip)]
    shown_role: &'static str,
    role: Option<&'static str>,
    standing: Option<&'static str>,
    /// Whether submits would still succeed without this node.
    safe_to_stop: bool,
    term: Option<u64>,
    leader: Option<String>,
    last: Option<u64>,
    commit: Option<u64>,
    applied: Option<u64>,
    state_hash: Option<String>,
    version: Option<String>,
    certificate_expires_ms: Option<u64>,
    needs_restart: Option<Vec<String>>,
    clock_ahead_ms: Option<i64>,
    memory: Option<Memory>,
    disk_space: Option<DiskSpace>,
    fsync_p50_ms: Option<f64>,
    fsync_p99_ms: Option<f64>,
}

impl Listed {
    pub(crate) fn of(snapshot: &Snapshot, node: &Node) -> Listed {
        let status = node.status();
        let group = snapshot.selected_group();
        Listed {
            id: node.name.clone(),
            name: node.name.clone(),
            api: node.api.clone(),
            peer: node.peer.clone(),
            pid: status.map(|s| s.pid),
            up: status.is_some(),
            shown_role: status.map_or("down", |s| group.role_of(s)),
            role: status.map(|s| describe::role(s.role())),
            standing: status.and_then(|s| group.standings.get(&s.id()).copied()).map(describe::standing),
            safe_to_stop: node.id.is_some_and(|id| snapshot.health.is_safe_to_stop(id)),
            term: status.map(|s| s.term),
            leader: status.filter(|s| s.leader != 0).map(|s| snapshot.name(NodeId(s.leader))),
            last: status.map(|s| s.last),
            commit: status.map(|s| s.commit),
            applied: status.map(|s| s.applied),
            state_hash: status.map(|s| format!("{:016x}", s.state_hash)),
            version: status.map(|s| s.version.clone()),
            certificate_expires_ms: status.map(|s| s.certificate_expires_ms).filter(|ms| *ms > 0),
            needs_restart: status.map(|s| s.needs_restart.clone()),
            clock_ahead_ms: status.map(|s| s.clock_ahead_ms),
            memory: status.and_then(|s| s.memory),
            disk_space: status.and_then(|s| s.disk_space),
            fsync_p50_ms: status.and_then(|s| Some(micros_to_ms(s.fsync_latency?.p50_us))),
            fsync_p99_ms: status.and_then(|s| Some(micros_to_ms(s.fsync_latency?.p99_us))),
        }
    }

    /// Returns the node's row in the table of `status`.
    pub(crate) fn raft_row(&self) -> Row {
        Row::default()
            .field("node", &*self.name)
            .field("api", &*self.api)
            .field("peer", self.peer.as_deref())
            .field("pid", self.pid)
            .field("role", self.shown_role)
            .field("term", self.term)
            .field("leader", self.leader.as_deref())
            .field("last", self.last)
            .field("commit", self.commit)
            .field("applied", self.applied)
            .field("fsync", self.fsync_p99_ms.map(|ms| format!("{ms}ms")))
            .field("hash", self.state_hash.as_deref())
    }
}

/// Returns a node's row in the `nodes` list, including the problems in `findings` that concern this node.
pub fn row(snapshot: &Snapshot, node: &Node, findings: &[Finding]) -> Row {
    let row = Row::new(&node.name)
        .with_object(node.id.map(ObjectId::Node))
        .name("node", &node.name)
        .argument("copy", Some(&*node.api));
    let Some(status) = node.status() else {
        let (state, tone) = match node.id {
            id if snapshot.is_removed(id) => ("gone", Tone::Bad),
            id if snapshot.is_drained(id) => ("drained", Tone::Dim),
            _ => ("no answer", Tone::Bad),
        };
        return row.toned("state", state, tone).field("api", &*node.api).field("peer", node.peer.as_deref());
    };
    let is_draining = status.draining.contains(&status.node);
    let groups = snapshot.health.groups().iter().filter(|group| status.groups.is_empty() || group.uses(status.id()));
    let lacking = groups.filter_map(|group| group.lacking_standing(status.id())).max();
    let mut networks = snapshot.health.groups().iter().map(|group| &group.network);
    let is_behind = networks.any(|network| network.short_voters().any(|short| short == (status.id(), Reason::Behind)));
    let (safe, safe_tone) =
        if snapshot.health.is_safe_to_stop(status.id()) { ("yes", Tone::Plain) } else { ("no", Tone::Warn) };
    // `status.groups` is empty in a single-group cluster. Only then does a node have a single Raft role to show.
    let (state, tone) = match lacking {
        _ if is_frozen(status) => ("frozen", Tone::Warn),
        Some(standing) => (describe::standing(standing), Tone::Warn),
        None if is_behind => ("catching up", Tone::Warn),
        None if snapshot.is_drained(node.id) => ("drained", Tone::Dim),
        None if is_draining => ("draining", Tone::Warn),
        None if !status.faults.is_empty() => ("has faults", Tone::Warn),
        None if status.groups.is_empty() => (snapshot.selected_group().role_of(status), Tone::Good),
        None => ("up", Tone::Good),
    };
    let certificate = (status.certificate_expires_ms > 0).then_some(Value::Age(status.certificate_expires_ms));
    let restart = (!status.needs_restart.is_empty()).then_some("needed");
    let leads = status.groups.iter().filter(|group| group.leader == status.node).count() as u64;
    let group = if status.groups.is_empty() { String::new() } else { format!(" in {}", GroupId(status.group)) };
    let memory = status.memory.map(|of| format!("{} of {} MB{group}", of.used_bytes.div_ceil(MB), of.limit_bytes / MB));
    let faults = Vec::from_iter(status.faults.iter().map(|of| faults::name(&node.name, of, &|id| snapshot.name(id))));
    let disk = status.disk_space.map(|space| format!("{} MB free", space.free_bytes / MB));
    let own = findings.iter().filter(|finding| finding.object == Object::Node(node.name.clone()));
    let problems = Vec::from_iter(own.map(|finding| format!("{}; {}", finding.detail, finding.remedy())));
    row.toned("state", state, tone)
        .toned("safe to stop", safe, safe_tone)
        .field("api", &*node.api)
        .field("peer", node.peer.as_deref())
        .field("version", &*status.version)
        .field("certificate", certificate)
        .toned("restart", restart, Tone::Warn)
        .field("restart for", plain(&status.needs_restart.join(", ")))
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

/// Converts microseconds to milliseconds, rounded up to one decimal place.
pub fn micros_to_ms(us: u64) -> f64 {
    us.div_ceil(100) as f64 / 10.0
}
