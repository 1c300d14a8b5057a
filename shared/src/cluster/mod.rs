//! The cluster file: a single TOML file that configures every node, the command line and the console.
//!
//! ```toml
//! cluster_id = "demo-5"
//! enable_faults = true
//!
//! [[nodes]]
//! id = 1                       # never reused; tools show the name
//! name = "n1"                  # "n<id>" unless given
//! api = "127.0.0.1:7101"       # clients, workers, console
//! peer = "127.0.0.1:7201"      # other nodes only
//! # etcd = "127.0.0.1:2379"    # clients of etcd, also JSON over HTTP
//! # listen_api = "0.0.0.0:7101"  # if the node listens on another address than the one by which it is reached
//! # listen_peer = "0.0.0.0:7201"
//! # listen_etcd = "0.0.0.0:2379"
//! metrics = "127.0.0.1:7301"   # metrics and health, over HTTP without TLS
//! # joins = true               # a node that was added later: it becomes a member by the log
//!
//! [log]
//! keep_entries = 10000         # a node that lags by more may get a snapshot
//!
//! [disk]
//! free_min_mb = 500            # submits are refused when a majority of the nodes has less free disk space
//!
//! [jobs]
//! keep_finished = 1000000      # finished jobs are deleted when there are more,
//! keep_finished_days = 7       # or after this time
//! keep_failed_days = 90        # without this, failed jobs stay
//!
//! [jobs.queues.audit]          # a queue with limits of its own
//! keep_finished_days = 365
//!
//! [keys]
//! keep_changes = 100000        # older versions of keys are compacted
//!
//! [handlers.count]
//! command = ["wc", "-w"]       # run without a shell; the payload is on stdin
//! timeout_ms = 60000
//!
//! [handlers.report]
//! external = true              # run by your own workers, not by the nodes
//! ```
//!
//! The nodes without `joins` are the cluster's initial members. Later membership changes are recorded in the log, and
//! the file then only supplies addresses. A node that is added later must have `joins = true`. When an initial member
//! is removed, all remaining nodes must get `joins = true` as well. Otherwise a node with an empty log would mistake
//! the rest of the file for the whole cluster.
//!
//! The very first election needs all initial members, because an unreachable node might hold a log that the others have
//! lost. If an initial member cannot start, give it `joins = true` in every node's file and add it later. The election
//! then waits for that node for only ten election timeouts.
//!
//! Invariants:
//! - Node ids, names and addresses are unique.
//! - Addresses are loopback unless TLS is enabled or both `allow_remote` and `allow_plaintext` are set. A host name is
//!   checked when it is resolved.
//! - A handler has exactly one of `command`, `url` and `external`.
//! - An unknown key is an error, because silently ignoring a misspelt limit is worse than refusing the file.
//! - Every error names the file and the line.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use toml::{
    Spanned,
    de::{DeTable, DeValue, Deserializer},
};

use self::location::line_at;
use crate::ids::NodeId;

mod address;
mod cluster_settings;
mod given;
mod handler;
mod location;
mod member_address;
mod mistakes;
mod relative_command;
mod rules;
mod settings;
mod units;

pub use self::{
    address::Address,
    handler::{Handler, Text},
    settings::{
        CpuSettings, DiskSettings, ExecutorSettings, GroupSettings, HandlerLimits, JobSettings, KeySettings,
        LogSettings, MemorySettings, QueueSettings, RetentionScope, Timing, TlsSettings,
    },
};
#[doc(hidden)]
pub use self::{
    address::check_address,
    cluster_settings::{ClusterSettings, SettingDifference},
    given::{Given, SETTINGS, SWITCH},
    handler::{JOB_VARIABLES, origin_of},
    location::line_of_setting,
};

/// The handlers that every node provides without any configuration.
#[doc(hidden)]
pub const BUILT_IN_HANDLERS: [&str; 3] = ["echo", "fail", "sleep"];

/// The handler for `raftdeck bench` jobs. Every cluster accepts these jobs, but only the benchmark's workers run them.
#[doc(hidden)]
pub const BENCH_HANDLER: &str = "bench";

/// Maximum number of members in a cluster. More would only slow down every write.
#[doc(hidden)]
pub const NODES_MAX: usize = 63;

/// The hint in error messages that explains how to allow a non-loopback address.
#[doc(hidden)]
pub const ALLOWS_REMOTE: &str = "that needs [tls], or both allow_remote = true and allow_plaintext = true";

/// A parsed and checked cluster file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterFile {
    /// The cluster's name. Nodes and data directories with a different name are refused.
    pub cluster_id: String,
    /// Allows faults to be injected over the api.
    #[serde(default)]
    pub enable_faults: bool,
    /// Allows non-loopback addresses without TLS. Requires `allow_plaintext` as well.
    #[serde(default)]
    pub allow_remote: bool,
    /// Without TLS, gives full access to any process that can reach a port, not just to the node's user and root.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allow_plaintext: bool,
    /// Additional names accepted in the `Host` header without TLS, such as a proxy's name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub http_hosts: Vec<String>,
    /// Encrypts all connections, and accepts only callers with a certificate or a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups: GroupSettings,
    #[serde(default)]
    pub timing: Timing,
    #[serde(default)]
    pub log: LogSettings,
    #[serde(default, skip_serializing_if = "is_default")]
    pub disk: DiskSettings,
    #[serde(default, skip_serializing_if = "is_default")]
    pub memory: MemorySettings,
    #[serde(default, skip_serializing_if = "is_default")]
    pub cpu: CpuSettings,
    #[serde(default)]
    pub jobs: JobSettings,
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys: KeySettings,
    #[serde(default)]
    pub executor: ExecutorSettings,
    pub nodes: Vec<NodeEntry>,
    /// The handlers that jobs may use, in addition to the built-in handlers.
    #[serde(default)]
    pub handlers: BTreeMap<String, Handler>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A node's entry in the cluster file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "RawNode")]
pub struct NodeEntry {
    pub id: NodeId,
    pub name: String,
    /// The address for clients, workers and the console.
    pub api: Address,
    /// The address for other nodes.
    pub peer: Address,
    /// The address for etcd clients, if enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<Address>,
    /// The address of the HTTP API for jobs, if enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<Address>,
    /// The address to bind, if different from `api`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen_api: Option<SocketAddr>,
    /// The address to bind, if different from `peer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen_peer: Option<SocketAddr>,
    /// The address to bind, if different from `etcd`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen_etcd: Option<SocketAddr>,
    /// The address to bind, if different from `http`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen_http: Option<SocketAddr>,
    /// The address that serves metrics and health checks over plain HTTP. Disabled by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<SocketAddr>,
    /// The labels that this node offers, each with the maximum number of concurrent jobs that need it (0 for no limit).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, u32>,
    /// The failure domain, such as a rack. A group's replicas are spread across zones.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// True if the node is not an initial member, and must wait to be added through the log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub joins: bool,
}

/// A node's entry as written in the file, before it is checked and gets its default name.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawNode {
    id: u64,
    name: Option<String>,
    api: Address,
    peer: Address,
    etcd: Option<Address>,
    http: Option<Address>,
    listen_api: Option<SocketAddr>,
    listen_peer: Option<SocketAddr>,
    listen_etcd: Option<SocketAddr>,
    listen_http: Option<SocketAddr>,
    metrics: Option<SocketAddr>,
    #[serde(default)]
    labels: BTreeMap<String, u32>,
    #[serde(default)]
    zone: String,
    #[serde(default)]
    joins: bool,
}

impl NodeEntry {
    /// Creates an initial member, named after its id.
    #[must_use]
    pub fn new(id: u64, api: impl Into<Address>, peer: impl Into<Address>) -> NodeEntry {
        NodeEntry {
            id: NodeId(id),
            name: format!("n{id}"),
            api: api.into(),
            peer: peer.into(),
            etcd: None,
            http: None,
            listen_api: None,
            listen_peer: None,
            listen_etcd: None,
            listen_http: None,
            metrics: None,
            labels: BTreeMap::new(),
            zone: String::new(),
            joins: false,
        }
    }

    /// Returns the node's advertised addresses.
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        [&self.api, &self.peer].into_iter().chain(&self.etcd).chain(&self.http)
    }
}

/// The node `n1` on loopback, with the usual ports.
impl Default for NodeEntry {
    fn default() -> Self {
        let on_loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        NodeEntry::new(1, on_loopback(7101), on_loopback(7201))
    }
}

impl TryFrom<RawNode> for NodeEntry {
    type Error = String;

    fn try_from(raw: RawNode) -> Result<Self, String> {
        if raw.id == 0 {
            return Err("node id 0: ids start at 1".into());
        }
        let RawNode {
            id,
            name,
            api,
            peer,
            etcd,
            http,
            listen_api,
            listen_peer,
            listen_etcd,
            listen_http,
            metrics,
            labels,
            zone,
            joins,
        } = raw;
        let node = NodeEntry::new(id, api, peer);
        let name = name.unwrap_or_else(|| node.name.clone());
        check_name("node name", &name)?;
        labels.keys().try_for_each(|label| check_name("label", label))?;
        Ok(NodeEntry {
            name,
            etcd,
            http,
            listen_api,
            listen_peer,
            listen_etcd,
            listen_http,
            metrics,
            labels,
            zone,
            joins,
            ..node
        })
    }
}

/// An error in a cluster file, shown as `FILE:LINE: MESSAGE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterFileError {
    /// The path of the file, or the name of the option or variable if the setting came from elsewhere.
    pub path: PathBuf,
    /// The 1-based line number, or `None` if the error concerns the whole file.
    pub line: Option<usize>,
    pub message: String,
}

impl ClusterFileError {
    fn of_toml(path: &Path, text: &str, error: &toml::de::Error) -> ClusterFileError {
        let line = error.span().map(|span| line_at(text, span.start));
        ClusterFileError { path: path.to_owned(), line, message: crate::parse_errors::of_toml(text, error) }
    }

    /// Creates an error at the last line that contains `needle`. [`ClusterFileError::at_setting`] is more precise.
    #[must_use]
    pub fn at(path: &Path, needle: &str, message: String) -> ClusterFileError {
        let line = read(path).ok().and_then(|text| Some(line_at(&text, text.rfind(needle)?)));
        ClusterFileError { path: path.to_owned(), line, message }
    }

    /// Creates an error at the setting or table with these keys, such as `["handlers", "count"]`.
    #[must_use]
    pub fn at_setting(path: &Path, keys: &[&str], message: String) -> ClusterFileError {
        let line = read(path).ok().and_then(|text| line_of_setting(&text, keys));
        ClusterFileError { path: path.to_owned(), line, message }
    }

    fn of_setting(setting: &Given, message: String) -> ClusterFileError {
        ClusterFileError { path: setting.origin.clone().into(), line: None, message }
    }
}

impl fmt::Display for ClusterFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}: {}", self.path.display(), self.message),
            None => write!(f, "{}: {}", self.path.display(), self.message),
        }
    }
}

impl std::error::Error for ClusterFileError {}

/// A file with `[handlers.NAME]` tables only, for `up --handlers FILE`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HandlersFile {
    handlers: BTreeMap<String, Handler>,
}

/// The only queue whose jobs the nodes of a demo or a lesson run in slow motion.
#[doc(hidden)]
pub const STAGE_QUEUE: &str = "stage";

/// Long enough that a job outlasts a failover in slow motion, whenever its lease was last renewed.
const SLOW_MOTION_LEASE_MS: u64 = 20_000;

impl ClusterFile {
    /// Sets the timing and the executor's lease of a cluster in slow motion.
    #[doc(hidden)]
    pub fn slow_down(&mut self) {
        self.timing = Timing::slow_motion();
        self.executor.lease_ms = SLOW_MOTION_LEASE_MS;
    }

    /// Returns the host names and IP addresses under which the nodes are reached.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        let own = self.nodes.iter().flat_map(NodeEntry::addresses).map(|address| address.host().to_owned());
        own.chain(self.http_hosts.iter().cloned()).collect()
    }

    /// Reads and checks a cluster file.
    ///
    /// # Errors
    /// The file is unreadable or invalid. Only the first error is returned.
    pub fn load(path: &Path) -> Result<ClusterFile, ClusterFileError> {
        ClusterFile::load_with(path, "", &[])
    }

    /// Like [`ClusterFile::load`], but applies the command-line and environment settings of `node`.
    ///
    /// # Errors
    /// The file or one of the given settings is invalid. The error says which.
    pub fn load_with(path: &Path, node: &str, given: &[Given]) -> Result<ClusterFile, ClusterFileError> {
        let text = read(path)?;
        let mut file: ClusterFile = parse(path, &text)?;
        for setting in given {
            file = setting.set(&file, node).map_err(|message| ClusterFileError::of_setting(setting, message))?;
        }
        let table = DeTable::parse_recoverable(&text).0;
        let mistakes = file.mistakes(path, &text, table.get_ref(), given);
        match mistakes.into_iter().next() {
            Some(mistake) => Err(mistake),
            None => Ok(file),
        }
    }

    /// Checks that this file, which was read from `path`, suits a cluster that has `groups` groups.
    ///
    /// # Errors
    /// The file has another number of groups, so no node would start with it.
    #[doc(hidden)]
    pub fn check_group_count(&self, path: &Path, groups: usize) -> Result<(), ClusterFileError> {
        if self.groups.count == groups {
            return Ok(());
        }
        let message = format!(
            "groups.count is {}, but this cluster was created with {groups}, and that cannot change",
            self.groups.count
        );
        Err(ClusterFileError::at_setting(path, &["groups", "count"], message))
    }

    /// Reads a file that contains only `[handlers.NAME]` tables.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn load_handlers(path: &Path) -> Result<BTreeMap<String, Handler>, ClusterFileError> {
        let text = read(path)?;
        let file: HandlersFile = parse(path, &text)?;
        for name in file.handlers.keys() {
            check_handler_name(name).map_err(|message| ClusterFileError {
                path: path.to_owned(),
                line: line_of_setting(&text, &["handlers", name]),
                message,
            })?;
        }
        Ok(file.handlers)
    }

    /// Serializes the file as TOML.
    #[must_use]
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("a cluster file has no value that TOML cannot hold")
    }

    /// Parses the settings without validating them. Other crates call this so that the parser is compiled only once.
    #[doc(hidden)]
    pub fn from_toml_unchecked(text: &str) -> Result<ClusterFile, toml::de::Error> {
        deserialize(text)
    }

    /// Finds a node by its name or its id.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&NodeEntry> {
        let by_number = name.parse().ok().map(NodeId);
        self.nodes.iter().find(|n| n.name == name).or_else(|| self.nodes.iter().find(|n| Some(n.id) == by_number))
    }

    /// Finds a node by its id.
    #[must_use]
    pub fn by_id(&self, id: NodeId) -> Option<&NodeEntry> {
        self.nodes.iter().find(|n| n.id == id)
    }

    /// Returns the cluster's initial members.
    pub fn founders(&self) -> impl Iterator<Item = &NodeEntry> {
        self.nodes.iter().filter(|n| !n.joins)
    }

    /// Returns a node's name, or its id if the node is not in the file.
    #[must_use]
    pub fn name_of(&self, id: NodeId) -> String {
        self.by_id(id).map_or_else(|| id.to_string(), |n| n.name.clone())
    }

    /// Returns true if the nodes may use non-loopback addresses.
    #[must_use]
    pub fn is_remote_allowed(&self) -> bool {
        self.tls.is_some() || (self.allow_remote && self.allow_plaintext)
    }
}

fn read(path: &Path) -> Result<String, ClusterFileError> {
    crate::text_file::read_source(path).map_err(|e| ClusterFileError {
        path: path.to_owned(),
        line: None,
        message: e.to_string(),
    })
}

fn parse<T: serde::de::DeserializeOwned>(path: &Path, text: &str) -> Result<T, ClusterFileError> {
    deserialize(text).map_err(|error| ClusterFileError::of_toml(path, text, &error))
}

fn deserialize<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, toml::de::Error> {
    let mut file = DeTable::parse(text)?;
    drop_retired_settings(file.get_mut());
    T::deserialize(Deserializer::from(file))
}

/// Removes the settings that have no effect, but that stored cluster files and backups may contain.
fn drop_retired_settings(file: &mut DeTable<'_>) {
    for (table, setting) in [("groups", "sessions_need_group"), ("executor", "output_bytes_max")] {
        if let Some(DeValue::Table(table)) = file.get_mut(table).map(Spanned::get_mut) {
            table.remove(setting);
        }
    }
}

/// Checks the name of a node, a handler or a cluster.
///
/// # Errors
/// The name is empty, too long, or has invalid characters. The error refers to it as `what`.
#[doc(hidden)]
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if name.is_empty() || name.len() > 64 || !name.chars().all(plain) {
        return Err(format!("{what} {name:?}: 1 to 64 of a-z A-Z 0-9 . _ -"));
    }
    Ok(())
}

fn check_handler_name(name: &str) -> Result<(), String> {
    if BUILT_IN_HANDLERS.contains(&name) {
        return Err(format!("handler {name:?} is built in and cannot be replaced"));
    }
    check_name("handler", &name.replace(':', "_"))
        .map_err(|_| format!("handler {name:?}: 1 to 64 of a-z A-Z 0-9 . _ - :"))
}

#[cfg(test)]
mod tests;
