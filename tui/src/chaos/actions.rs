//! Operator actions on a throwaway cluster: replacing disks, and draining, adding and removing nodes.
//!
//! A run consists of rounds of faults. An action begins before the faults of its round and finishes after them, so that
//! the faults hit replica moves and resyncs in progress.
//!
//! Invariant: a disk is only replaced while all groups are fully healthy, so every group keeps a majority of its disks.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use raftdeck_admin::{
    caller::Caller,
    command::Command,
    connect::{
        Target,
        poll::{self, PollResult},
    },
    failure::Failure,
    groups::placing,
    launch::ClusterDirectory,
};
use raftdeck_cluster::{
    health::{groups::State, quorum::Nodes, reports},
    snapshot::Snapshot,
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{GroupStatus, place_request::Change},
};

use super::plan::{Action, Kind};

/// Timeout for a node's status, long enough for an overloaded machine.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) struct Operator {
    /// The cluster, with its current members.
    pub(super) target: Target,
    /// The timeout for each step.
    timeout: Duration,
    initial_members: Vec<NodeId>,
    /// For each group except group 1, the nodes that held its replicas at the start.
    initial_replicas: Vec<Vec<String>>,
    last_node_number: u64,
}

pub(super) struct ChosenAction {
    action: Action,
    nodes: Vec<String>,
}

impl ChosenAction {
    pub(super) fn kind(&self) -> Kind {
        self.action.kind
    }

    pub(super) fn describe(&self) -> String {
        let nodes = self.nodes.join(" ");
        match self.action.kind {
            Kind::NewDisk if self.action.keeps_id => format!("empty the data directory of {nodes}"),
            Kind::NewDisk => format!("replace the disk of {nodes}"),
            Kind::DrainedDisks => format!("drain {nodes}, then replace their disks in turn"),
            kind => format!("{} {nodes}", kind.name()),
        }
    }
}

impl Operator {
    pub(super) fn new(target: &Target, snapshot: &Snapshot, timeout: Duration) -> Operator {
        let initial_members: Vec<NodeId> = snapshot.nodes.iter().filter_map(|row| row.id).collect();
        let names = |nodes: &Nodes| nodes.iter().map(|id| snapshot.name(*id)).collect();
        let initial_replicas = snapshot.health.groups().iter().skip(1).map(|group| names(&group.replicas)).collect();
        let last_node_number = initial_members.iter().map(|id| id.0).max().unwrap_or_default();
        Operator { target: target.clone(), timeout, initial_members, initial_replicas, last_node_number }
    }

    fn directory(&self) -> Result<&ClusterDirectory, Failure> {
        self.target.local("chaos")
    }

    /// Chooses the nodes for an action. Returns `None` if the action isn't possible at the cluster's current size.
    pub(super) fn choose(&mut self, action: Action) -> Option<ChosenAction> {
        let file = self.target.file.as_ref()?;
        let all: Vec<String> = file.nodes.iter().map(|node| node.name.clone()).collect();
        let has_groups = file.groups.count > 1;
        let voters = if has_groups { file.groups.replicas } else { all.len() };
        // The number of nodes that we can drain while every group still has room for all its replicas.
        let spare = all.len().saturating_sub(voters);
        let any = vec![all[action.choice % all.len()].clone()];
        let nodes = match action.kind {
            Kind::NewDisk if voters >= 3 => any,
            Kind::Drain if spare > 0 => any,
            Kind::DrainedDisks if spare > 0 => {
                let first = self.initial_replicas.get(action.choice % self.initial_replicas.len().max(1))?;
                first.iter().filter(|name| all.contains(name)).take(spare).cloned().collect()
            }
            Kind::Add if all.len() <= self.initial_members.len() => {
                self.last_node_number += 1;
                vec![format!("n{}", self.last_node_number)]
            }
            // Usually remove the node that we added, to keep the initial members intact. Once one of those is gone, a
            // node with a new disk no longer considers itself an initial member.
            Kind::Remove if all.len() > self.initial_members.len() && action.removes_any_node => any,
            Kind::Remove if all.len() > self.initial_members.len() => all.last().into_iter().cloned().collect(),
            _ => Vec::new(),
        };
        (!nodes.is_empty()).then_some(ChosenAction { action, nodes })
    }

    /// Performs the part of an action that comes before the faults.
    pub(super) async fn begin(&mut self, ChosenAction { action, nodes }: &ChosenAction) -> Result<(), Failure> {
        self.wait_until_healthy().await?;
        match action.kind {
            Kind::NewDisk => self.replace_disk(&nodes[0], action.keeps_id),
            Kind::Add => self.run_with_retries(&format!("add {}", nodes[0])).await,
            _ if self.initial_replicas.is_empty() => Ok(()),
            _ => {
                for name in nodes {
                    let id = self.directory()?.node(name)?.id;
                    let target = self.silent_target();
                    retry(self.timeout, async || placing::change(&target, Change::Drain(id.0)).await).await?;
                }
                Ok(())
            }
        }
    }

    /// Performs the rest of an action, and waits until all groups are fully healthy again.
    pub(super) async fn finish(&mut self, ChosenAction { action, nodes }: &ChosenAction) -> Result<(), Failure> {
        if action.kind == Kind::Remove {
            self.remove(&nodes[0]).await?;
        }
        if matches!(action.kind, Kind::Drain | Kind::DrainedDisks) {
            for name in nodes {
                self.run_with_retries(&format!("drain {name} --within 30s")).await?;
            }
            if action.kind == Kind::DrainedDisks {
                for name in nodes {
                    self.wait_until_healthy().await?;
                    self.replace_disk(name, false)?;
                }
            }
            self.wait_until_healthy().await?;
            for name in nodes {
                self.run_with_retries(&format!("drain {name} --undo")).await?;
            }
        }
        self.wait_until_healthy().await
    }

    async fn remove(&mut self, name: &str) -> Result<(), Failure> {
        let node = self.directory()?.node(name)?.clone();
        self.run_with_retries(&format!("remove {name}")).await?;
        let directory = self.directory()?;
        directory.forget(&node);
        // If all initial nodes remain, mark exactly those as initial members in the cluster file again.
        if self.initial_members.iter().all(|id| directory.file.by_id(*id).is_some()) {
            directory.change(|file| {
                file.nodes.iter_mut().for_each(|node| node.joins = !self.initial_members.contains(&node.id));
            })?;
        }
        self.reload()
    }

    /// Kills a node, deletes its data, and restarts it. Its log file is kept as `NAME.log`.
    fn replace_disk(&self, name: &str, keeps_id: bool) -> Result<(), Failure> {
        let directory = self.directory()?;
        let node = directory.node(name)?;
        while directory.process(node).is_some() {
            let _ = directory.kill(name); // Fails if the process is slow to exit.
        }
        fs::rename(directory.log(node), directory.dir.join(format!("{name}.log")))?;
        directory.wipe(node, !keeps_id)?;
        if !keeps_id {
            let _ = fs::remove_file(directory.dir.join(format!("{name}.generation"))); // May not exist yet.
        }
        Ok(directory.start(node, None).map(drop)?)
    }

    /// Retries a command until it succeeds or times out. These commands resume where an earlier attempt stopped.
    async fn run_with_retries(&mut self, line: &str) -> Result<(), Failure> {
        let command = Command::parse(line.split(' '))?;
        let dir = self.directory()?.dir.clone();
        let run = async || {
            let target = Target { caller: Caller::Silent, ..Target::of_directory(&ClusterDirectory::open(&dir)?) };
            command.run(&target).await.map(drop)
        };
        let done = retry(self.timeout, run).await;
        self.reload()?;
        done.map_err(|why| format!("{line}: {}", why.message()).into())
    }

    fn silent_target(&self) -> Target {
        Target { caller: Caller::Silent, ..self.target.clone() }
    }

    /// Reloads the cluster file, if this is a local cluster.
    pub(super) fn reload(&mut self) -> Result<(), Failure> {
        if let Some(directory) = &self.target.directory {
            self.target = Target {
                credentials: self.target.credentials.clone(),
                ..Target::of_directory(&ClusterDirectory::open(&directory.dir)?)
            };
        }
        Ok(())
    }

    pub(super) async fn wait_until_healthy(&self) -> Result<(), Failure> {
        wait_until_healthy(&self.target, self.timeout).await.map(drop)
    }
}

/// Waits until the cluster is fully healthy: all members respond, all groups are ok, and all replicas have caught up.
pub(super) async fn wait_until_healthy(target: &Target, timeout: Duration) -> Result<Snapshot, Failure> {
    let mut commits = BTreeMap::new();
    poll::until(timeout, async || {
        let poll_start = Instant::now();
        let snapshot = fetch_snapshot(target).await;
        let Some(why) = unhealthy_reason(&snapshot, &mut commits) else { return Ok(PollResult::Done(snapshot)) };
        back_off(poll_start).await;
        Ok(PollResult::NotYet(why))
    })
    .await
}

/// Fetches the status of all nodes, with a timeout that allows for an overloaded machine.
pub(super) async fn fetch_snapshot(target: &Target) -> Snapshot {
    target.ask_with_timeout(STATUS_TIMEOUT).await.snapshot()
}

/// Sleeps in proportion to how long the last poll took, so that we poll a slow machine less often.
pub(super) async fn back_off(poll_start: Instant) {
    tokio::time::sleep((2 * poll_start.elapsed()).min(STATUS_TIMEOUT)).await;
}

/// Returns the reason why the cluster is not fully healthy, if any. `commits` remembers each group's commit index when
/// it was first seen healthy; its replicas must catch up to that index.
fn unhealthy_reason(snapshot: &Snapshot, commits: &mut BTreeMap<u64, u64>) -> Option<String> {
    let members: Vec<_> = snapshot.nodes.iter().filter(|row| !snapshot.is_removed(row.id)).collect();
    if let Some(row) = members.iter().find(|row| !row.answers()) {
        return Some(format!("{} does not answer", row.name));
    }
    let mut learners =
        snapshot.newest().and_then(|status| status.membership.as_ref()).into_iter().flat_map(|all| &all.learners);
    if let Some(learner) = learners.find(|learner| learner.promote) {
        return Some(format!("{} has no vote", snapshot.name(NodeId(learner.node))));
    }
    for group in snapshot.health.groups() {
        let id = group.id.0;
        if group.state != State::Ok || !group.network.voters.outgoing.is_empty() {
            return Some(format!(
                "group {id} is not whole: {}",
                raftdeck_admin::groups::list::state(&|id| snapshot.name(id), group)
            ));
        }
        let commit = *commits.entry(id).or_insert(group.commit);
        let statuses = members.iter().filter_map(|row| row.status());
        let mut replicas = statuses.filter(|status| id == 1 || group.uses(NodeId(status.node)));
        let is_behind = |replica: &GroupStatus| replica.commit < commit.max(1);
        if let Some(status) =
            replicas.find(|status| reports::replica(status, group.id).as_deref().is_none_or(is_behind))
        {
            return Some(format!("{} has not caught up with group {id}", snapshot.name(status.id())));
        }
    }
    None
}

/// Retries `work` until it succeeds. Returns the last error on timeout.
pub(super) async fn retry<T>(timeout: Duration, work: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    poll::until(timeout, async || match work().await {
        Ok(done) => Ok(PollResult::Done(done)),
        Err(why) => {
            tokio::time::sleep(RETRY_DELAY).await;
            Ok(PollResult::NotYet(why.message().to_owned()))
        }
    })
    .await
}
