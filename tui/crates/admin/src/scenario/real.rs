//! Implements a scenario's [`World`] on a real cluster. It blocks while waiting, so it must run on its own thread.
//!
//! Faults are injected for as long as the nodes allow, since the scenario heals them explicitly.

use std::{
    cell::{OnceCell, RefCell},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use raftdeck_cluster::{
    health::groups,
    snapshot::{self, Node, Snapshot, Status},
};
use raftdeck_scenario::{
    group_rows::{GroupRow, GroupRows},
    shell::ShellLine,
    statement::{ClockSetting, Condition, NodeAction, Request, Statement},
    world::{Answer, Nodes, Stop, World},
};
use raftdeck_shared::{
    client::Client,
    faults::TTL_MAX,
    ids::NodeId,
    task,
    wire::{self, LinkFault, fault_spec::Fault},
};
use tokio::{runtime::Handle, task::AbortHandle};

use super::{
    clients::{self, Clients, Sequence},
    host::RealHost,
};
use crate::{
    command::{self, Outcome, verbs::Verbs},
    connect::{CALL_TIMEOUT, Target, one_node, ready, time::Stopwatch},
    faults::{kill, timed::Lifetime},
    launch::{ClusterDirectory, bit_flip::flip_jobs},
};

/// The label on the faults that we inject, which consoles show as their origin.
const LABEL: &str = "scenario";

const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// A node counts as down if it doesn't respond for this long. A node that has exited refuses connections immediately.
const DOWN_AFTER: Duration = Duration::from_secs(5);

/// If a request is neither answered nor logged by then, we assume that it is blocked, for example on a quorum.
const ACCEPT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a command waits for an earlier answer that it depends on, such as its client's session.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a line that refers to `leader` waits for one to be elected.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// A real cluster, as a scenario sees it.
#[derive(Debug)]
pub struct Real {
    pub(super) runtime: Handle,
    target: Target,
    verbs: Verbs,
    /// Whether a shell line has injected a fault. If so, `heal` removes those faults too.
    has_shell_faults: bool,
    /// What the nodes reported before the first fault.
    is_throwaway: OnceCell<bool>,
    pub(super) clients: Clients,
    started: Instant,
    /// Scenario time follows the cluster's clock, which a console may stop.
    stopwatch: RefCell<Stopwatch>,
    /// The fault that applies to all links.
    conditions: LinkFault,
    /// The background load in jobs per second, and the task that submits it.
    load: Option<(u64, AbortHandle)>,
    /// Set when the scenario should stop immediately.
    interrupted: Arc<AtomicBool>,
}

fn unexpected(found: impl Into<String>) -> Stop {
    Stop::Unexpected(found.into())
}

impl Real {
    pub fn new(target: Target, verbs: Verbs, interrupted: Arc<AtomicBool>) -> Real {
        let runtime = Handle::current();
        Real {
            clients: Clients::new(runtime.clone(), target.credentials.clone()),
            stopwatch: RefCell::new(Stopwatch::new(target.clone())),
            runtime,
            target,
            verbs,
            has_shell_faults: false,
            is_throwaway: OnceCell::new(),
            started: Instant::now(),
            conditions: LinkFault::default(),
            load: None,
            interrupted,
        }
    }

    fn elapsed(&self) -> Duration {
        self.runtime.block_on(self.stopwatch.borrow_mut().elapsed())
    }

    /// Sleeps for the given amount of cluster time. Fails if the scenario is interrupted.
    fn sleep(&self, time: Duration) -> Result<(), Stop> {
        let until = self.elapsed() + time;
        loop {
            if self.interrupted.load(Ordering::Relaxed) {
                return Err(unexpected("interrupted"));
            }
            let left = until.saturating_sub(self.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            std::thread::sleep(left.min(POLL_INTERVAL));
        }
    }

    fn snapshot(&self) -> Snapshot {
        self.runtime.block_on(self.target.ask_with_timeout(DOWN_AFTER)).snapshot()
    }

    /// Reopens the cluster directory, since nodes may have joined.
    fn directory(&self, what: &str) -> Result<ClusterDirectory, Stop> {
        let directory = self.target.local(what).map_err(|failure| unexpected(failure.message()))?;
        ClusterDirectory::open(&directory.dir).map_err(Stop::Unexpected)
    }

    /// Returns the directory if these nodes allow faults. We must check, since a node can't refuse damage to its files.
    fn directory_to_damage(&self, what: &str, nodes: &[NodeId]) -> Result<ClusterDirectory, Stop> {
        let directory = self.directory(what)?;
        let snapshot = self.snapshot();
        // A running node reports whether it allows faults. For a node that is down, we go by the rest of the cluster.
        let is_enabled_in_cluster =
            directory.file.enable_faults || snapshot.statuses().any(|status| status.faults_enabled);
        for node in nodes {
            let status = snapshot.statuses().find(|status| status.node == node.0);
            if !status.map_or(is_enabled_in_cluster, |status| status.faults_enabled) {
                return Err(unexpected(format!("{node}: {}", snapshot::FAULTS_OFF)));
            }
        }
        Ok(directory)
    }

    fn row(&self, node: NodeId) -> Result<Node, Stop> {
        let row = self.snapshot().nodes.into_iter().find(|row| row.id == Some(node));
        row.ok_or_else(|| unexpected(format!("there is no {node}")))
    }

    fn api(&self, node: NodeId) -> Result<String, Stop> {
        let known = self.target.members.iter().find(|member| member.id == Some(node.0));
        known.map_or_else(|| Ok(self.row(node)?.api), |member| Ok(member.api.clone()))
    }

    /// Runs an operator command, given as command-line words.
    fn operate(&self, words: &[&str]) -> Result<(), Stop> {
        let mut command = self.verbs.parse(words).map_err(Stop::Unexpected)?;
        let target = self.current_target()?;
        if command.names_leader() {
            let until = self.elapsed() + LEADER_TIMEOUT;
            while self.snapshot().leader().is_none() && self.elapsed() < until {
                self.sleep(POLL_INTERVAL)?;
            }
            let cluster = self.runtime.block_on(target.snapshot());
            let resolved = cluster.and_then(|cluster| command.with_leader(&cluster, None));
            command = resolved.map_err(|failure| unexpected(failure.message()))?;
        }
        let done = self.runtime.block_on(command.run(&target));
        done.and_then(Outcome::complete).map_err(|failure| unexpected(failure.message()))
    }

    /// Runs a shell line and waits for it. A submit to a specific node continues in the background, like `submit n1`.
    fn shell(&mut self, line: &ShellLine) -> Result<(), Stop> {
        if !line.is_submit() {
            self.has_shell_faults |= line.action.is_fault();
            return self.operate(&line.words());
        }
        let node = line.value("--node").map(|name| self.snapshot().node(name).map(|node| Some(node.id?.0))).transpose();
        let node = node.map_err(Stop::Unexpected)?.flatten().map(NodeId);
        let before = node.and_then(|node| self.last_index(node));
        let command = self.verbs.parse(&line.words()).map_err(Stop::Unexpected)?;
        self.clients.submit_command(command, self.current_target()?);
        if let Some(node) = node {
            return self.wait_until_accepted(node, before);
        }
        while !self.clients.is_answered() {
            self.sleep(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Returns the target with the current cluster file, since the scenario may have added or removed nodes.
    fn current_target(&self) -> Result<Target, Stop> {
        match &self.target.directory {
            Some(_) => {
                let caller = self.target.caller.clone();
                let credentials = self.target.credentials.clone();
                Ok(Target { caller, credentials, ..Target::of_directory(&self.directory("scenario")?) })
            }
            None => Ok(self.target.clone()),
        }
    }

    /// Injects faults on several nodes concurrently.
    pub(super) fn inject(&self, faults: Vec<(NodeId, Fault)>) -> Result<(), Stop> {
        let faults = faults.into_iter().map(|(node, fault)| Ok((node, self.api(node)?, fault)));
        let faults = faults.collect::<Result<Vec<_>, Stop>>()?;
        let is_throwaway = *self.is_throwaway.get_or_init(|| self.snapshot().is_throwaway());
        let lifetime = if is_throwaway { Lifetime::UntilHealed } else { Lifetime::For(TTL_MAX) };
        let set = faults.into_iter().map(|(node, api, fault)| async move {
            let set = one_node::inject(&self.target.credentials, &api, fault, lifetime.duration(), LABEL).await;
            set.map(drop).map_err(|status| unexpected(format!("{node}: {}", one_node::describe_status(&status))))
        });
        self.runtime.block_on(join_all(set)).into_iter().collect()
    }

    /// Heals the faults that match `should_heal` on the given nodes, or on all nodes if `nodes` is empty.
    pub(super) fn heal(&self, nodes: &[NodeId], should_heal: impl Fn(&Fault) -> bool) -> Result<(), Stop> {
        self.heal_listed(nodes, |fault| fault.spec.and_then(|spec| spec.fault).as_ref().is_some_and(&should_heal))
    }

    /// Like [`Real::heal`], but `should_heal` sees the whole fault record, including its label.
    fn heal_listed(&self, nodes: &[NodeId], should_heal: impl Fn(&wire::Fault) -> bool) -> Result<(), Stop> {
        let snapshot = self.snapshot();
        let is_named = |row: &&Node| nodes.is_empty() || nodes.iter().any(|node| row.id == Some(*node));
        let heal = snapshot.nodes.iter().filter(is_named).filter_map(|row| {
            let faults = &row.status()?.faults;
            let ids: Vec<u64> = faults.iter().filter(|fault| should_heal(fault)).map(|fault| fault.id).collect();
            (!ids.is_empty()).then(|| one_node::heal(&self.target.credentials, &row.api, ids))
        });
        let healed: Result<Vec<_>, _> = self.runtime.block_on(join_all(heal)).into_iter().collect();
        healed.map(drop).map_err(|status| unexpected(one_node::describe_status(&status)))
    }

    /// Sends a scenario's request to a node in the background.
    fn ask(&mut self, node: NodeId, request: &Request) -> Result<(), Stop> {
        let api = self.api(node)?;
        let operate = |words: &[&str]| command::Command::parse(words.iter().copied()).map_err(Stop::Unexpected);
        match request {
            Request::Submit(count) => {
                (0..*count).for_each(|_| self.clients.submit(&api, String::new(), None));
            }
            Request::Read => self.clients.read(&api),
            Request::Write(value) => self.clients.write(&api, *value),
            Request::Session(name) => self.clients.open_session(&api, name),
            Request::Call(name) => self.when_answered(|clients| clients.call(&api, name, Sequence::Next))?,
            Request::Again(name, seq) => {
                let sequence = seq.map_or(Sequence::RepeatLatest, Sequence::Exactly);
                self.when_answered(|clients| clients.call(&api, name, sequence))?;
            }
            Request::Claim(name, lease_ms) => self.clients.claim(&api, name, *lease_ms),
            Request::Ack(name) => self.when_answered(|clients| clients.ack(&api, name))?,
            Request::Transfer(target) => self.clients.transfer(api, target.0),
            Request::Compact => self.clients.compact(api),
            Request::Add { node: new, learner } => {
                let name = new.to_string();
                let command = if *learner { operate(&["add", &name, "--learner"])? } else { operate(&["add", &name])? };
                self.clients.operate(command, self.current_target()?);
            }
            Request::Remove(old) => {
                let command = operate(&["remove", &self.row(*old)?.name, "--force"])?;
                self.clients.operate(command, self.current_target()?);
            }
            Request::Voters(_) => return Err(unexpected("real nodes are added and removed one at a time")),
        }
        Ok(())
    }

    fn last_index(&mut self, node: NodeId) -> Option<u64> {
        self.nodes().get(&node)?.as_ref().map(|status| status.last)
    }

    /// Waits until a node has answered the latest request, or its log has grown beyond the index `before`. In the
    /// simulator, this happens instantly.
    fn wait_until_accepted(&mut self, node: NodeId, before: Option<u64>) -> Result<(), Stop> {
        let until = self.elapsed() + ACCEPT_TIMEOUT;
        while !self.clients.is_answered() && self.last_index(node) <= before && self.elapsed() < until {
            self.sleep(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Sends a request that depends on an earlier answer, waiting for that answer first.
    fn when_answered(&mut self, mut send: impl FnMut(&mut Clients) -> Result<bool, String>) -> Result<(), Stop> {
        let until = self.elapsed() + ANSWER_TIMEOUT;
        while !send(&mut self.clients).map_err(Stop::Unexpected)? {
            if self.elapsed() >= until {
                return Err(unexpected("the request before it has no answer"));
            }
            self.sleep(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Performs an action, such as a crash or a disk fault, on each of the given nodes.
    pub(super) fn do_to(&mut self, action: NodeAction, nodes: &[NodeId]) -> Result<(), Stop> {
        let all = |fault: Fault| nodes.iter().map(|node| (*node, fault)).collect();
        match action {
            NodeAction::Crash => self.kill(nodes),
            NodeAction::Start => self.start(nodes),
            NodeAction::Wipe | NodeAction::Lose => {
                let directory = self.directory_to_damage("wipe", nodes)?;
                self.kill(nodes)?;
                nodes.iter().try_for_each(|node| {
                    let entry = directory.node(&node.to_string()).map_err(Stop::Unexpected)?;
                    directory.wipe(entry, action == NodeAction::Lose).map_err(Stop::Unexpected)
                })
            }
            NodeAction::Flip => {
                let directory = self.directory_to_damage("flip", nodes)?;
                nodes.iter().try_for_each(|node| {
                    let data = directory.data_directory(directory.node(&node.to_string()).map_err(Stop::Unexpected)?);
                    flip_jobs(&data, usize::MAX).map(drop).map_err(|error| unexpected(format!("{node}: {error}")))
                })
            }
            NodeAction::Timeout => self.inject(all(Fault::ElectionTimeout(wire::ElectionTimeoutFault::default()))),
            NodeAction::Pause => self.inject(all(Fault::Pause(wire::PauseFault {}))),
            NodeAction::Resume => self.heal(nodes, |fault| matches!(fault, Fault::Pause(_))),
            NodeAction::Hold => {
                let write_ms = u32::try_from(TTL_MAX.as_millis()).unwrap_or(u32::MAX);
                self.inject(all(Fault::DiskStall(wire::DiskStallFault { write_ms })))
            }
            NodeAction::Release => self.heal(nodes, |fault| matches!(fault, Fault::DiskStall(_))),
            NodeAction::Fill => self.inject(all(Fault::LowDisk(wire::LowDiskFault {}))),
            NodeAction::Free => self.heal(nodes, |fault| matches!(fault, Fault::LowDisk(_))),
            NodeAction::Fail => self.inject(all(Fault::FailedFsync(wire::FailedFsyncFault {}))),
            NodeAction::Reset | NodeAction::Join | NodeAction::Tear | NodeAction::Corrupt => {
                Err(unexpected("only the simulator can do this"))
            }
        }
    }

    /// Kills nodes concurrently, skipping those that are already down.
    fn kill(&self, nodes: &[NodeId]) -> Result<(), Stop> {
        let snapshot = self.snapshot();
        let is_named = |row: &&Node| nodes.iter().any(|node| row.id == Some(*node)) && row.answers();
        let kills = snapshot.nodes.iter().filter(is_named).map(|row| kill::kill(&self.target, row));
        self.runtime
            .block_on(join_all(kills))
            .into_iter()
            .try_for_each(|killed| killed.map(drop).map_err(Stop::Unexpected))
    }

    fn start(&self, nodes: &[NodeId]) -> Result<(), Stop> {
        let directory = self.directory("start")?;
        let entry = |node: &NodeId| directory.node(&node.to_string()).map_err(Stop::Unexpected);
        let nodes = nodes.iter().map(entry).collect::<Result<Vec<_>, Stop>>()?;
        let down: Vec<_> = nodes.into_iter().filter(|node| directory.process(node).is_none()).collect();
        self.runtime.block_on(ready::start(&directory, &down)).map_err(Stop::Unexpected)
    }

    /// Sets the conditions of all links.
    fn network(&mut self, condition: Condition) -> Result<(), Stop> {
        let ms = |us: u64| u32::try_from(us / 1000).unwrap_or(u32::MAX);
        // Link faults use parts per million, so 1% is 10,000.
        match condition {
            Condition::Loss(percent) => self.conditions.loss_ppm = u32::from(percent) * 10_000,
            Condition::Duplicate(percent) => self.conditions.duplicate_ppm = u32::from(percent) * 10_000,
            Condition::Delay(minimum, maximum) => {
                self.conditions.delay_ms = ms(minimum);
                self.conditions.jitter_ms = ms(maximum - minimum);
            }
            Condition::Replay(_) => return Err(unexpected("only the simulator can do this")),
        }
        if self.conditions == LinkFault::default() {
            return self.heal(&[], |fault| matches!(fault, Fault::Link(_)));
        }
        let up: Vec<NodeId> = self.nodes().into_iter().filter_map(|(id, status)| status.map(|_| id)).collect();
        let links = up.iter().flat_map(|from| up.iter().filter(move |to| *to != from).map(move |to| (*from, *to)));
        self.inject(links.map(|(from, to)| (from, Fault::Link(LinkFault { peer: to.0, ..self.conditions }))).collect())
    }

    fn cut(&self, left: &[NodeId], right: &[NodeId], one_way: bool) -> Result<(), Stop> {
        let snapshot = self.snapshot();
        let names = |side: &[NodeId]| snapshot.names(side, ",");
        let left = names(left);
        let right = names(right);
        let mut words = vec!["cut", &left];
        if !right.is_empty() {
            words.extend(["/", &right]);
        }
        if one_way {
            words.push("--one-way");
        }
        words.extend(["--for", "10m"]);
        self.operate(&words)
    }

    /// Submits `jobs` jobs per second in the background, replacing any earlier load. Zero stops the load.
    pub(super) fn load(&mut self, jobs: u64) -> Result<(), Stop> {
        if let Some((_, load)) = self.load.take() {
            load.abort();
        }
        //  The division fails if `jobs` is zero, which leaves the load stopped.
        let Some(interval) = Duration::from_secs(1).checked_div(u32::try_from(jobs).unwrap_or(u32::MAX)) else {
            return Ok(());
        };
        let stopwatch = Stopwatch::new(self.target.clone());
        let load = self.runtime.spawn(submit_load(Arc::new(self.client()?), stopwatch, interval));
        self.load = Some((jobs, load.abort_handle()));
        Ok(())
    }

    pub(super) fn load_rate(&self) -> u64 {
        self.load.as_ref().map_or(0, |(jobs, _)| *jobs)
    }

    /// Returns a client that follows the leader.
    pub(super) fn client(&self) -> Result<Client, Stop> {
        self.target.client().map_err(|failure| unexpected(failure.message()))
    }
}

async fn submit_load(client: Arc<Client>, mut stopwatch: Stopwatch, interval: Duration) {
    let mut due = Duration::ZERO;
    loop {
        stopwatch.sleep_until(due).await;
        due += interval;
        let job = wire::NewJob { handler: "echo".into(), payload: "load".into(), ..wire::NewJob::default() };
        let client = Arc::clone(&client);
        // Spawn each submit, so that one waiting for a leader doesn't delay the next.
        task::spawn(async move { client.submit(job, CALL_TIMEOUT).await });
    }
}

impl Drop for Real {
    fn drop(&mut self) {
        if let Some((_, load)) = &self.load {
            load.abort();
        }
    }
}

impl World for Real {
    type Host = RealHost;

    fn host(&mut self, node: NodeId) -> Result<RealHost, Stop> {
        let api = self.api(node)?;
        let credentials = &self.target.credentials;
        let connected = credentials.channel(&api).and_then(|channel| Ok((channel, credentials.keys([api])?)));
        let (channel, keys) = connected.map_err(|error| unexpected(error.to_string()))?;
        Ok(RealHost { runtime: self.runtime.clone(), channel, keys: keys.without_waiting(), started: self.started })
    }

    fn act(&mut self, command: &Statement) -> Result<Vec<String>, Stop> {
        self.sleep(Duration::ZERO)?; // Fails if we were interrupted.
        match command {
            Statement::Run(us) => self.sleep(Duration::from_micros(*us))?,
            Statement::Load(jobs) => self.load(*jobs)?,
            Statement::MoveLeader(group, node) => {
                let change = wire::place_request::Change::Leader(wire::LeaderMove { group: group.0, to: node.0 });
                let placed = self.runtime.block_on(self.client()?.place(change, CALL_TIMEOUT));
                placed.map_err(|error| unexpected(error.to_string()))?;
            }
            Statement::Ask(node, request) => {
                let before = self.last_index(*node);
                self.ask(*node, request)?;
                self.wait_until_accepted(*node, before)?;
            }
            Statement::Cut { left, right, one_way, traffic: _ } => self.cut(left, right, *one_way)?,
            Statement::Shell(line) => self.shell(line)?,
            Statement::Heal => {
                self.heal(&[], |fault| matches!(fault, Fault::Cut(_) | Fault::OneWayCut(_)))?;
                if self.has_shell_faults {
                    self.heal_listed(&[], |fault| fault.label != LABEL)?;
                }
            }
            Statement::Network(condition) => self.network(*condition)?,
            Statement::Do(action, nodes) => self.do_to(*action, nodes)?,
            Statement::Clock(node, ClockSetting::Ahead(0)) => {
                self.heal(&[*node], |fault| matches!(fault, Fault::Clock(_)))?;
            }
            Statement::Clock(node, ClockSetting::Ahead(offset_ms)) => {
                self.inject(vec![(*node, Fault::Clock(wire::ClockFault { offset_ms: *offset_ms }))])?;
            }
            Statement::Disk(node, write_us) => {
                let write_ms = u32::try_from(write_us / 1000).unwrap_or(u32::MAX);
                self.inject(vec![(*node, Fault::DiskStall(wire::DiskStallFault { write_ms }))])?;
            }
            // The simulator prints the state here. For a real cluster, use `raftdeck status` or the console.
            Statement::Show(_) => {}
            // The `Player` handles these.
            Statement::Cluster { .. }
            | Statement::Until(..)
            | Statement::Lead(_)
            | Statement::Spawn(_)
            | Statement::End { .. }
            | Statement::Let(..)
            | Statement::Expect(_)
            | Statement::Lesson(_) => {}
            Statement::Clog(..)
            | Statement::Unclog(..)
            | Statement::Forge(..)
            | Statement::Age(..)
            | Statement::Clock(_, ClockSetting::Rate(_)) => return Err(unexpected("only the simulator can do this")),
        }
        Ok(Vec::new())
    }

    fn pass(&mut self, until_us: u64) -> Result<Vec<String>, Stop> {
        let left = Duration::from_micros(until_us.saturating_sub(self.now_us()));
        self.sleep(left.min(POLL_INTERVAL)).map(|()| Vec::new())
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn nodes(&mut self) -> Nodes {
        let rows = self.snapshot().nodes.into_iter();
        rows.filter_map(|row| Some((row.id?, row.status().map(Status::message).cloned()))).collect()
    }

    fn groups(&mut self) -> GroupRows {
        if self.target.file.as_ref().is_some_and(|file| file.groups.count == 1) {
            return GroupRows::new();
        }
        let row = |group: groups::Group| {
            let groups::Group { id, leader, wanted_leader, replicas, state, .. } = group;
            // Report a pending leader change as moving, since a scenario that waits for `ok` expects a stable state.
            let state = if leader == wanted_leader { state } else { state.max(groups::State::Moving) };
            (id, GroupRow { leader, replicas, state: state.to_string() })
        };
        let health = self.snapshot().health;
        if health.has_several_groups() { health.groups().iter().cloned().map(row).collect() } else { GroupRows::new() }
    }

    fn answer(&mut self, client: u64) -> Option<Answer> {
        self.clients.answer(client).map(|(answer, _)| answer)
    }

    fn answered_us(&self, client: u64) -> Option<u64> {
        let (_, at) = self.clients.answer(client)?;
        // We recorded the arrival in real time, which we can only convert if the scenario runs in real time too.
        if !self.stopwatch.borrow().is_real_time() {
            return None;
        }
        u64::try_from(self.elapsed().saturating_sub(at.elapsed()).as_micros()).ok()
    }

    fn lead(&mut self, node: NodeId, leader: Option<NodeId>) -> Result<(), Stop> {
        // If there is a leader, ask it to hand over. Otherwise, make the node start an election.
        let Some(leader) = leader else { return self.do_to(NodeAction::Timeout, &[node]) };
        // Ignore errors, since a failed transfer is retried.
        let _ = self.runtime.block_on(clients::transfer(&self.target.credentials, &self.api(leader)?, node.0));
        Ok(())
    }
}
