//! `status`: the nodes, the leader, the quorum and the queues.

use std::time::{Duration, Instant};

use clap::Args;
use raftdeck_cluster::{
    diagnosis::{Finding, Kind, diagnose, serialize_findings},
    health::groups::State,
    snapshot::{Node, Snapshot},
};
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{ProblemCause, QueueStatus},
};
use raftdeck_text::{count, now_ms};
use serde::Serialize;

use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    connect::{InGroup, Target, time::TIME_STANDS},
    failure::Failure,
    groups,
    list::{Columns, Reader, Row, column, table},
    nodes::{self, list::micros_to_ms},
    out::Out,
    queues::{self, list::Queue},
};

/// The node table. A narrow terminal always keeps the essential columns: node, role and applied index.
const NODES: Columns = &[
    column("node", 0),
    column("api", 6),
    column("peer", 9),
    column("pid", 8),
    column("role", 0),
    column("term", 3),
    column("leader", 5),
    column("last", 2),
    column("commit", 1),
    column("applied", 0),
    column("fsync", 4),
    column("hash", 7),
];

/// Maximum number of queues to show for a cluster with several groups.
const QUEUES_MAX: usize = 200;

/// How long `status` waits for an election or leadership transfer before it reports an outage.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The polling interval while we wait for an election.
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Serialize)]
struct Report {
    nodes: Vec<nodes::list::Listed>,
    leader: Option<String>,
    term: u64,
    quorum: Quorum,
    /// Every group has a leader with a quorum.
    can_commit: bool,
    /// The state of each group that cannot commit.
    #[serde(skip)]
    outages: Vec<State>,
    /// The leader's commit latency, in milliseconds.
    commit_p50_ms: Option<f64>,
    commit_p99_ms: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    groups: Vec<groups::list::Listed>,
    /// A line for each group that is not ok.
    #[serde(skip)]
    group_lines: Vec<String>,
    #[serde(skip)]
    is_time_stopped: bool,
    #[serde(skip)]
    node_rows: Vec<Row>,
    /// A line for each node that is draining or dead.
    #[serde(skip)]
    node_lines: Vec<String>,
    /// The nodes that are in the cluster file but are not members.
    #[serde(skip)]
    removed: Vec<String>,
    #[serde(serialize_with = "serialize_findings")]
    problems: Vec<Finding>,
    faults: usize,
    #[serde(serialize_with = "counts_as_json")]
    queues: Vec<QueueStatus>,
    /// A line for each group whose queues are missing.
    #[serde(skip)]
    missing_queues: Vec<String>,
    /// The number of queues that exist but are not listed in `queues`.
    #[serde(skip)]
    other_queues: u64,
}

#[derive(Debug, Serialize)]
struct Quorum {
    needed: usize,
    /// The number of connected voters: the leader and the voters that it can reach.
    up: usize,
    ok: bool,
    #[serde(skip)]
    voters: usize,
    /// True if the leader reaches all voters, but the others could not carry on without one of them.
    #[serde(skip)]
    has_weak_links: bool,
    /// The voters that are connected, but could not help to commit a submit.
    #[serde(skip)]
    shortfalls: Option<String>,
}

#[derive(Debug, Default, Args)]
pub struct Status {
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Status {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&self.group.select(context.target()?).await?, context.out.columns).await
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Status { group: self.group.default_to(group)? })
    }
}

fn counts_as_json<S: serde::Serializer>(all: &[QueueStatus], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(all.iter().map(queues::list::Counts::of))
}

/// Builds the report from the nodes' statuses. The leader, term and quorum are those of the first group. The caller
/// fills in the problems.
fn report(snapshot: &Snapshot) -> Report {
    let leader = snapshot.leader();
    let health = &snapshot.health;
    let votes = health.first().votes();
    let states = health.groups().iter().map(|group| group.state);
    // With a single group, we report on the cluster and do not mention groups.
    let all = if health.has_several_groups() { health.groups() } else { &[] };
    let not_ok = all.iter().filter(|group| group.state != State::Ok);
    let name = |id: NodeId| snapshot.name(id);
    // We leave a removed node out of the table once it stops answering. This requires a leader, because without one the
    // nodes that answer may not know the latest members.
    let has_left = |node: &&Node| snapshot.is_removed(node.id) && !node.answers() && health.first().leader.is_some();
    let (removed, nodes): (Vec<_>, Vec<_>) = snapshot.nodes.iter().partition(has_left);
    let listed: Vec<_> = nodes.iter().map(|node| nodes::list::Listed::of(snapshot, node)).collect();
    Report {
        can_commit: health.can_commit(),
        outages: states.filter(|state| !state.can_commit()).collect(),
        removed: removed.into_iter().map(|node| node.name.clone()).collect(),
        node_rows: listed.iter().map(nodes::list::Listed::raft_row).collect(),
        missing_queues: Vec::new(),
        node_lines: node_lines(snapshot),
        is_time_stopped: snapshot
            .statuses()
            .any(|status| status.clock.is_some_and(|clock| clock.speed_at(raftdeck_text::now_ms()) == 0)),
        groups: all.iter().map(|group| groups::list::Listed::of(&name, group)).collect(),
        group_lines: not_ok
            .map(|group| format!("\ngroup {}: {}", group.id.0, groups::list::state(&name, group)))
            .collect(),
        nodes: listed,
        leader: health.first().leader.map(name),
        term: health.first().term,
        quorum: Quorum {
            needed: votes.needed(),
            up: votes.have,
            ok: votes.is_majority(),
            voters: health.first().network.seats(votes),
            has_weak_links: votes.have > votes.needed()
                && !health.first().network.has_spare_vote()
                && health.first().network.short_voters().next().is_none(),
            shortfalls: snapshot.shortfalls(health),
        },
        commit_p50_ms: leader.and_then(|status| Some(micros_to_ms(status.commit_latency?.p50_us))),
        commit_p99_ms: leader.and_then(|status| Some(micros_to_ms(status.commit_latency?.p99_us))),
        problems: Vec::new(),
        faults: snapshot.statuses().map(|status| status.faults.len()).sum(),
        queues: snapshot.most_applied().map(|status| status.queues.clone()).unwrap_or_default(),
        other_queues: snapshot.most_applied().map_or(0, |status| status.other_queue_count),
    }
}

fn node_lines(snapshot: &Snapshot) -> Vec<String> {
    let Some(status) = snapshot.most_applied() else { return Vec::new() };
    let draining = status.draining.iter().map(|id| {
        let state = if snapshot.is_drained(Some(NodeId(*id))) { "drained" } else { "draining" };
        format!("\n{} is {state}", snapshot.name(NodeId(*id)))
    });
    let dead = status.dead.iter().map(|id| format!("\n{} is marked as dead", snapshot.name(NodeId(*id))));
    draining.chain(dead).collect()
}

impl Report {
    /// Returns why the cluster, or some of its groups, cannot commit.
    fn outage(&self) -> Option<String> {
        let worst = *self.outages.iter().max()?;
        let what = if worst == State::Electing { "no leader".to_owned() } else { worst.to_string() };
        let groups = count(self.outages.iter().filter(|state| **state == worst).count(), "group");
        Some(if worst == State::Lost {
            format!("all replicas of {groups} are lost: see `raftdeck recover --help`")
        } else if self.groups.is_empty() {
            format!("{what}: nothing can be committed")
        } else {
            format!("{what} in {groups}")
        })
    }

    fn text(&self, columns: Option<usize>) -> String {
        let nodes = table(NODES, columns, &self.node_rows);
        let leader = match &self.leader {
            Some(leader) => format!("leader {leader} in term {}", self.term),
            None => format!("no leader (term {})", self.term),
        };
        let Quorum { needed, up, ok, voters, has_weak_links, ref shortfalls } = self.quorum;
        let quorum = if ok && has_weak_links {
            format!(
                "quorum: only {needed} of {voters} voters are sure to reach each other, so one more failure may stop it"
            )
        } else if ok {
            let but = shortfalls.as_ref().map(|text| format!(", but {text}")).unwrap_or_default();
            format!("quorum: {up} of {voters} voters{but}")
        } else if self.problems.iter().any(|finding| finding.kind == Kind::Cause(ProblemCause::AwaitsFounder)) {
            "NO QUORUM: the first election has not been held".to_owned()
        } else {
            format!("NO QUORUM: {up} of {voters} voters reach each other and store entries, {needed} are needed")
        };
        let mut output = format!("{nodes}\n{leader}; {quorum}");
        if let (Some(p50), Some(p99)) = (self.commit_p50_ms, self.commit_p99_ms) {
            output += &format!("; commit p50 {p50}ms p99 {p99}ms");
        }
        if self.is_time_stopped {
            output += &format!("\n{TIME_STANDS}");
        }
        if !self.groups.is_empty() {
            let all = self.groups.len();
            let ok = all - self.group_lines.len();
            output += &format!("\n{ok} of {all} groups are ok (above: group 1; all: `raftdeck groups`)");
            output += &self.group_lines.concat();
            output += &self.node_lines.concat();
        }
        for name in &self.removed {
            output += &format!("\n{name} is in the cluster file, but is not a member");
        }
        if !self.queues.is_empty() {
            let all = Vec::from_iter(self.queues.iter().map(|queue| Queue::of_status(queue, None, 0)));
            output += &format!("\n{}", queues::list::counts_table(&all, columns));
        }
        output += &self.missing_queues.concat();
        if self.other_queues > 0 {
            output += &format!("\nand {} other queues: see `raftdeck queues`", self.other_queues);
        }
        // Print problems after the queues, so that a long queue list cannot scroll them off the screen.
        for finding in &self.problems {
            output += &format!("\n{}", finding.text(now_ms()));
        }
        if self.faults > 0 {
            output += &format!("\n{} active: see `raftdeck faults`", count(self.faults, "fault"));
        }
        output
    }
}

/// Prints the status of a cluster that has just been started.
pub fn print(snapshot: &Snapshot, out: &Out) -> Result<(), Failure> {
    // Nodes that have just started may still look unreachable, so only report disk and clock problems.
    let mut problems = diagnose(snapshot);
    problems.retain(|finding| matches!(finding.kind, Kind::LowDisk | Kind::ClockSkew));
    let report = Report { problems, ..report(snapshot) };
    out.print(&report, || report.text(out.columns))
}

/// Fetches the status of all nodes, narrowed to one group if the user selected a group.
async fn fetch_snapshot(target: &Target) -> Result<Snapshot, Failure> {
    let snapshot = target.snapshot().await?;
    Ok(if target.group.is_some() { snapshot.of_selected_group() } else { snapshot })
}

async fn run(target: &Target, width: Option<usize>) -> Result<Outcome, Failure> {
    let mut snapshot = fetch_snapshot(target).await?;
    let start = Instant::now();
    // Give an election a moment to finish, so that we don't report a routine leader change as an outage.
    let may_be_electing = |snapshot: &Snapshot| {
        report(snapshot).outages.iter().max() == Some(&State::Electing) || snapshot.unreachable_leader().is_some()
    };
    while may_be_electing(&snapshot) && start.elapsed() < ELECTION_TIMEOUT {
        tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
        snapshot = fetch_snapshot(target).await?;
    }
    let problems = diagnose(&snapshot);
    let mut report = Report { problems, ..report(&snapshot) };
    // A node's status lists the queues of only one group. With several groups, we have to ask each group.
    if !report.groups.is_empty() {
        let all = queues::list::read(&Reader::of(target)?.with_snapshot(snapshot.clone().into()), usize::MAX).await?;
        report.queues = all.found.iter().take(QUEUES_MAX).map(Queue::sum).collect();
        report.other_queues = all.found.len().saturating_sub(QUEUES_MAX) as u64;
        report.missing_queues = all.missing.iter().map(|missing| format!("\nqueues: {missing}")).collect();
    }
    let failed = report.outage().or_else(|| unreachable_leader(&snapshot)).or_else(|| conflicting_replica(&snapshot));
    Ok(Outcome { failed, ..Outcome::new(&report, report.text(width)) })
}

fn unreachable_leader(snapshot: &Snapshot) -> Option<String> {
    let leader = snapshot.unreachable_leader()?;
    Some(format!("{} leads, but does not answer at {}: clients that cannot reach it fail", leader.name, leader.api))
}

/// Describes a replica, in any group, whose data conflicts with the other replicas.
fn conflicting_replica(snapshot: &Snapshot) -> Option<String> {
    if let Some(status) = snapshot.statuses().find(|status| status.second_copy) {
        let name = snapshot.name(status.id());
        return Some(format!(
            "{name} has a second copy of the cluster, and has halted: export its jobs, and give it an empty directory"
        ));
    }
    if let Some(peer) = snapshot.statuses().flat_map(|status| &status.peers).find(|peer| peer.differs_at > 0) {
        let node = snapshot.name(NodeId(peer.node));
        let index = peer.differs_at;
        return Some(format!("{node} has another state than its leader as of entry {index}"));
    }
    // The status fields checked above cover only one group. For the other groups, look at the diagnosis.
    let findings = diagnose(snapshot);
    let mut all = findings.iter().chain(findings.iter().flat_map(|finding| &finding.effects));
    let finding = all.find(|finding| matches!(finding.kind, Kind::SecondCopy | Kind::Diverged))?;
    Some(format!("{}: {}", finding.node, finding.detail))
}

#[cfg(test)]
mod tests;
