//! A test cluster of real node processes in a temporary directory.
//!
//! The nodes are started either by the `raftdeck` command ([`Cluster::start`], [`Cluster::up`]) or directly as children
//! of the test ([`Cluster::spawn`]), which only needs the node binary. A node's *place* is its index in the cluster
//! file.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use raftdeck_shared::{
    certificate::Files,
    client::{self, Channel, Client, Credentials, channel},
    cluster::{ClusterFile, Timing},
    system,
    wire::{self, NodeStatus, admin_client::AdminClient, jobs_client::JobsClient},
};
use serde_json::Value;

use crate::{
    admission,
    directory::TestDirectory,
    ports::Ports,
    process,
    wait::{Seen, TIMEOUT, block_for, wait_for, wanted},
};

/// A node that does not answer in this time counts as down.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the timing for all tests that are not about timing. It is slower than the default: unoptimised nodes on a
/// busy machine would miss the default timeouts, and at the default tick an idle node uses almost a tenth of a core.
/// Failover tests stay fast, because followers notice a killed leader without waiting for a timeout.
pub fn timing() -> Timing {
    Timing { tick_ms: 50, heartbeat_ms: 200, election_min_ms: 1000, election_max_ms: 1800, ..Timing::default() }
}

fn timing_settings(timing: Timing) -> [(&'static str, u64); 4] {
    [
        ("tick_ms", timing.tick_ms),
        ("heartbeat_ms", timing.heartbeat_ms),
        ("election_min_ms", timing.election_min_ms),
        ("election_max_ms", timing.election_max_ms),
    ]
}

fn timing_table(timing: Timing) -> String {
    format!("[timing]\n{}", timing_settings(timing).map(|(name, ms)| format!("{name} = {ms}\n")).concat())
}

/// A cluster whose nodes are stopped when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    pub file: ClusterFile,
    pub ports: Ports,
    dir: TestDirectory,
    /// The nodes that the test has spawned directly, each with its place.
    children: Vec<(usize, Child)>,
    /// Whether the test has run any `raftdeck` command, which may have started nodes.
    has_had_commands: AtomicBool,
}

/// The exit code and output of a command.
#[derive(Debug)]
pub struct CallOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl CallOutput {
    pub fn of(output: &Output) -> CallOutput {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        CallOutput { code: output.status.code().unwrap_or(-1), out: text(&output.stdout), err: text(&output.stderr) }
    }

    /// Asserts that the command succeeded, and parses its output as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.code, 0, "{self:?}");
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

/// The directory and its cluster file.
impl Cluster {
    /// Creates a directory without a cluster file or nodes.
    pub fn empty() -> Cluster {
        admission::beside_others();
        Cluster {
            file: ClusterFile::default(),
            ports: Ports::reserve(),
            dir: TestDirectory::in_memory(),
            children: Vec::new(),
            has_had_commands: AtomicBool::new(false),
        }
    }

    /// Writes a cluster file, without starting any nodes. Adds [`timing`] unless the file has a `[timing]` table.
    pub fn of_file(text: impl FnOnce(&Ports) -> String) -> Cluster {
        let mut cluster = Cluster::empty();
        let mut text = text(&cluster.ports);
        if !text.contains("[timing]") {
            text = text.replacen("[[nodes]]", &format!("{}[[nodes]]", timing_table(timing())), 1);
        }
        fs::write(cluster.path("cluster.toml"), text).unwrap();
        cluster.reload();
        cluster
    }

    /// Reads the cluster file again after nodes were added or removed.
    pub fn reload(&mut self) {
        self.file = ClusterFile::load(&self.path("cluster.toml")).unwrap();
    }

    /// Loads a cluster file written by `raftdeck`, replacing its default timing with [`timing`].
    pub fn adopt_file(&mut self) {
        let path = self.path("cluster.toml");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, text.replace(&timing_table(Timing::default()), &timing_table(timing()))).unwrap();
        self.reload();
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the data directory of a node.
    pub fn data(&self, place: usize) -> PathBuf {
        self.path(&self.file.nodes[place].name)
    }
}

/// Control through the `raftdeck` command.
impl Cluster {
    /// Starts nodes with additional TOML settings, and waits for a leader. Leases last 30 seconds, unless the settings
    /// have an `[executor]` table.
    pub fn start(nodes: u16, settings: &str) -> Cluster {
        let cluster = Cluster::of_file(|ports| {
            let mut text = String::from("cluster_id = \"test\"\nenable_faults = true\n");
            if !settings.contains("[executor]") {
                text += "[executor]\nlease_ms = 30000\n";
            }
            for id in 1..=nodes {
                let (api, peer, metrics) = (ports.api(id), ports.peer(id), ports.metrics(id));
                text += &format!("[[nodes]]\nid = {id}\napi = \"{api}\"\npeer = \"{peer}\"\nmetrics = \"{metrics}\"\n");
            }
            text + settings
        });
        cluster.up();
        cluster
    }

    /// Starts nodes by running `raftdeck up` with these options.
    pub fn with_options(options: &str) -> Cluster {
        Cluster::empty().created_with(options)
    }

    /// Starts nodes with TLS, and waits for a leader.
    pub fn with_tls(nodes: u16) -> Cluster {
        Cluster::with_options(&format!("--tls --enable-faults --nodes {nodes}"))
    }

    /// Starts nodes that serve the etcd API, and waits for a leader.
    pub fn with_etcd(nodes: u16) -> Cluster {
        let cluster = Cluster::empty();
        let options = format!("--nodes {nodes} --etcd-port {}", cluster.ports.etcd());
        cluster.created_with(&options)
    }

    /// Starts nodes that serve jobs over HTTP, passing these additional options to `raftdeck up`.
    pub fn with_http(options: &str) -> Cluster {
        let cluster = Cluster::empty();
        let options = format!("{options} --http-port {}", cluster.ports.http());
        cluster.created_with(&options)
    }

    /// Starts nodes in slow motion, with faults enabled and these variables in their environment.
    pub fn slow_motion(nodes: usize, variables: &[(&str, &str)]) -> Cluster {
        let options = format!("--slow --enable-faults --nodes {nodes}");
        Cluster::empty().created_with_timing(&options, Timing::slow_motion(), variables)
    }

    fn created_with(self, options: &str) -> Cluster {
        self.created_with_timing(options, timing(), &[])
    }

    /// Creates and starts a cluster with `raftdeck up`, and loads the cluster file that it writes.
    fn created_with_timing(mut self, options: &str, timing: Timing, variables: &[(&str, &str)]) -> Cluster {
        let line = format!("up --bg --base-port {} {options}", self.ports.base());
        let words = Vec::from_iter(line.split(' '));
        // `up` creates the cluster file and starts the nodes in one go, so pass the timing through the environment.
        let mut up = self.command(&words);
        for (name, ms) in timing_settings(timing) {
            up.env(format!("RAFTDECK_TIMING_{}", name.to_uppercase()), ms.to_string());
        }
        up.envs(variables.iter().copied());
        let output = CallOutput::of(&up.output().unwrap());
        assert_eq!(output.code, 0, "{line}: {output:?}");
        self.adopt_file();
        assert_eq!(self.file.timing, timing);
        self
    }

    /// Restores a backup into a new directory, and starts the cluster. Also returns the output of `restore`.
    pub fn restored(backup: &Path, handlers: &Path) -> (Cluster, Value) {
        let mut cluster = Cluster::empty();
        let (backup, handlers) = (backup.to_str().unwrap(), handlers.to_str().unwrap());
        let output = cluster.call(&["restore", backup, "--handlers", handlers, "--json"]).json();
        cluster.adopt_file();
        cluster.up();
        (cluster, output)
    }

    /// Starts all nodes that are not running, and waits for a leader.
    pub fn up(&self) {
        self.run("up --bg");
    }

    /// Runs a command line that must succeed, and returns its output.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let output = self.call(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.out
    }

    /// Repeats a command line until its output contains `text`, and returns that output.
    pub async fn until(&self, line: &str, text: &str) -> String {
        let what = format!("{text:?} from `{line}`");
        wait_for(&what, TIMEOUT, async || wanted(self.run(line), |out| out.contains(text))).await
    }

    /// Runs a `raftdeck` command on this cluster.
    pub fn call(&self, arguments: &[&str]) -> CallOutput {
        CallOutput::of(&self.command(arguments).output().unwrap())
    }

    /// Runs a `raftdeck` command without `--dir`, for tests that name the cluster some other way.
    pub fn call_elsewhere(arguments: &[&str]) -> CallOutput {
        CallOutput::of(&raftdeck(arguments).output().unwrap())
    }

    /// Builds a `raftdeck` command for this cluster, without running it.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.has_had_commands.store(true, Ordering::Relaxed);
        let mut command = raftdeck(arguments);
        command.arg("--dir").arg(self.dir.path());
        command
    }
}

/// Nodes that the test spawns directly.
impl Cluster {
    /// Builds the command that starts a node.
    pub fn node_command(&self, place: usize) -> Command {
        let mut command = process::command(node_binary());
        command.args(["--node", &self.file.nodes[place].name, "--cluster"]).arg(self.path("cluster.toml"));
        command.arg("--data").arg(self.data(place)).arg("--log-file").arg(self.log_file(place));
        command
    }

    /// Starts a node, without waiting for it to be ready.
    pub fn spawn(&mut self, place: usize) {
        self.spawn_as(place, &mut self.node_command(place));
    }

    /// Starts a node with a custom command.
    pub fn spawn_as(&mut self, place: usize, command: &mut Command) {
        self.children.push((place, command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()));
    }

    /// Hands a node's process over to the test, which is then responsible for ending it.
    pub fn take_child(&mut self, place: usize) -> Child {
        let at = self.children.iter().position(|(of, _)| *of == place).expect("the test has started the node");
        self.children.remove(at).1
    }

    /// Kills a node, as in a crash.
    pub fn kill(&mut self, place: usize) {
        let mut child = self.take_child(place);
        let _ = child.kill(); // It may have exited already.
        let _ = child.wait();
    }

    pub fn log_file(&self, place: usize) -> PathBuf {
        self.path(&format!("{}.log", self.file.nodes[place].name))
    }

    /// Returns what a node has logged so far.
    pub fn log_of(&self, place: usize) -> String {
        fs::read_to_string(self.log_file(place)).unwrap_or_default()
    }
}

/// Access to the nodes' API.
impl Cluster {
    /// Returns the credentials that `raftdeck` commands use for this cluster.
    pub fn credentials(&self) -> Credentials {
        let directory = self.file.tls.as_ref().map(|tls| tls.folder(&self.path("cluster.toml")));
        directory.map_or(Credentials::None, |directory| Credentials::load(&Files::of_client(&directory, "admin")))
    }

    /// Returns a client for all nodes, or only for the named one.
    pub fn client(&self, only: Option<&str>) -> Client {
        let nodes = self.file.nodes.iter().filter(|n| only.is_none_or(|name| n.name == name));
        Client::with_credentials(self.credentials(), nodes.map(|n| n.api.to_string())).unwrap()
    }

    /// Connects to one node's job service. Unlike a [`Client`], this does not follow redirects to the leader.
    pub fn jobs(&self, name: &str) -> JobsClient<Channel> {
        JobsClient::new(channel(&self.file.node(name).unwrap().api.to_string()).unwrap())
    }

    /// Opens a new connection to a node's admin service.
    pub fn admin(&self, place: usize) -> AdminClient<Channel> {
        client::admin(self.credentials().channel(&self.file.nodes[place].api.to_string()).unwrap())
    }

    /// Fetches a node's status. There is no timeout, so this blocks if the node hangs.
    pub async fn status(&self, place: usize) -> Result<NodeStatus, tonic::Status> {
        self.admin(place).status(wire::StatusRequest::default()).await.map(tonic::Response::into_inner)
    }

    /// Fetches the status of every node that answers in time. A busy node may be missing, so only use this when
    /// polling.
    async fn statuses(&self) -> Vec<NodeStatus> {
        let mut statuses = Vec::new();
        for place in 0..self.file.nodes.len() {
            if let Ok(Ok(status)) = tokio::time::timeout(STATUS_TIMEOUT, self.status(place)).await {
                statuses.push(status);
            }
        }
        statuses
    }

    /// Waits for a leader.
    pub async fn wait_for_leader(&self) -> NodeStatus {
        self.leader_until("a leader", |_| true).await
    }

    /// Waits for a leader that meets a condition.
    pub async fn leader_until(&self, what: &str, condition: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
        let statuses = self.statuses_until(what, |statuses| leader_in(statuses).is_some_and(&condition)).await;
        leader_in(&statuses).unwrap().clone()
    }

    /// Waits until the node with this id answers and meets a condition.
    pub async fn node_until(&self, id: u64, what: &str, condition: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
        let place = self.file.nodes.iter().position(|node| node.id.0 == id).expect("a node of the cluster file");
        let status = async || wanted(self.status(place).await?, &condition);
        wait_for(&format!("n{id}: {what}"), TIMEOUT, status).await
    }

    /// Waits until every node answers and meets a condition.
    pub async fn all_until(&self, what: &str, condition: impl Fn(&NodeStatus) -> bool) -> Vec<NodeStatus> {
        self.statuses_until(what, |all| all.len() == self.file.nodes.len() && all.iter().all(&condition)).await
    }

    /// Fetches the status of every node, retrying until all of them answer.
    pub async fn all_statuses(&self) -> Vec<NodeStatus> {
        self.all_until("an answer of every node", |_| true).await
    }

    /// Waits until the statuses of the reachable nodes meet a condition.
    pub async fn statuses_until(&self, what: &str, condition: impl Fn(&[NodeStatus]) -> bool) -> Vec<NodeStatus> {
        let probe =
            |statuses: Vec<NodeStatus>| if condition(&statuses) { Ok(statuses) } else { Err(in_short(&statuses)) };
        self.wait_on_statuses(what, TIMEOUT, probe).await
    }

    /// Polls the statuses of the reachable nodes until `probe` returns a value.
    pub async fn wait_on_statuses<T>(
        &self,
        what: &str,
        timeout: Duration,
        probe: impl Fn(Vec<NodeStatus>) -> Result<T, Seen>,
    ) -> T {
        wait_for(what, timeout, async || probe(self.statuses().await)).await
    }

    /// Waits until all nodes have the same log, commit index and state. Nodes compact independently, so the logs are
    /// only compared from the first entry that all of them still have.
    pub async fn wait_until_equal(&self) -> Vec<NodeStatus> {
        let are_equal = |all: &[NodeStatus]| {
            let first = all.iter().map(|status| status.first).max();
            let key = |s: &NodeStatus| {
                let tail = Vec::from_iter(s.log_tail.iter().filter(|cell| Some(cell.index) >= first).copied());
                (s.term, s.last, s.commit, s.applied, s.state_hash, tail)
            };
            all.len() == self.file.nodes.len()
                && all.iter().all(|status| key(status) == key(&all[0]))
                && all[0].last == all[0].commit
        };
        self.statuses_until("equal logs and states", are_equal).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        while let Some(&(place, _)) = self.children.first() {
            self.kill(place);
        }
        if self.has_had_commands.load(Ordering::Relaxed) {
            self.call(&["down", "--now"]);
        }
    }
}

/// Returns the leader with the highest term.
fn leader_in(statuses: &[NodeStatus]) -> Option<&NodeStatus> {
    statuses.iter().filter(|status| status.role() == wire::Role::Leader).max_by_key(|status| status.term)
}

/// Summarises the statuses, one line per node.
fn in_short(statuses: &[NodeStatus]) -> Seen {
    let line = |status: &NodeStatus| {
        let NodeStatus { name, term, leader, voters, first, last, commit, applied, state_hash, live_jobs, .. } = status;
        format!(
            "{name}: {:?}, term {term}, leader {leader}, voters {voters:?}, log {first} to {last}, commit {commit}, \
             applied {applied}, hash {state_hash:x}, {live_jobs} live jobs\n",
            status.role()
        )
    };
    statuses.iter().map(line).collect::<String>().into()
}

/// Returns the path of a binary from the same build as the test, or from the directory in `RAFTDECK_BINARIES`.
fn binary(name: &str) -> PathBuf {
    let of_cargo = || ["CARGO_BIN_EXE_raftdeck", "CARGO_BIN_EXE_raftdeck-node"].into_iter().find_map(env::var_os);
    let path = match (env::var_os("RAFTDECK_BINARIES"), of_cargo()) {
        (Some(directory), _) => Path::new(&directory).join(name),
        (None, Some(sibling)) => Path::new(&sibling).with_file_name(name),
        // Without cargo, rely on the test executable being in `deps`, one level below the binaries.
        (None, None) => env::current_exe().unwrap().parent().unwrap().with_file_name(name),
    };
    assert!(path.exists(), "{} is not built: cargo build --workspace", path.display());
    path
}

/// Returns the path of the node binary.
pub fn node_binary() -> PathBuf {
    binary("raftdeck-node")
}

/// Builds a `raftdeck` command that starts its nodes from the node binary under test.
fn raftdeck(arguments: &[&str]) -> Command {
    let mut command = process::command(binary("raftdeck"));
    command.args(arguments).env("RAFTDECK_NODE_PROGRAM", node_binary()).stdin(Stdio::null());
    command
}

/// Sends SIGKILL to these processes, and waits until they have exited and released their ports and locks.
pub fn kill_9(pids: impl IntoIterator<Item = u32>) {
    let pids = Vec::from_iter(pids);
    for &pid in &pids {
        let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    }
    for pid in pids {
        block_for("the end of a killed process", TIMEOUT, || wanted(system::started(pid), Option::is_none));
    }
}
