//! `restart`: restarts one local node in place, or all nodes one at a time.
//!
//! Invariant: a rolling restart never costs a group of three or more voters its quorum. [`next_restart`] decides the
//! order.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::world::chronicle::changes::RESTART_COMMAND;
use raftdeck_cluster::{
    health::{
        Disruption,
        groups::Group,
        quorum::{Nodes, is_frozen},
        reports,
    },
    snapshot::Snapshot,
};
use raftdeck_placement::{Obstacle, ObstacleKind, Readiness, RestartStep, next_restart};
use raftdeck_shared::{
    cluster::NodeEntry,
    ids::{GroupId, NodeId},
};
use raftdeck_text::{count, duration, format_duration};
use serde::Serialize;

use crate::{
    command::{
        Adjustable, ForRows, SelectedRows,
        change::{Change, Risk, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
        words,
    },
    connect::{
        Target,
        poll::{self, PollResult},
        ready,
    },
    failure::Failure,
    launch::{ClusterDirectory, binary},
};

/// The minimum number of voters at which a group keeps its quorum with one voter down.
const VOTERS_WITH_SPARE: usize = 3;

const WITHIN_DEFAULT: &str = "30s";

const NOT_LOCAL: &str = "this cluster was not started by `up`: restart its nodes on their hosts";

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Restart {
    /// Name of the node
    #[arg(required_unless_present = "rolling")]
    node: Option<String>,
    /// Restart all nodes one at a time, starting with any that are down; keeps the quorum with three or more voters
    #[arg(long, conflicts_with = "node")]
    rolling: bool,
    /// With --rolling, wait at most this long until a node can be stopped safely
    #[arg(long, value_name = "DURATION", default_value = WITHIN_DEFAULT, value_parser = duration, conflicts_with = "node")]
    within: Duration,
}

#[derive(Debug)]
pub enum Plan {
    One(String),
    Rolling {
        /// The groups that have too few voters to stay available during a restart. The preview warns about them.
        losing_quorum: Vec<GroupId>,
    },
}

#[derive(Serialize)]
struct Restarted<'a> {
    node: &'a str,
    pid: u32,
}

impl Restarted<'_> {
    fn line(&self) -> String {
        format!("{} restarted (pid {})", self.node, self.pid)
    }
}

impl Change for Restart {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Start);
    const STATUSES: Statuses = Statuses::Optional;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = ();
    type Plan = Plan;

    fn risk(&self) -> Risk {
        if self.rolling { Risk::Ordinary } else { Risk::Harmless }
    }

    /// The console only restarts a single node if it is down. It asks for no confirmation here, so it must not stop a
    /// running node.
    fn check_in_console(&self, cluster: &Snapshot) -> Result<(), Failure> {
        match &self.node {
            Some(name) if cluster.is_local && is_in_use(cluster, name)? => {
                Err(format!("{name} is already running; `restart --rolling` restarts running nodes").into())
            }
            _ => Ok(()),
        }
    }

    async fn read(&self, context: &Context) -> Result<(), Failure> {
        let target = context.target()?;
        let directory = target.local("restart").map_err(|_| Failure::Usage(NOT_LOCAL.into()))?;
        if let Some(name) = &self.node {
            directory.node(name)?;
        }
        binary::find()?;
        Ok(())
    }

    fn plan(&self, cluster: &Snapshot, (): &()) -> Result<(Self::Plan, Preview), Failure> {
        if !cluster.is_local {
            return Err(NOT_LOCAL.into());
        }
        let Some(name) = &self.node else { return Ok(plan_rolling(cluster, self.within)) };
        let id = cluster.id(name)?;
        let name = cluster.name(id);
        let while_down = cluster.health.after(&[Disruption::Stop(id)]);
        let mut preview =
            Preview::new(format!("Restart {name}?"), cluster.quorum(), format!("{name} runs as a new process"));
        preview.note = format!("Meanwhile: {}.", cluster.describe_quorum(&while_down));
        if cluster.health.needs(id) {
            preview.loses_quorum = true;
            preview.warnings.extend(cluster.quorum_warning(&format!("stopping {name}"), &while_down));
        }
        Ok((Plan::One(name), preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let directory = target.local("restart")?;
        match plan {
            Plan::One(name) => {
                let pid = restart(target, directory, directory.node(&name)?).await?;
                ready::wait_for_links(directory).await;
                let report = Restarted { node: &name, pid };
                Ok(Outcome::new(&report, report.line()))
            }
            Plan::Rolling { losing_quorum } => restart_rolling(target, directory, &losing_quorum, self.within).await,
        }
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { nodes: self.node.iter_mut().collect(), ..Adjustable::default() }
    }
}

impl ForRows for Restart {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Restart { node: Some(selected_rows.node()?), rolling: false, within: duration(WITHIN_DEFAULT)? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(self.node.as_slice(), &[])
    }
}

/// Plans a rolling restart. The order is decided later, because each restart changes which node can safely stop next.
fn plan_rolling(cluster: &Snapshot, timeout: Duration) -> (Plan, Preview) {
    let health = &cluster.health;
    let mut preview =
        Preview::new("Restart all nodes, one after the other?", cluster.quorum(), "all nodes run as new processes");
    preview.note = "Nodes that are down start first. A node stops only while no quorum needs it.".into();

    // A group with only one or two voters loses its quorum, and so pauses, whenever one of them restarts.
    let loses_quorum = |group: &Group| (1..VOTERS_WITH_SPARE).contains(&group.replicas.len());
    if let Some(groups) = cluster.group_names(loses_quorum) {
        let affected = if health.has_several_groups() { &groups } else { "the cluster" };
        preview.note = "Nodes that are down start first.".into();
        preview.loses_quorum = true;
        preview.warnings.push(format!(
            "with fewer than {VOTERS_WITH_SPARE} voters, each restart leaves {affected} without a quorum"
        ));
    }
    // If a node is down, starting it may provide the spare vote. If all nodes run, we can only wait.
    let all_run = health.groups().iter().all(|group| group.network.down().is_empty());
    if all_run && health.after(&[]).groups().iter().any(|group| !loses_quorum(group) && !group.network.has_spare_vote())
    {
        preview.hints.push(format!(
            "a quorum has no vote to spare: the restart fails if that lasts for {}",
            format_duration(timeout)
        ));
    }
    let losing_quorum = health.groups().iter().filter(|group| loses_quorum(group)).map(|group| group.id).collect();
    (Plan::Rolling { losing_quorum }, preview)
}

/// Returns true if the node answers us, or if a quorum depends on it even though only its peers can reach it.
fn is_in_use(cluster: &Snapshot, name: &str) -> Result<bool, String> {
    let node = cluster.node(name)?;
    Ok(node.check_reachable().is_ok() || node.id.is_some_and(|id| cluster.health.needs(id)))
}

/// Restarts a node, waits until it answers, and returns its new pid.
async fn restart(target: &Target, directory: &ClusterDirectory, node: &NodeEntry) -> Result<u32, Failure> {
    ready::adopt(directory, node).await;
    let _notice = directory.notify_if_draining_is_slow(target.caller.clone());
    let started = directory.restart_node(&node.name)?;
    crate::launch::audit::record(directory, node, RESTART_COMMAND, &target.caller);
    ready::wait_for_node(directory, node, &started).await?;
    Ok(started.process.pid)
}

/// Restarts all local nodes, one at a time. If a step fails, the outcome still lists the nodes restarted so far.
async fn restart_rolling(
    target: &Target,
    directory: &ClusterDirectory,
    losing_quorum: &[GroupId],
    timeout: Duration,
) -> Result<Outcome, Failure> {
    join_all(directory.file.nodes.iter().map(|node| ready::adopt(directory, node))).await;
    let mut restarted = Nodes::new();
    let mut nodes = Vec::new();
    let failed = loop {
        let done = match wait_for_next_node(target, directory, &restarted, losing_quorum, timeout).await {
            Ok(Some(node)) => {
                let remaining =
                    directory.file.nodes.iter().filter(|other| other.id != node.id && !restarted.contains(&other.id));
                let remaining = String::from_iter(remaining.map(|other| format!(", then {}", other.name)));
                target.caller.begin_step(format!("restarting {}{remaining}", node.name));
                restart(target, directory, node).await.map(|pid| (node, pid))
            }
            Ok(None) => break None,
            Err(why) => Err(why),
        };
        match done {
            Ok((NodeEntry { id, name, .. }, pid)) => {
                restarted.insert(*id);
                nodes.push(Restarted { node: name, pid });
            }
            Err(why) if restarted.is_empty() => return Err(why),
            Err(why) => break Some(why.message().to_owned()),
        }
    };
    let text = Vec::from_iter(nodes.iter().map(Restarted::line)).join("\n");
    Ok(Outcome { failed, ..Outcome::reported_by_nodes(&nodes, text) })
}

/// Waits until some node can be restarted, and returns it. Returns `None` once all nodes have restarted and caught up.
async fn wait_for_next_node<'a>(
    target: &Target,
    directory: &'a ClusterDirectory,
    restarted: &Nodes,
    losing_quorum: &[GroupId],
    timeout: Duration,
) -> Result<Option<&'a NodeEntry>, Failure> {
    let local_nodes = || directory.file.nodes.iter();
    let remaining: Nodes = local_nodes().map(|node| node.id).filter(|id| !restarted.contains(id)).collect();
    let mut commits = BTreeMap::new();
    poll::until(timeout, async || {
        let down =
            local_nodes().filter(|node| directory.process(node).is_none()).map(|node| node.id).collect::<BTreeSet<_>>();
        let snapshot = target.query_nodes().await.snapshot();
        let health = &snapshot.health;
        let groups: Vec<Readiness> =
            health.groups().iter().map(|group| readiness(&snapshot, group, &mut commits)).collect();
        // If no node answers, the only safe step is to start a node that is already down.
        if snapshot.statuses().next().is_none() && remaining.is_disjoint(&down) {
            return Ok(PollResult::NotYet("no node answers, so it is unknown which one can be stopped safely".into()));
        }
        match next_restart(&remaining, restarted, &down, &groups) {
            // Ready followers have the leader's log, but they may be low on disk space, or may not reach each other.
            RestartStep::Restart(node) if !down.contains(&node) && health.needs(node) => {
                let why = snapshot.shortfalls(health);
                let why = why.as_deref().unwrap_or("a fault or a broken link leaves the others no quorum");
                Ok(PollResult::NotYet(format!("{} cannot be stopped: {why}", snapshot.name(node))))
            }
            RestartStep::Restart(node) => Ok(PollResult::Done(directory.file.by_id(node))),
            RestartStep::Done => Ok(PollResult::Done(None)),
            // `Interrupt` means that the restart costs the group its quorum. Go ahead if the preview warned of that.
            RestartStep::Interrupt(obstacle) if losing_quorum.contains(&obstacle.group) => {
                Ok(PollResult::Done(directory.file.by_id(obstacle.node)))
            }
            // The preview did not mention this outage, so the console's user has not agreed to it.
            RestartStep::Interrupt(obstacle) if !target.caller.is_command_line() => {
                Err(format!("{}; `raftdeck restart --rolling` restarts it anyway", describe(&snapshot, obstacle))
                    .into())
            }
            RestartStep::Interrupt(obstacle) => {
                target.caller.notify(&format!("warning: {}", describe(&snapshot, obstacle)));
                Ok(PollResult::Done(directory.file.by_id(obstacle.node)))
            }
            RestartStep::Wait(obstacle) => Ok(PollResult::NotYet(format!(
                "{}; waited {}",
                describe(&snapshot, obstacle),
                format_duration(timeout)
            ))),
        }
    })
    .await
}

/// Determines which replicas of a group are ready. `commits` records each group's commit index from when we first saw
/// it with a leader. A replica has caught up once it reaches that index.
fn readiness(snapshot: &Snapshot, group: &Group, commits: &mut BTreeMap<GroupId, u64>) -> Readiness {
    let commit = group.leader.map(|_| *commits.entry(group.id).or_insert(group.commit));
    // A replica is ready if it is in touch with the leader of the current term, has caught up, and is not frozen,
    // missing or resyncing.
    let ready = snapshot.statuses().filter(|status| {
        let node = NodeId(status.node);
        let follows = reports::replica(status, group.id).is_some_and(|own| {
            own.in_touch && own.term == group.term && commit.is_some_and(|commit| own.commit >= commit)
        });
        follows && !is_frozen(status) && !group.missing.contains(&node) && !group.network.resyncing.contains(&node)
    });
    // `wanted` is the set of replicas that the group should have once any move has finished.
    let mut wanted = group.replicas.clone();
    if let Some((from, to)) = group.moving {
        wanted.remove(&from);
        wanted.insert(to);
    }
    Readiness {
        group: group.id,
        has_leader: group.leader.is_some(),
        voters: group.network.voters.current.clone(),
        outgoing: group.network.voters.outgoing.clone(),
        wanted,
        moving_to: group.moving.map(|(_, to)| to),
        ready: ready.map(|status| NodeId(status.node)).collect(),
    }
}

/// Describes what stands in the way of a restart.
fn describe(snapshot: &Snapshot, Obstacle { group, node, kind }: Obstacle) -> String {
    let name = snapshot.name(node);
    let group =
        if snapshot.health.has_several_groups() { format!("group {}", group.0) } else { "the cluster".to_owned() };
    match kind {
        ObstacleKind::NoLeader => format!("{group} has no leader"),
        ObstacleKind::Behind => format!("{name} has not caught up with {group}"),
        ObstacleKind::Moving => format!("{name} cannot be stopped: a replica of {group} is moving to it"),
        ObstacleKind::Needed { ready, voters } => format!(
            "{name} cannot be stopped: without it, {ready} of {voters} voters of {group} are ready, {} are needed",
            voters / 2 + 1
        ),
        ObstacleKind::TooFew { voters } => {
            format!("{group} has {}, so it has no quorum while {name} restarts", count(voters, "voter"))
        }
    }
}
