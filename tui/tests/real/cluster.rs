//! A cluster of real processes, which the command line starts and stops.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use raftdeck::launch::ports;
use raftdeck_shared::{
    client::{Channel, Client, Credentials, channel},
    cluster::ClusterFile,
    wire::{self, jobs_client::JobsClient},
};
use serde_json::Value;
use tempfile::TempDir;

/// A cluster whose nodes are stopped when it is dropped.
pub(crate) struct Cluster {
    dir: TempDir,
    pub(crate) file: ClusterFile,
}

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct CallOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CallOutput {
    pub(crate) fn of(output: &Output) -> CallOutput {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        CallOutput { code: output.status.code().unwrap_or(-1), out: text(&output.stdout), err: text(&output.stderr) }
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.code, 0, "{self:?}");
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

/// The program of this crate, unless `RAFTDECK_BINARIES` names the folder of another build.
fn own_program() -> PathBuf {
    let other = std::env::var_os("RAFTDECK_BINARIES").map(|folder| Path::new(&folder).join("raftdeck"));
    other.unwrap_or_else(|| env!("CARGO_BIN_EXE_raftdeck").into())
}

/// The program of the node, which `cargo test --workspace` builds in the folder of this crate's program.
pub(crate) fn node_program() -> PathBuf {
    let path = own_program().with_file_name("raftdeck-node");
    assert!(path.exists(), "{} is not built: cargo build --workspace", path.display());
    path
}

/// Returns a value for `--base-port` that no other test gets. With random ports, a cluster could take those of a node that is down.
fn base_port() -> u16 {
    const NODES_MAX: u8 = 20;
    const BLOCKS: u32 = 175;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let next = || (std::process::id() + NEXT.fetch_add(1, Ordering::Relaxed)) % BLOCKS;
    // Below the random ports. Five blocks fit below their peer ports, which are 100 higher.
    let first_port = |block| (10_000 + block / 5 * 200 + block % 5 * u32::from(NODES_MAX)) as u16;
    let mut bases = (0..BLOCKS).map(|_| first_port(next()));
    bases.find(|base| ports::from_base(*base, NODES_MAX).is_ok()).expect("free ports")
}

impl Cluster {
    /// Runs a command line that must succeed, and returns its output.
    pub(crate) fn run(&self, line: &str) -> String {
        let output = self.call(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.out
    }

    /// Runs a command line again and again until its output has a text, and returns that output.
    pub(crate) async fn until(&self, line: &str, text: &str) -> String {
        wait_for(text, super::WITHIN, async || Some(self.run(line)).filter(|out| out.contains(text))).await
    }

    /// Starts nodes with these additional settings (TOML) and short leases, and waits for a leader.
    pub(crate) fn start(nodes: usize, settings: &str) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let mut text = String::from("cluster_id = \"test\"\nenable_faults = true\n[executor]\nlease_ms = 1500\n");
        let ports = ports::from_base(base_port(), 2 * nodes as u8).unwrap();
        for (place, ((api, peer), (metrics, _))) in ports.iter().zip(&ports[nodes..]).enumerate() {
            text += &format!("[[nodes]]\nid = {}\napi = \"{api}\"\npeer = \"{peer}\"\n", place + 1);
            text += &format!("metrics = \"{metrics}\"\n");
        }
        text += settings;
        let path = dir.path().join("cluster.toml");
        fs::write(&path, text).unwrap();
        let cluster = Cluster { file: ClusterFile::load(&path).unwrap(), dir };
        cluster.up();
        cluster
    }

    /// Starts nodes with TLS, and waits for a leader.
    pub(crate) fn with_tls(nodes: usize) -> Cluster {
        Cluster::with_options(&format!("--tls --enable-faults --nodes {nodes}"))
    }

    /// A folder without nodes.
    pub(crate) fn empty() -> Cluster {
        Cluster { dir: tempfile::tempdir().unwrap(), file: ClusterFile::default() }
    }

    /// Starts nodes with these options of `up`.
    pub(crate) fn with_options(options: &str) -> Cluster {
        let mut cluster = Cluster::empty();
        cluster.run(&format!("up --bg --base-port {} {options}", base_port()));
        cluster.reload();
        cluster
    }

    /// Starts nodes that serve clients of etcd, and waits for a leader.
    pub(crate) fn with_etcd(nodes: usize) -> Cluster {
        let mut cluster = Cluster::empty();
        let (nodes, base) = (nodes.to_string(), base_port().to_string());
        loop {
            // The ports above may be taken.
            let port = ports::free(1).unwrap()[0].0.port().to_string();
            let output = cluster.call(&["up", "--bg", "--nodes", &nodes, "--base-port", &base, "--etcd-port", &port]);
            if output.code == 0 {
                cluster.reload();
                return cluster;
            }
            assert!(output.err.contains("--etcd-port"), "{output:?}");
        }
    }

    /// The credentials with which commands call the nodes of this cluster.
    pub(crate) fn credentials(&self) -> Credentials {
        raftdeck::launch::folder::credentials(&self.file, &self.path("cluster.toml"))
    }

    /// Starts a cluster from a backup in a new folder. Also returns the output of `restore`.
    pub(crate) fn restored(backup: &Path, handlers: &Path) -> (Cluster, Value) {
        let mut cluster = Cluster::empty();
        let (backup, handlers) = (backup.to_str().unwrap(), handlers.to_str().unwrap());
        let output = cluster.call(&["restore", backup, "--handlers", handlers, "--json"]).json();
        cluster.reload();
        cluster.up();
        (cluster, output)
    }

    /// Starts all nodes that are not running, and waits for a leader.
    pub(crate) fn up(&self) {
        let output = self.call(&["up", "--bg"]);
        assert_eq!(output.code, 0, "{output:?}");
    }

    /// Runs a command.
    pub(crate) fn call(&self, arguments: &[&str]) -> CallOutput {
        CallOutput::of(&self.command(arguments).output().unwrap())
    }

    /// Runs a command that names the cluster in another way than by its folder.
    pub(crate) fn call_elsewhere(arguments: &[&str]) -> CallOutput {
        CallOutput::of(&program(arguments).output().unwrap())
    }

    /// Prepares a command.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = program(arguments);
        command.arg("--dir").arg(self.dir.path());
        command
    }

    /// Reads the cluster file again after nodes were added or removed.
    pub(crate) fn reload(&mut self) {
        self.file = ClusterFile::load(&self.path("cluster.toml")).unwrap();
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A client that knows all nodes, or one.
    pub(crate) fn client(&self, only: Option<&str>) -> Client {
        let nodes = self.file.nodes.iter().filter(|n| only.is_none_or(|name| n.name == name));
        Client::new(nodes.map(|n| n.api.to_string())).unwrap()
    }

    /// A connection to one node. A [`Client`] would follow the leader.
    pub(crate) fn jobs(&self, name: &str) -> JobsClient<Channel> {
        JobsClient::new(channel(&self.file.node(name).unwrap().api.to_string()).unwrap())
    }

    /// The status of every node that can be reached.
    pub(crate) async fn statuses(&self) -> Vec<wire::NodeStatus> {
        let mut statuses = Vec::new();
        let credentials = self.credentials();
        for node in &self.file.nodes {
            if let Ok(status) =
                raftdeck::cluster::ask::status(&credentials, &node.api.to_string(), Duration::from_secs(1)).await
            {
                statuses.push(status);
            }
        }
        statuses
    }

    /// The leader of the highest term.
    pub(crate) async fn leader(&self) -> Option<wire::NodeStatus> {
        let leaders = self.statuses().await.into_iter().filter(|s| s.role() == wire::Role::Leader);
        leaders.max_by_key(|s| s.term)
    }

    /// Waits for a leader.
    pub(crate) async fn wait_for_leader(&self) -> wire::NodeStatus {
        wait_for("a leader", Duration::from_secs(20), || self.leader()).await
    }

    /// Waits until all nodes have the same log, commit index and state.
    pub(crate) async fn wait_until_equal(&self) -> Vec<wire::NodeStatus> {
        let all = self.file.nodes.len();
        wait_for("equal logs and states", Duration::from_secs(20), || async {
            let statuses = self.statuses().await;
            let key = |s: &wire::NodeStatus| (s.term, s.last, s.commit, s.applied, s.state_hash, s.log_tail.clone());
            let equal = statuses.len() == all && statuses.iter().all(|s| key(s) == key(&statuses[0]));
            (equal && statuses[0].last == statuses[0].commit).then_some(statuses)
        })
        .await
    }
}

fn program(arguments: &[&str]) -> Command {
    let mut command = Command::new(own_program());
    command.args(arguments).env("RAFTDECK_NODE_PROGRAM", node_program()).env_remove("RAFTDECK_CERT").env_remove("TMUX");
    command.env_remove("RAFTDECK_CLUSTER").env_remove("RAFTDECK_CONNECT").stdin(Stdio::null());
    command
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.call(&["down"]);
    }
}

/// Sends SIGKILL to all processes.
pub(crate) fn kill_9(pids: impl IntoIterator<Item = u32>) {
    for pid in pids {
        let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    }
}

/// Polls until `ask` returns a value.
pub(crate) async fn wait_for<T, F: Future<Output = Option<T>>>(what: &str, within: Duration, ask: impl Fn() -> F) -> T {
    let start = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(start.elapsed() < within, "waited {within:?} for {what}");
        tokio::task::yield_now().await;
    }
}
