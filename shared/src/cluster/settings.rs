//! The cluster file's settings that apply to all nodes.

use std::{
    collections::BTreeMap,
    num::NonZeroU32,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// Raft timing, as measured by each node's own monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Resolution of the other intervals.
    #[serde(deserialize_with = "super::units::ms")]
    pub tick_ms: u64,
    /// Interval of the leader's heartbeats.
    #[serde(deserialize_with = "super::units::ms")]
    pub heartbeat_ms: u64,
    /// Minimum election timeout. A follower that hears from no leader for a random timeout starts an election.
    #[serde(deserialize_with = "super::units::ms")]
    pub election_min_ms: u64,
    /// Maximum election timeout.
    #[serde(deserialize_with = "super::units::ms")]
    pub election_max_ms: u64,
    /// Makes followers wait out their election timeout even if they notice that the leader's process has exited.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub always_wait: bool,
    /// An artificial delay for every message between nodes, so that you can watch it travel. The default is 0.
    #[serde(deserialize_with = "super::units::ms", skip_serializing_if = "is_zero")]
    pub message_delay_ms: u64,
}

fn is_zero(ms: &u64) -> bool {
    *ms == 0
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            tick_ms: 10,
            heartbeat_ms: 50,
            election_min_ms: 300,
            election_max_ms: 600,
            always_wait: false,
            message_delay_ms: 0,
        }
    }
}

impl Timing {
    /// Scales a timeout that suits the default timing in proportion to this election timeout. With `always_wait` it is
    /// not scaled, since such a cluster is slow for a demonstration and not because of its network. Two round trips of
    /// message delay are added in either case.
    #[must_use]
    pub fn stretch(&self, limit: Duration) -> Duration {
        let default_ms = Timing::default().election_max_ms;
        let ms = if self.always_wait { default_ms } else { self.election_max_ms.clamp(default_ms, 1000 * default_ms) };
        limit * ms as u32 / default_ms as u32 + Duration::from_millis(self.message_delay_ms.saturating_mul(4))
    }

    /// Returns slow timers without a message delay. Demos use [`Timing::slow_motion`].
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

    /// Like [`Timing::slow`], but also delays messages. Each heartbeat is answered before the next is sent.
    #[must_use]
    pub fn slow_motion() -> Timing {
        Timing { heartbeat_ms: 900, message_delay_ms: 400, ..Timing::slow() }
    }

    /// Returns true if messages are delayed for a demonstration.
    #[must_use]
    pub fn is_slow_motion(&self) -> bool {
        self.message_delay_ms > 0
    }
}

/// How much of the log each node retains behind its state database. A follower within this range catches up from the
/// log, while one that lags further may need a snapshot. The log usually holds twice this much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSettings {
    /// The number of entries to retain.
    pub keep_entries: u64,
    /// The number of bytes to retain. The smaller of the two limits applies.
    #[serde(deserialize_with = "super::units::bytes")]
    pub keep_bytes: usize,
}

impl Default for LogSettings {
    fn default() -> Self {
        LogSettings { keep_entries: 10_000, keep_bytes: 64 << 20 }
    }
}

/// How much disk space to keep free, and how fast to scrub stored records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiskSettings {
    /// The low disk space threshold in megabytes. Defaults to 2 % of the disk, clamped to between 200 and 1000 MB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "super::units::mb")]
    pub free_min_mb: Option<u64>,
    /// The scrub rate in megabytes per second, or 0 to disable scrubbing. Defaults to 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "super::units::mb")]
    pub scrub_mb_per_s: Option<u64>,
}

impl DiskSettings {
    /// Returns the scrub rate, applying the default.
    #[must_use]
    pub fn scrub_bytes_per_s(&self) -> u64 {
        self.scrub_mb_per_s.unwrap_or(2).saturating_mul(crate::wire::MB)
    }
}

/// How much memory a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MemorySettings {
    /// The total for jobs, keys, logs and caches, in megabytes. Defaults to the cgroup's limit or the machine's memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "super::units::mb")]
    pub budget_mb: Option<u64>,
}

/// How many cores a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CpuSettings {
    /// The number of threads for groups and connections. Defaults to half of the cores, at most 16, which leaves the
    /// rest for the threads that write to disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub threads: Option<std::num::NonZeroU8>,
}

impl CpuSettings {
    /// Returns the configured number of threads, or the default for this machine.
    #[must_use]
    pub fn threads(&self) -> usize {
        let usual = || std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 16));
        self.threads.map_or_else(usual, |threads| threads.get().into())
    }
}

/// How long finished jobs are kept. These are [settings of the cluster](super::ClusterSettings).
///
/// The `keep_finished` settings do not cover *failed* jobs: those that were discarded, or were cancelled because a job
/// that they depend on did not complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct JobSettings {
    /// Maximum number of finished jobs. Beyond this, the jobs that finished first are deleted.
    pub keep_finished: u64,
    /// Whether `keep_finished` applies per cluster or per group. Defaults to the cluster, except for data from 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_finished_per: Option<RetentionScope>,
    /// A finished job is deleted after this time.
    #[serde(deserialize_with = "super::units::days")]
    pub keep_finished_days: u32,
    /// The disk space that each node may use for finished jobs. Beyond this, the oldest are deleted.
    ///
    /// The default is a fraction of the disk size, and covers only the queues without their own retention. Data from
    /// before release 0.6.0 has no limit by default.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "super::units::mb")]
    pub keep_finished_mb: Option<u64>,
    /// A failed job is deleted after this time. By default, it stays until someone retries or purges it.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "super::units::days")]
    pub keep_failed_days: Option<u32>,
    /// Queues with their own retention. Their finished jobs are counted separately.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub queues: BTreeMap<String, QueueSettings>,
}

/// What [`JobSettings::keep_finished`] applies to in a cluster with several groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RetentionScope {
    /// The limit applies to all groups together.
    Cluster,
    /// The limit applies to each group.
    Group,
}

/// The retention of one queue's finished jobs. Unset values are inherited from [`JobSettings`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueueSettings {
    pub keep_finished: Option<u64>,
    #[serde(default, deserialize_with = "super::units::days")]
    pub keep_finished_days: Option<u32>,
    #[serde(default, deserialize_with = "super::units::days")]
    pub keep_failed_days: Option<u32>,
}

impl Default for JobSettings {
    fn default() -> Self {
        JobSettings {
            keep_finished: 1_000_000,
            keep_finished_per: None,
            keep_finished_days: 7,
            keep_finished_mb: None,
            keep_failed_days: None,
            queues: BTreeMap::new(),
        }
    }
}

/// The Raft groups of a cluster. `count` and `replicas` are fixed when the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GroupSettings {
    pub count: usize,
    /// The number of voters per group, if there are several groups. With a single group, all nodes are voters.
    pub replicas: usize,
    /// How long a node may be silent before its replicas are moved to other nodes.
    #[serde(deserialize_with = "super::units::seconds")]
    pub replace_after_s: u32,
}

impl Default for GroupSettings {
    fn default() -> Self {
        GroupSettings { count: 1, replicas: 3, replace_after_s: 300 }
    }
}

/// Settings of the key-value store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct KeySettings {
    /// How many changes remain available for reads and watches. Older changes are compacted once there are twice as
    /// many.
    pub keep_changes: u64,
    /// How long an etcd auth token may go unused before it expires.
    #[serde(deserialize_with = "super::units::seconds")]
    pub token_ttl_s: u32,
    /// How long changes remain available for reads and watches. Replaces `keep_changes`, unless it is 0.
    #[serde(deserialize_with = "super::units::seconds")]
    pub keep_for_s: u32,
    /// The maximum size of the keys and their history, beyond which writes are refused. The memory budget may allow
    /// less.
    #[serde(deserialize_with = "super::units::mb")]
    pub store_mb: u64,
    /// The percentage of `store_mb`, and of the memory for keys, that Celery results may use.
    pub celery_percent: u32,
    #[serde(deserialize_with = "super::units::bytes")]
    pub request_bytes_max: usize,
    #[serde(deserialize_with = "super::units::bytes")]
    pub reply_bytes_max: usize,
    /// Maximum number of comparisons in a transaction, and of operations in each branch.
    pub txn_operations_max: usize,
    /// Maximum number of concurrent calls per connection to the etcd port.
    pub streams_max: u32,
    /// Maximum number of etcd connections with calls in progress. The open file limit may allow fewer.
    pub connections_max: usize,
    /// How long an etcd connection may be silent before we ping it.
    #[serde(deserialize_with = "super::units::seconds")]
    pub ping_every_s: u32,
    /// How long we wait for the answer to that ping before closing the connection.
    #[serde(deserialize_with = "super::units::seconds")]
    pub ping_within_s: u32,
    /// The interval between progress notifications, for watches that request them.
    #[serde(deserialize_with = "super::units::seconds")]
    pub progress_every_s: u32,
    /// The bcrypt cost of a login: the base-2 logarithm of the number of rounds.
    pub bcrypt_cost: u32,
}

/// The default limits match etcd's.
impl Default for KeySettings {
    fn default() -> Self {
        KeySettings {
            keep_changes: 100_000,
            token_ttl_s: 300,
            keep_for_s: 0,
            store_mb: 2_147,
            celery_percent: 50,
            request_bytes_max: 3 << 19,
            reply_bytes_max: (1 << 31) - 1,
            txn_operations_max: 128,
            streams_max: u32::MAX,
            connections_max: 100_000,
            ping_every_s: 7_200,
            ping_within_s: 20,
            progress_every_s: 600,
            bcrypt_cost: 10,
        }
    }
}

impl KeySettings {
    #[must_use]
    pub fn store_bytes(&self) -> u64 {
        self.store_mb.saturating_mul(1_000_000)
    }

    /// Returns (name, value, minimum, maximum) for each setting with a valid range.
    pub(super) fn ranges(&self) -> [(&'static str, u64, u64, u64); 11] {
        let maximum = u64::from(u32::MAX);
        [
            ("store_mb", self.store_mb, 1, maximum),
            ("celery_percent", self.celery_percent.into(), 1, 100),
            // A request must fit into a message between nodes.
            ("request_bytes_max", self.request_bytes_max as u64, 1 << 10, 5 << 20),
            ("reply_bytes_max", self.reply_bytes_max as u64, self.request_bytes_max as u64, maximum),
            ("txn_operations_max", self.txn_operations_max as u64, 1, 100_000),
            ("streams_max", self.streams_max.into(), 1, maximum),
            ("connections_max", self.connections_max as u64, 4, maximum),
            ("ping_every_s", self.ping_every_s.into(), 1, maximum),
            ("ping_within_s", self.ping_within_s.into(), 1, maximum),
            ("progress_every_s", self.progress_every_s.into(), 1, maximum),
            ("bcrypt_cost", self.bcrypt_cost.into(), 4, 31),
        ]
    }
}

/// Settings of the executor that each node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ExecutorSettings {
    /// Maximum number of concurrent jobs per node. With 0, the node runs no jobs.
    pub concurrency: u32,
    /// The lease length. If the node fails, its jobs return to their queues after this time.
    #[serde(deserialize_with = "super::units::ms")]
    pub lease_ms: u64,
    /// How long running jobs may take to finish when the node stops, before they are returned to their queues.
    #[serde(deserialize_with = "super::units::ms")]
    pub drain_ms: u64,
}

impl Default for ExecutorSettings {
    fn default() -> Self {
        ExecutorSettings { concurrency: 4, lease_ms: 10_000, drain_ms: 10_000 }
    }
}

/// Resource limits for each process of a handler. Unset limits are inherited from the node's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HandlerLimits {
    /// Address space.
    #[serde(default, deserialize_with = "super::units::mb")]
    pub memory_mb: Option<NonZeroU32>,
    #[serde(default, deserialize_with = "super::units::seconds")]
    pub cpu_seconds: Option<NonZeroU32>,
    /// The size of each file that the process writes.
    #[serde(default, deserialize_with = "super::units::mb")]
    pub file_mb: Option<NonZeroU32>,
    pub open_files: Option<NonZeroU32>,
    /// The total number of processes and threads of the handler's user, including those of other programs.
    pub processes: Option<NonZeroU32>,
}

/// Where the certificates are. See [`crate::certificate`] for the file names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// The certificate directory, relative to the cluster file's directory.
    pub certificates: PathBuf,
    /// A file in that directory with additional authorities. Their certificates may access all keys on the etcd port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_authorities: Option<PathBuf>,
    /// Whether the etcd port also accepts TLS 1.2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub etcd_allow_1_2: bool,
}

impl TlsSettings {
    /// Returns the certificate directory for the cluster file at `path`.
    #[must_use]
    pub fn folder(&self, path: &Path) -> PathBuf {
        path.parent().unwrap_or(Path::new("")).join(&self.certificates)
    }
}
