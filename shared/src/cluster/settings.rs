//! The settings of the cluster file that concern all nodes.

use std::{
    collections::BTreeMap,
    num::NonZeroU32,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// Intervals of the consensus protocol, by each node's own monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Resolution of the other intervals.
    pub tick_ms: u64,
    /// Interval of the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Shortest election timeout: a follower that hears no leader for a random time between this ...
    pub election_min_ms: u64,
    /// ... and this becomes a candidate.
    pub election_max_ms: u64,
    /// Followers wait for their election timeout even if the leader's process has ended. Otherwise they ask for votes soon.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub always_wait: bool,
}

impl Default for Timing {
    fn default() -> Self {
        Timing { tick_ms: 10, heartbeat_ms: 50, election_min_ms: 300, election_max_ms: 600, always_wait: false }
    }
}

impl Timing {
    /// Stretches a time limit that suits the default timing, by as much as the election timeout is longer. A cluster that always
    /// waits is slow for a demonstration, not because of its network.
    #[must_use]
    pub fn stretch(&self, limit: Duration) -> Duration {
        let default_ms = Timing::default().election_max_ms;
        let ms = if self.always_wait { default_ms } else { self.election_max_ms.clamp(default_ms, 1000 * default_ms) };
        limit * ms as u32 / default_ms as u32
    }

    /// Classroom speed: an election takes seconds, so that one can watch it.
    #[must_use]
    pub fn slow() -> Timing {
        Timing {
            heartbeat_ms: 500,
            election_min_ms: 3_000,
            election_max_ms: 6_000,
            always_wait: true,
            ..Timing::default()
        }
    }
}

/// How much of the log each node keeps behind its state database. A follower that lags by less gets entries, one that lags
/// by more may get a snapshot. The log usually holds twice as much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSettings {
    /// This many entries ...
    pub keep_entries: u64,
    /// ... or bytes, whichever is less.
    pub keep_bytes: usize,
}

impl Default for LogSettings {
    fn default() -> Self {
        LogSettings { keep_entries: 10_000, keep_bytes: 64 << 20 }
    }
}

/// How much disk space stays free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiskSettings {
    /// A node with less free space is low on disk space, in megabytes. `None`: 2 % of the disk, but 200 to 1000 MB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free_min_mb: Option<u64>,
}

/// How much memory a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MemorySettings {
    /// For jobs, keys, logs and caches together, in megabytes. `None`: the limit of its control group, or the memory of the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget_mb: Option<u64>,
}

/// How long finished jobs are kept. It must be the same in the file of each node, or some answer for longer than others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct JobSettings {
    /// If there are more finished jobs, those that finished first are deleted.
    pub keep_finished: u64,
    /// A finished job is deleted after this time.
    pub keep_finished_days: u32,
    /// Queues whose finished jobs are counted and kept apart from all others.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub queues: BTreeMap<String, QueueSettings>,
}

/// How long the finished jobs of one queue are kept. A missing value is that of [`JobSettings`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueueSettings {
    pub keep_finished: Option<u64>,
    pub keep_finished_days: Option<u32>,
}

impl Default for JobSettings {
    fn default() -> Self {
        JobSettings { keep_finished: 1_000_000, keep_finished_days: 7, queues: BTreeMap::new() }
    }
}

/// The Raft groups of a cluster. `count` and `replicas` are fixed when the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GroupSettings {
    pub count: usize,
    /// The voters of each group, if there are several groups. A single group has all nodes as voters.
    pub replicas: usize,
    /// The replicas of a node that is silent for so long move to other nodes.
    pub replace_after_s: u32,
}

impl Default for GroupSettings {
    fn default() -> Self {
        GroupSettings { count: 1, replicas: 3, replace_after_s: 300 }
    }
}

/// Settings of the coordination store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct KeySettings {
    /// So many changes can still be read and watched; when there are twice as many, the older ones are compacted.
    pub keep_changes: u64,
    /// A token of etcd's Auth service expires when it was not used for so long.
    pub token_ttl_s: u32,
}

impl Default for KeySettings {
    fn default() -> Self {
        KeySettings { keep_changes: 100_000, token_ttl_s: 300 }
    }
}

/// Settings of the executor that each node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ExecutorSettings {
    /// Most jobs that one node runs at the same time; 0 runs none.
    pub concurrency: u32,
    /// Length of the node's leases: the jobs of a node that fails return after this time.
    pub lease_ms: u64,
    /// When the node stops, running jobs have this time to finish. The others are given back.
    pub drain_ms: u64,
    /// Most bytes of a program's output that become the job's result: the last ones.
    pub output_bytes_max: usize,
}

impl Default for ExecutorSettings {
    fn default() -> Self {
        ExecutorSettings { concurrency: 4, lease_ms: 10_000, drain_ms: 10_000, output_bytes_max: 16 * 1024 }
    }
}

/// Resource limits of each process of a handler. A missing limit is that of the node's own process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HandlerLimits {
    /// Address space.
    pub memory_mb: Option<NonZeroU32>,
    pub cpu_seconds: Option<NonZeroU32>,
    /// Size of each file that it writes.
    pub file_mb: Option<NonZeroU32>,
    pub open_files: Option<NonZeroU32>,
    /// Processes and threads of its user, together with all others of that user.
    pub processes: Option<NonZeroU32>,
}

/// Where the certificates are. The names of the files are in [`crate::certificate`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// Their folder, relative to that of the cluster file.
    pub certificates: PathBuf,
}

impl TlsSettings {
    /// The folder of the certificates for the cluster file at `path`.
    #[must_use]
    pub fn folder(&self, path: &Path) -> PathBuf {
        path.parent().unwrap_or(Path::new("")).join(&self.certificates)
    }
}
