//! The directory of a local cluster, and the management of the nodes that run in it.
//!
//! ```text
//! DIR/cluster.toml     the cluster file, written by `up` or by the operator
//! DIR/certs/           with TLS, the certificates
//! DIR/owner            in a temporary cluster, the lock held by the process that owns the cluster
//! DIR/n1.id            the storage id of n1; with it, a node notices that its directory was emptied
//! DIR/n1/              the data directory of node n1, and beside its data:
//! DIR/n1/node.log        the log
//! DIR/n1/pid             the process, as `PID START`
//! DIR/n1/tab             the tab or pane, if it has one; `keeper` describes the other files of a tab
//! ```
//!
//! Invariants:
//! - The directory is the only state that persists between commands.
//! - A running node is never started twice, and signals only go to the exact process that was started.
//! - The cluster file is replaced atomically, by one command at a time. `add` and `remove` rewrite it, which drops the
//!   operator's comments.
//!
//! Some methods block until a process exits, so async code should call them through `spawn_blocking`.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use raftdeck_cluster::snapshot::node_names::find_node;
use raftdeck_shared::{
    certificate::Files,
    client::Credentials,
    cluster::TlsSettings,
    cluster::{ClusterFile, NodeEntry},
    plain::plain,
    system,
};

use super::{
    binary,
    certificates::{self, OWN_CLIENT},
    keeper::{self, Launch},
    log::Log,
    owner,
    ports::Pair,
    process::{self, Process},
    tab::Tab,
    terminal::{Column, Shape, Terminal},
};
use crate::caller::Caller;

pub const CLUSTER_FILE: &str = "cluster.toml";

/// A file that a running node keeps open in its data directory.
const LOG_DATABASE: &str = "log.db";

/// The delay before repeating SIGTERM. The second signal makes a node abort its running jobs.
const SIGTERM_REPEAT_INTERVAL: Duration = Duration::from_millis(150);

/// How long a stopping node gets after its jobs' drain period, before we kill it.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long we wait for running jobs before telling the user about the delay.
const DRAIN_NOTICE_DELAY: Duration = Duration::from_secs(2);

/// How long to wait for a killed process to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// How much of the end of a node's log to search for the reason why it exited.
const LAST_ERROR_BYTES: u64 = 256 << 10;

/// A cluster directory and its cluster file. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClusterDirectory {
    pub dir: PathBuf,
    /// The cluster file as it was when the directory was opened.
    pub file: ClusterFile,
    /// The credentials for connecting to the nodes.
    pub credentials: Credentials,
}

/// A node that has just been started.
#[derive(Clone, Debug)]
pub struct Started {
    pub process: Process,
    /// The size of the log file before the node started.
    log_from: u64,
}

/// How a node's process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    NotRunning,
    Ended { pid: u32 },
    Killed { pid: u32 },
}

pub fn new_cluster_id() -> String {
    let random = uuid::Uuid::new_v4().simple().to_string();
    format!("raftdeck-{}", &random[..6])
}

/// Returns a cluster file for new nodes at these addresses: n1, n2, ..
pub fn new_file(addresses: Vec<Pair>) -> ClusterFile {
    let nodes = addresses.into_iter().zip(1..).map(|((api, peer), id)| NodeEntry::new(id, api, peer));
    let tls = needs_tls().then(own_tls);
    ClusterFile { cluster_id: new_cluster_id(), nodes: nodes.collect(), tls, ..ClusterFile::default() }
}

/// Returns whether only TLS can keep other users out of a local cluster, because nodes cannot tell who connects.
pub fn needs_tls() -> bool {
    !raftdeck_socket_owner::is_available()
}

/// Returns the TLS settings of a cluster that issues its own certificates.
pub fn own_tls() -> TlsSettings {
    TlsSettings { certificates: crate::certificates::DIRECTORY.into(), ..Default::default() }
}

impl ClusterDirectory {
    pub fn open(dir: &Path) -> Result<ClusterDirectory, String> {
        let path = dir.join(CLUSTER_FILE);
        if !path.exists() {
            return Err(format!("{} does not exist: no cluster was started in this folder", path.display()));
        }
        let file = ClusterFile::load(&path).map_err(|e| e.to_string())?;
        let dir = dir.canonicalize().map_err(|e| format!("{}: {e}", dir.display()))?;
        let credentials = credentials(&file, &path);
        Ok(ClusterDirectory { dir, file, credentials })
    }

    pub fn exists(dir: &Path) -> bool {
        dir.join(CLUSTER_FILE).exists()
    }

    /// Creates the directory of a new cluster.
    pub fn create(dir: &Path, file: &ClusterFile) -> Result<ClusterDirectory, String> {
        fs::create_dir_all(dir).map_err(|e| cannot_write(dir, &e))?;
        write(dir, file)?;
        ClusterDirectory::open(dir)
    }

    /// Describes a cluster directory without creating it, for planning. Nodes can't be started in the result.
    pub fn planned(dir: &Path, file: ClusterFile) -> Result<ClusterDirectory, String> {
        let dir = std::path::absolute(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        Ok(ClusterDirectory { dir, file, credentials: Credentials::None })
    }

    /// Modifies the cluster file under a lock. Rereads the file first, since it may be newer than `self.file`.
    pub fn change(&self, change: impl FnOnce(&mut ClusterFile)) -> Result<ClusterDirectory, String> {
        let lock = fs::File::open(&self.dir).and_then(|dir| dir.lock().map(|()| dir));
        let _guard = lock.map_err(|e| format!("cannot lock {}: {e}", self.dir.display()))?;
        let mut file = ClusterDirectory::open(&self.dir)?.file;
        change(&mut file);
        write(&self.dir, &file)?;
        ClusterDirectory::open(&self.dir)
    }

    /// Takes other users' rights to the cluster file away, because its handlers may have secrets.
    pub fn make_private(&self) -> Result<(), String> {
        use std::os::unix::fs::PermissionsExt as _;
        let path = self.dir.join(CLUSTER_FILE);
        let narrow = || match fs::metadata(&path)?.permissions().mode() {
            mode if mode.trailing_zeros() >= 6 => Ok(()),
            mode => fs::set_permissions(&path, fs::Permissions::from_mode(mode & 0o700)),
        };
        narrow().map_err(|error| format!("cannot make {} private: {error}", path.display()))
    }

    /// Issues any missing certificates, and replaces those that expire soon.
    pub fn with_certificates(self) -> Result<ClusterDirectory, String> {
        let Some(tls) = &self.file.tls else { return Ok(self) };
        certificates::complete(&tls.folder(&self.dir.join(CLUSTER_FILE)), &self.file)?;
        ClusterDirectory::open(&self.dir)
    }

    /// Returns true if a current or former node has this name. We never give a node's name or data to another node.
    pub fn was_used(&self, name: &str) -> bool {
        self.file.node(name).is_some() || self.dir.join(name).exists() || self.storage_id(name).exists()
    }

    /// Removes the data of a node that never became a member.
    pub fn forget(&self, node: &NodeEntry) {
        let _ = fs::remove_dir_all(self.data_directory(node)); // Leftovers only block this name, with a clear error.
        let _ = fs::remove_file(self.storage_id(&node.name));
    }

    /// Deletes the data directory of a stopped node. Deleting its storage id as well simulates a new disk.
    pub fn wipe(&self, node: &NodeEntry, with_storage_id: bool) -> Result<(), String> {
        let cannot_remove = |e: io::Error| format!("{}: cannot remove its data: {e}", node.name);
        fs::remove_dir_all(self.data_directory(node)).map_err(cannot_remove)?;
        if with_storage_id {
            fs::remove_file(self.storage_id(&node.name)).map_err(cannot_remove)?;
        }
        Ok(())
    }

    fn storage_id(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.id"))
    }

    pub fn node(&self, name: &str) -> Result<&NodeEntry, String> {
        find_node(&self.file.nodes, name, |node| node.name.clone(), |node| Some(node.id.0))
    }

    /// Returns a node's data directory.
    pub fn data_directory(&self, node: &NodeEntry) -> PathBuf {
        self.dir.join(&node.name)
    }

    pub fn log(&self, node: &NodeEntry) -> PathBuf {
        self.data_directory(node).join("node.log")
    }

    /// Returns the process of a node, if it runs.
    pub fn process(&self, node: &NodeEntry) -> Option<Process> {
        self.recorded_process(node).filter(|process| self.other_data_directory(node, process.pid).is_none())
    }

    /// Returns the data directory that process `pid` is using, if it differs from this directory's one for the node.
    /// This happens when a cluster directory has been copied.
    pub fn other_data_directory(&self, node: &NodeEntry, pid: u32) -> Option<PathBuf> {
        let own = fs::metadata(self.data_directory(node).join(LOG_DATABASE)).ok()?;
        let (path, open) = system::files_of(pid, |name| name == LOG_DATABASE).pop()?;
        // Compare the log database that the process has open with ours. A deleted file has no links and doesn't count.
        let is_other = open.is_file() && open.nlink() > 0 && (open.dev(), open.ino()) != (own.dev(), own.ino());
        is_other.then(|| path.with_file_name(""))
    }

    fn recorded_process(&self, node: &NodeEntry) -> Option<Process> {
        let text = fs::read_to_string(self.data_directory(node).join("pid")).ok()?;
        text.parse().ok().filter(Process::is_alive)
    }

    /// Records the process of a node that was started some other way, using the pid from its status. The pid is only
    /// valid on this machine. A forwarded port can make a remote node look local, so we also check the process name.
    pub fn adopt(&self, node: &NodeEntry, pid: u32) {
        if self.process(node).is_none()
            && node.api.is_local()
            && process::program(pid).as_deref() == Some(binary::NAME)
            && let Some(process) = Process::of(pid)
            && fs::create_dir_all(self.data_directory(node)).is_ok()
        {
            let _ = fs::write(self.data_directory(node).join("pid"), format!("{process}\n"));
        }
    }

    /// Starts a stopped node: in its existing tab, or else in a new tab of `terminal`, or else in the background.
    ///
    /// If the node exits straight away, [`ClusterDirectory::end_reason`] returns the reason.
    pub fn start(&self, node: &NodeEntry, terminal: Option<&Terminal>) -> Result<Started, String> {
        let name = &node.name;
        if let Some(process) = self.process(node) {
            return Err(format!("{name} is already running, pid {}", process.pid));
        }
        let home = self.data_directory(node);
        let failed = |e: io::Error| format!("{name}: cannot write {}: {e}", home.display());
        fs::create_dir_all(&home).map_err(failed)?;
        let log_from = fs::metadata(self.log(node)).map_or(0, |metadata| metadata.len());
        let mut launch = self.launch(node)?;
        let tab = match self.tab(node) {
            Some(tab) => Some(tab),
            None => terminal.map(|terminal| self.open_tab(node, terminal)).transpose()?,
        };
        let process = if let Some(tab) = tab {
            // In a tab, the node's output goes to the terminal, so the node has to write its log file itself.
            launch.arguments.extend(["--log-file".to_owned(), binary::text(&self.log(node))?]);
            tab.launch(&launch)?
        } else {
            process::start_detached(&mut launch.command(), &self.log(node))
                .map_err(|e| format!("{name}: cannot start {}: {e}", launch.program))?
        };
        fs::write(home.join("pid"), format!("{process}\n")).map_err(failed)?;
        Ok(Started { process, log_from })
    }

    /// Returns the command lines that would start a node. `is_first` means that no other node has a tab yet.
    pub fn plan(
        &self,
        node: &NodeEntry,
        terminal: Option<&Terminal>,
        is_first: bool,
    ) -> Result<Vec<Vec<String>>, String> {
        let launch = self.launch(node)?;
        match terminal {
            None => Ok(vec![[vec![launch.program], launch.arguments].concat()]),
            Some(terminal) => {
                let remaining = self.file.nodes.iter().skip_while(|other| other.id != node.id).count();
                Tab::plan(terminal, &self.data_directory(node), is_first, remaining)
            }
        }
    }

    /// Returns the warnings from `raftdeck-node check` about handlers that can't run on this machine.
    pub fn handler_warnings(&self) -> Vec<String> {
        if self.file.executor.concurrency == 0 || self.file.handlers.values().all(|handler| handler.external) {
            return Vec::new();
        }
        let check =
            |binary| std::process::Command::new(binary).arg("check").arg(self.dir.join(CLUSTER_FILE)).output().ok();
        let Some(output) = binary::find().ok().and_then(check) else { return Vec::new() };
        String::from_utf8_lossy(&output.stderr)
            .lines()
            .filter_map(|line| line.strip_prefix("warning: "))
            .map(plain)
            .collect()
    }

    /// Returns the program, arguments and environment with which to start a node.
    fn launch(&self, node: &NodeEntry) -> Result<Launch, String> {
        let mut arguments = vec!["--cluster".to_owned(), binary::text(&self.dir.join(CLUSTER_FILE))?];
        arguments.extend(["--node".to_owned(), node.name.clone()]);
        arguments.extend(["--data".to_owned(), binary::text(&self.data_directory(node))?]);
        if self.file.enable_faults {
            arguments.push("--enable-faults".to_owned());
        }
        // A tab has its terminal's environment, so we pass ours on.
        let mut variables = keeper::own_variables();
        if let Some(lock) = owner::held_lock(&self.dir) {
            variables.insert(system::OWNER_LOCK_VARIABLE.to_owned(), binary::text(&lock)?);
        }
        let program = binary::text(&binary::find()?)?;
        Ok(Launch { program, arguments, dir: self.dir.clone(), variables, umask: Some(keeper::own_umask()) })
    }

    /// Returns the tab of a node, if it is still open.
    pub fn tab(&self, node: &NodeEntry) -> Option<Tab> {
        Tab::find(&self.data_directory(node))
    }

    /// Opens the tab in which a node will start.
    pub fn open_tab(&self, node: &NodeEntry, terminal: &Terminal) -> Result<Tab, String> {
        let home = self.data_directory(node);
        fs::create_dir_all(&home).map_err(|e| format!("{}: cannot write {}: {e}", node.name, home.display()))?;
        let tabs = Vec::from_iter(self.file.nodes.iter().filter_map(|other| self.tab(other)));
        // If the node gets a pane, it goes below the last pane that is open in this terminal.
        let above = tabs.iter().rfind(|tab| tab.terminal == *terminal).map_or("", |tab| &tab.id);
        let remaining = self.file.nodes.len().saturating_sub(tabs.len()).max(1);
        Tab::open(terminal, &home, Column { above, remaining })
    }

    pub fn show_tab(&self, node: &NodeEntry) -> Result<String, String> {
        let tab = self.tab(node).ok_or_else(|| format!("{} has no tab", node.name))?;
        tab.focus()?;
        Ok(format!("it is in {}", tab.terminal.name()))
    }

    /// Closes the tab of a node that has exited.
    pub fn close_ended_tab(&self, node: &NodeEntry) -> Result<String, String> {
        if let Some(process) = self.process(node) {
            return Err(format!("{} is running, pid {}: kill it first", node.name, process.pid));
        }
        self.tab(node).ok_or_else(|| format!("{} has no tab", node.name))?;
        self.close_tab(node);
        Ok("closed".into())
    }

    pub fn close_tab(&self, node: &NodeEntry) {
        if let Some(tab) = self.tab(node) {
            tab.close();
        }
    }

    /// Starts a node in its tab, or in a new tab of the terminal that the other nodes use. If we can't open a tab from
    /// here, for example over ssh, the node runs in the background.
    pub fn start_beside_others(&self, node: &NodeEntry) -> Result<Started, String> {
        if self.tab(node).is_none()
            && self.process(node).is_none()
            && let Some(other) = self.file.nodes.iter().find_map(|other| self.tab(other))
        {
            // A new node gets a tab, because there may be no room for another pane.
            let shape = Tab::last_shape(&self.data_directory(node)).unwrap_or(Shape::Tab);
            let _ = self.open_tab(node, &other.terminal.with_shape(shape));
        }
        self.start(node, None)
    }

    /// Stops nodes concurrently, letting their running jobs finish. Kills any node that doesn't exit in time.
    pub fn stop(&self, nodes: &[&NodeEntry]) -> Vec<Stopped> {
        self.stop_with(nodes, Duration::from_millis(self.file.executor.drain_ms))
    }

    /// After a short delay, tells the caller that we are waiting for jobs. Dropping the sender cancels the message.
    pub fn notify_if_draining_is_slow(&self, caller: Caller) -> mpsc::Sender<()> {
        let (notice, ended) = mpsc::channel();
        let seconds = self.file.executor.drain_ms.div_ceil(1000);
        thread::spawn(move || {
            if ended.recv_timeout(DRAIN_NOTICE_DELAY) == Err(mpsc::RecvTimeoutError::Timeout) {
                caller.notify(&format!("waiting, up to {seconds} s for running jobs to finish"));
            }
        });
        notice
    }

    /// Like [`ClusterDirectory::stop`], but the nodes release their running jobs immediately.
    pub fn stop_now(&self, nodes: &[&NodeEntry]) -> Vec<Stopped> {
        self.stop_with(nodes, Duration::ZERO)
    }

    /// Stops nodes, giving their running jobs `drain` to finish.
    fn stop_with(&self, nodes: &[&NodeEntry], drain: Duration) -> Vec<Stopped> {
        let running: Vec<Option<Process>> = nodes.iter().map(|node| self.process(node)).collect();
        let mut next_sigterm_at = Instant::now() + drain.max(SIGTERM_REPEAT_INTERVAL);
        let deadline = next_sigterm_at + self.file.timing.stretch(STOP_TIMEOUT);
        // The first SIGTERM starts a graceful shutdown. After the drain period, repeat it to abort the remaining jobs.
        running.iter().flatten().for_each(Process::terminate);
        while next_sigterm_at < deadline && !running.iter().flatten().all(|process| process.ended_by(next_sigterm_at)) {
            running.iter().flatten().for_each(Process::terminate);
            next_sigterm_at += SIGTERM_REPEAT_INTERVAL;
        }
        let stopped = running.into_iter().zip(nodes).map(|(process, node)| {
            let Some(process) = process else { return Stopped::NotRunning };
            let pid = process.pid;
            let has_ended = process.ended_by(deadline);
            if !has_ended {
                process.kill();
                let _ = process.ended_by(Instant::now() + KILL_TIMEOUT);
            }
            let _ = fs::remove_file(self.data_directory(node).join("pid"));
            if has_ended { Stopped::Ended { pid } } else { Stopped::Killed { pid } }
        });
        stopped.collect()
    }

    /// Stops a node if it is running, and starts it again with [`ClusterDirectory::start_beside_others`].
    pub fn restart_node(&self, name: &str) -> Result<Started, String> {
        let node = self.node(name)?;
        binary::find()?; // Don't stop a node that we couldn't start again.
        let _ = self.stop(&[node]);
        self.start_beside_others(node)
    }

    /// Kills a node with SIGKILL and returns its pid.
    pub fn kill(&self, name: &str) -> Result<u32, String> {
        let node = self.node(name)?;
        let process = self.process(node).ok_or_else(|| format!("{} is not running", node.name))?;
        process.kill();
        if process.ended_by(Instant::now() + KILL_TIMEOUT) {
            return Ok(process.pid);
        }
        Err(format!("{}: pid {} has not ended {} ms after SIGKILL", node.name, process.pid, KILL_TIMEOUT.as_millis()))
    }

    /// Returns the reason why a started node exited, according to its log.
    pub fn end_reason(&self, node: &NodeEntry, started: &Started) -> String {
        format!("{}: {}", node.name, self.last_error(node, started.log_from))
    }

    /// Returns the last `error:` line in the log since `log_from`, else the last line.
    pub fn last_error(&self, node: &NodeEntry, log_from: u64) -> String {
        let path = self.log(node);
        let lines = Log::new(path.clone(), log_from, LAST_ERROR_BYTES).more().unwrap_or_default();
        let mut lines = lines.iter().rev().map(|line| line.trim()).filter(|line| !line.is_empty());
        let error = lines.clone().find_map(|line| line.strip_prefix("error: "));
        match error.or_else(|| lines.next()) {
            Some(line) => line.to_owned(),
            None => format!("ended at its start and logged nothing (log: {})", path.display()),
        }
    }
}

fn cannot_write(dir: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", dir.join(CLUSTER_FILE).display())
}

/// Loads the credentials with which commands call the nodes of a cluster.
pub fn credentials(file: &ClusterFile, path: &Path) -> Credentials {
    let client = file.tls.as_ref().map(|tls| Files::of_client(&tls.folder(path), OWN_CLIENT));
    client.map_or(Credentials::None, |files| Credentials::load(&files))
}

/// Validates a cluster file, issues any certificates that it needs, and atomically writes it.
fn write(dir: &Path, file: &ClusterFile) -> Result<(), String> {
    let temp_path = dir.join(format!("{CLUSTER_FILE}.new"));
    // The handlers in it may have secrets.
    certificates::write_private(&temp_path, &file.to_toml()).map_err(|why| format!("cannot write {why}"))?;
    if let Err(error) = ClusterFile::load(&temp_path) {
        let _ = fs::remove_file(&temp_path);
        return Err(error.message);
    }
    if let Some(tls) = &file.tls {
        certificates::complete(&tls.folder(&temp_path), file)?;
    }
    fs::rename(&temp_path, dir.join(CLUSTER_FILE)).map_err(|e| cannot_write(dir, &e))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launch::ports;

    fn directory() -> (tempfile::TempDir, ClusterDirectory) {
        let dir = tempfile::tempdir().unwrap();
        let file = new_file(ports::free(2).unwrap());
        let directory = ClusterDirectory::create(&dir.path().join("d"), &file).unwrap();
        (dir, directory)
    }

    #[test]
    fn a_created_directory_is_opened_and_finds_nodes_by_name() {
        let (dir, directory) = directory();
        assert_eq!(ClusterDirectory::open(&dir.path().join("d")).unwrap().file, directory.file);
        assert_eq!(directory.node("n9").unwrap_err(), "no node \"n9\": the cluster has n1, n2");
        let error = ClusterDirectory::open(&dir.path().join("e")).unwrap_err();
        assert!(error.ends_with("e/cluster.toml does not exist: no cluster was started in this folder"), "{error}");
    }

    #[test]
    fn a_node_that_is_not_running_cannot_be_stopped_or_killed() {
        let (_dir, directory) = directory();
        let n1 = directory.node("n1").unwrap();
        assert_eq!(directory.stop(&[n1]), [Stopped::NotRunning]);
        assert_eq!(directory.kill("n1").unwrap_err(), "n1 is not running");
        directory.adopt(n1, std::process::id());
        assert_eq!(directory.process(n1), None, "the process of this test is not a node");
        let pid_file = directory.data_directory(n1).join("pid");
        fs::create_dir_all(directory.data_directory(n1)).unwrap();
        let own = Process::of(std::process::id()).unwrap();
        fs::write(&pid_file, format!("{own}\n")).unwrap();
        assert_eq!(directory.process(n1), Some(own));
        fs::write(pid_file, format!("{} 1\n", std::process::id())).unwrap();
        assert_eq!(directory.process(n1), None);
        assert_eq!(directory.stop(&[n1]), [Stopped::NotRunning]);
    }

    #[test]
    fn the_error_of_a_failed_start_is_its_last_error_line() {
        let (_dir, directory) = directory();
        let n1 = directory.node("n1").unwrap();
        fs::create_dir_all(directory.data_directory(n1)).unwrap();
        fs::write(directory.log(n1), "error: of old\n").unwrap();
        assert!(directory.last_error(n1, 14).starts_with("ended at its start and logged nothing"));
        fs::write(directory.log(n1), "error: of old\nstarting\nerror: port taken\nbye\n").unwrap();
        assert_eq!(directory.last_error(n1, 14), "port taken");
        fs::write(directory.log(n1), "error: of old\nstarting\npanic\n").unwrap();
        assert_eq!(directory.last_error(n1, 14), "panic");
    }
}
