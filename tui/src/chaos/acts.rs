//! Operator actions ("acts") on a throwaway cluster: replacing disks, and draining, adding and removing nodes.
//!
//! An act begins before the faults of its round and finishes after them, so that the faults hit replica moves and
//! resyncs in progress.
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
        poll::{self, Seen},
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

use super::plan::{Act, Kind};

/// Timeout for a node's status, long enough for an overloaded machine.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait before retrying a failed command.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Operator {
    /// The cluster, with its current members.
    pub(super) target: Target,
    /// The timeout for each step.
    timeout: Duration,
    /// The cluster's initial nodes.
    founders: Vec<NodeId>,
    /// For each group except group 1, the nodes that held its replicas at the start.
    first_nodes: Vec<Vec<String>>,
    /// The highest node number used so far.
    newest: u64,
}

/// An act, and the nodes chosen for it.
pub(super) struct Begun {
    act: Act,
    nodes: Vec<String>,
}

impl Begun {
    pub(super) fn kind(&self) -> Kind {
        self.act.kind
    }

    pub(super) fn describe(&self) -> String {
        let nodes = self.nodes.join(" ");
        match self.act.kind {
            Kind::NewDisk if self.act.keeps_id => format!("empty the data directory of {nodes}"),
            Kind::NewDisk => format!("replace the disk of {nodes}"),
            Kind::DrainedDisks => format!("drain {nodes}, then replace their disks in turn"),
            kind => format!("{} {nodes}", kind.name()),
        }
    }
}

impl Operator {
    pub(super) fn new(target: &Target, snapshot: &Snapshot, timeout: Duration) -> Operator {
        let founders: Vec<NodeId> = snapshot.nodes.iter().filter_map(|row| row.id).collect();
        let names = |nodes: &Nodes| nodes.iter().map(|id| snapshot.name(*id)).collect();
        let first_nodes = snapshot.health.groups().iter().skip(1).map(|group| names(&group.replicas)).collect();
        let newest = founders.iter().map(|id| id.0).max().unwrap_or_default();
        Operator { target: target.clone(), timeout, founders, first_nodes, newest }
    }

    fn directory(&self) -> Result<&ClusterDirectory, Failure> {
        self.target.local("chaos")
    }

    /// Chooses the nodes for an act. Returns `None` if the act isn't possible at the cluster's current size.
    pub(super) fn choose(&mut self, act: Act) -> Option<Begun> {
        let file = self.target.file.as_ref()?;
        let all: Vec<String> = file.nodes.iter().map(|node| node.name.clone()).collect();
        let has_groups = file.groups.count > 1;
        let voters = if has_groups { file.groups.replicas } else { all.len() };
        // The number of nodes that we can drain while every group still has room for all its replicas.
        let spare = all.len().saturating_sub(voters);
        let any = vec![all[act.choice % all.len()].clone()];
        let nodes = match act.kind {
            Kind::NewDisk if voters >= 3 => any,
            Kind::Drain if spare > 0 => any,
            Kind::DrainedDisks if spare > 0 => {
                let first = self.first_nodes.get(act.choice % self.first_nodes.len().max(1))?;
                first.iter().filter(|name| all.contains(name)).take(spare).cloned().collect()
            }
            Kind::Add if all.len() <= self.founders.len() => {
                self.newest += 1;
                vec![format!("n{}", self.newest)]
            }
            // Usually remove the node that we added, to keep the initial members intact. Once one of those is gone, a
            // node with a new disk no longer considers itself an initial member.
            Kind::Remove if all.len() > self.founders.len() && act.hits_any => any,
            Kind::Remove if all.len() > self.founders.len() => all.last().into_iter().cloned().collect(),
            _ => Vec::new(),
        };
        (!nodes.is_empty()).then_some(Begun { act, nodes })
    }

    /// Performs the part of an act that comes before the faults.
    pub(super) async fn begin(&mut self, Begun { act, nodes }: &Begun) -> Result<(), Failure> {
        self.await_whole().await?;
        match act.kind {
            Kind::NewDisk => self.replace_disk(&nodes[0], act.keeps_id),
            Kind::Add => self.insist(&format!("add {}", nodes[0])).await,
            _ if self.first_nodes.is_empty() => Ok(()),
            _ => {
                for name in nodes {
                    let (id, target) = (self.directory()?.node(name)?.id, self.quiet());
                    retry(self.timeout, async || placing::change(&target, Change::Drain(id.0)).await).await?;
                }
                Ok(())
            }
        }
    }

    /// Performs the rest of an act, and waits until all groups are fully healthy again.
    pub(super) async fn finish(&mut self, Begun { act, nodes }: &Begun) -> Result<(), Failure> {
        if act.kind == Kind::Remove {
            self.remove(&nodes[0]).await?;
        }
        if matches!(act.kind, Kind::Drain | Kind::DrainedDisks) {
            for name in nodes {
                self.insist(&format!("drain {name} --within 30s")).await?;
            }
            for name in nodes.iter().filter(|_| act.kind == Kind::DrainedDisks) {
                self.await_whole().await?;
                self.replace_disk(name, false)?;
            }
            self.await_whole().await?;
            for name in nodes {
                self.insist(&format!("drain {name} --undo")).await?;
            }
        }
        self.await_whole().await
    }

    async fn remove(&mut self, name: &str) -> Result<(), Failure> {
        let node = self.directory()?.node(name)?.clone();
        self.insist(&format!("remove {name}")).await?;
        let directory = self.directory()?;
        directory.forget(&node);
        // If all initial nodes remain, mark exactly those as initial members in the cluster file again.
        if self.founders.iter().all(|id| directory.file.by_id(*id).is_some()) {
            directory
                .change(|file| file.nodes.iter_mut().for_each(|node| node.joins = !self.founders.contains(&node.id)))?;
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
    async fn insist(&mut self, line: &str) -> Result<(), Failure> {
        let (command, dir) = (Command::parse(line.split(' '))?, self.directory()?.dir.clone());
        let run = async || {
            let target = Target { caller: Caller::Silent, ..Target::of_directory(&ClusterDirectory::open(&dir)?) };
            command.run(&target).await.map(drop)
        };
        let done = retry(self.timeout, run).await;
        self.reload()?;
        done.map_err(|why| format!("{line}: {}", why.message()).into())
    }

    fn quiet(&self) -> Target {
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

    pub(super) async fn await_whole(&self) -> Result<(), Failure> {
        whole(&self.target, self.timeout).await.map(drop)
    }
}

/// Waits until the cluster is fully healthy: all members respond, all groups are ok, and all replicas have caught up.
pub(super) async fn whole(target: &Target, timeout: Duration) -> Result<Snapshot, Failure> {
    let mut commits = BTreeMap::new();
    poll::until(timeout, async || {
        let asked = Instant::now();
        let snapshot = look(target).await;
        let Some(why) = gap(&snapshot, &mut commits) else { return Ok(Seen::Done(snapshot)) };
        rest(asked).await;
        Ok(Seen::NotYet(why))
    })
    .await
}

/// Fetches the status of all nodes, with a timeout that allows for an overloaded machine.
pub(super) async fn look(target: &Target) -> Snapshot {
    target.ask_with_timeout(STATUS_TIMEOUT).await.snapshot()
}

/// Sleeps in proportion to how long the poll that began at `asked` took, so that we poll a slow machine less often.
pub(super) async fn rest(asked: Instant) {
    tokio::time::sleep((2 * asked.elapsed()).min(STATUS_TIMEOUT)).await;
}

/// Returns the reason why the cluster is not fully healthy, if any. `commits` remembers each group's commit index when
/// it was first seen healthy; its replicas must catch up to that index.
fn gap(snapshot: &Snapshot, commits: &mut BTreeMap<u64, u64>) -> Option<String> {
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
        let is_behind = |own: &GroupStatus| own.commit < commit.max(1);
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
        Ok(done) => Ok(Seen::Done(done)),
        Err(why) => {
            tokio::time::sleep(PAUSE).await;
            Ok(Seen::NotYet(why.message().to_owned()))
        }
    })
    .await
}
