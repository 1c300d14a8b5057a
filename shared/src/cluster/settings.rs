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
    #[serde(deserialize_with = "super::units::ms")]
    pub tick_ms: u64,
    /// Interval of the leader's heartbeats.
    #[serde(deserialize_with = "super::units::ms")]
    pub heartbeat_ms: u64,
    /// Shortest election timeout: a follower that hears no leader for a random time between this ...
    #[serde(deserialize_with = "super::units::ms")]
    pub election_min_ms: u64,
    /// ... and this becomes a candidate.
    #[serde(deserialize_with = "super::units::ms")]
    pub election_max_ms: u64,
    /// Followers wait for their election timeout even if the leader's process has ended. Otherwise they ask for votes soon.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub always_wait: bool,
    /// Every message to another node takes so much longer, so that one can watch it travel. The default is 0.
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
    /// Stretches a time limit that suits the default timing, by as much as the election timeout is longer. A cluster that always
    /// waits is slow for a demonstration, not because of its network. Delayed messages add two round trips.
    #[must_use]
    pub fn stretch(&self, limit: Duration) -> Duration {
        let default_ms = Timing::default().election_max_ms;
        let ms = if self.always_wait { default_ms } else { self.election_max_ms.clamp(default_ms, 1000 * default_ms) };
        limit * ms as u32 / default_ms as u32 + Duration::from_millis(self.message_delay_ms.saturating_mul(4))
    }

    /// Slow timers with fast messages, for the files of earlier releases. A demonstration uses [`Timing::slow_motion`].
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

    /// The timers of [`Timing::slow`], and slow messages as well. A heartbeat is answered before the next one leaves.
    #[must_use]
    pub fn slow_motion() -> Timing {
        Timing { heartbeat_ms: 900, message_delay_ms: 400, ..Timing::slow() }
    }

    /// Whether messages are delayed for a demonstration.
    #[must_use]
    pub fn is_slow_motion(&self) -> bool {
        self.message_delay_ms > 0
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
    #[serde(deserialize_with = "super::units::bytes")]
    pub keep_bytes: usize,
}

impl Default for LogSettings {
    fn default() -> Self {
        LogSettings { keep_entries: 10_000, keep_bytes: 64 << 20 }
    }
}

/// How much disk space stays free, and how fast stored records are checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiskSettings {
    /// A node with less free space is low on disk space, in megabytes. `None`: 2 % of the disk, but 200 to 1000 MB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "super::units::mb")]
    pub free_min_mb: Option<u64>,
    /// The rate at which a node scrubs its stored records, in megabytes a second; 0 turns that off. `None`: 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "super::units::mb")]
    pub scrub_mb_per_s: Option<u64>,
}

impl DiskSettings {
    /// The rate of scrubbing, with its default.
    #[must_use]
    pub fn scrub_bytes_per_s(&self) -> u64 {
        self.scrub_mb_per_s.unwrap_or(2).saturating_mul(crate::wire::MB)
    }
}

/// How much memory a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MemorySettings {
    /// For jobs, keys, logs and caches together, in megabytes. `None`: the limit of its control group, or the memory of the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "super::units::mb")]
    pub budget_mb: Option<u64>,
}

/// How many cores a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CpuSettings {
    /// For groups and connections. `None`: half of the cores, at most 16. The others are for the threads that write to the disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub threads: Option<std::num::NonZeroU8>,
}

impl CpuSettings {
    /// The setting, or its default on this machine.
    #[must_use]
    pub fn threads(&self) -> usize {
        let usual = || std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 16));
        self.threads.map_or_else(usual, |threads| threads.get().into())
    }
}

/// How long finished jobs are kept. These are [settings of the cluster](super::ClusterSettings).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct JobSettings {
    /// If there are more finished jobs, those that finished first are deleted.
    pub keep_finished: u64,
    /// What `keep_finished` counts for. `None`: the cluster, unless the data comes from release 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_finished_per: Option<RetentionScope>,
    /// A finished job is deleted after this time.
    #[serde(deserialize_with = "super::units::days")]
    pub keep_finished_days: u32,
    /// The disk space of each node for finished jobs. Beyond it, the oldest completed jobs are deleted first, and then failed ones.
    /// `None`: a share of the disks that covers only completed jobs of queues without their own retention, or no limit for data from before release 0.6.0.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "super::units::mb")]
    pub keep_finished_mb: Option<u64>,
    /// Queues whose finished jobs are counted and kept apart from all others.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub queues: BTreeMap<String, QueueSettings>,
}

/// What [`JobSettings::keep_finished`] counts for, if there are several groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RetentionScope {
    /// All groups together keep that many finished jobs.
    Cluster,
    /// Each group keeps that many.
    Group,
}

/// How long the finished jobs of one queue are kept. A missing value is that of [`JobSettings`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueueSettings {
    pub keep_finished: Option<u64>,
    #[serde(default, deserialize_with = "super::units::days")]
    pub keep_finished_days: Option<u32>,
}

impl Default for JobSettings {
    fn default() -> Self {
        JobSettings {
            keep_finished: 1_000_000,
            keep_finished_per: None,
            keep_finished_days: 7,
            keep_finished_mb: None,
            queues: BTreeMap::new(),
        }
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
    #[serde(deserialize_with = "super::units::seconds")]
    pub replace_after_s: u32,
    /// Refuses a session that names no group. The libraries of release 0.2.0 learn the number of groups from that refusal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sessions_need_group: bool,
}

impl Default for GroupSettings {
    fn default() -> Self {
        GroupSettings { count: 1, replicas: 3, replace_after_s: 300, sessions_need_group: false }
    }
}

/// Settings of the coordination store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct KeySettings {
    /// So many changes can still be read and watched; when there are twice as many, the older ones are compacted.
    pub keep_changes: u64,
    /// A token of etcd's Auth service expires when it was not used for so long.
    #[serde(deserialize_with = "super::units::seconds")]
    pub token_ttl_s: u32,
    /// Instead of `keep_changes`: changes can be read and watched for this long. 0 is off.
    #[serde(deserialize_with = "super::units::seconds")]
    pub keep_for_s: u32,
    /// With so many keys and changes, new ones are refused. The memory budget may allow less.
    #[serde(deserialize_with = "super::units::mb")]
    pub store_mb: u64,
    /// The part of `store_mb`, and of the memory for keys, that Celery's results may take.
    pub celery_percent: u32,
    #[serde(deserialize_with = "super::units::bytes")]
    pub request_bytes_max: usize,
    #[serde(deserialize_with = "super::units::bytes")]
    pub reply_bytes_max: usize,
    /// Most comparisons, or operations of a branch, in a transaction.
    pub txn_operations_max: usize,
    /// Most open calls of a connection to the port for clients of etcd.
    pub streams_max: u32,
    /// Most connections to that port that have calls. The limit of open files may allow less.
    pub connections_max: usize,
    /// A silent connection to that port gets a ping after this time ...
    #[serde(deserialize_with = "super::units::seconds")]
    pub ping_every_s: u32,
    /// ... and is closed unless it answers within this one.
    #[serde(deserialize_with = "super::units::seconds")]
    pub ping_within_s: u32,
    /// A watch that asks for it gets a progress notification at this interval.
    #[serde(deserialize_with = "super::units::seconds")]
    pub progress_every_s: u32,
    /// A login takes two to the power of this many rounds.
    pub bcrypt_cost: u32,
}

/// The limits are etcd's.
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

    /// Each setting with a range: its name, its value, and the least and the greatest one.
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
    /// Most jobs that one node runs at the same time; 0 runs none.
    pub concurrency: u32,
    /// Length of the node's leases: the jobs of a node that fails return after this time.
    #[serde(deserialize_with = "super::units::ms")]
    pub lease_ms: u64,
    /// When the node stops, running jobs have this time to finish. The others are given back.
    #[serde(deserialize_with = "super::units::ms")]
    pub drain_ms: u64,
    /// Most bytes of a program's output that become the job's result: the last ones.
    #[serde(deserialize_with = "super::units::bytes")]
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
    #[serde(default, deserialize_with = "super::units::mb")]
    pub memory_mb: Option<NonZeroU32>,
    #[serde(default, deserialize_with = "super::units::seconds")]
    pub cpu_seconds: Option<NonZeroU32>,
    /// Size of each file that it writes.
    #[serde(default, deserialize_with = "super::units::mb")]
    pub file_mb: Option<NonZeroU32>,
    pub open_files: Option<NonZeroU32>,
    /// Processes and threads of its user, together with all others of that user.
    pub processes: Option<NonZeroU32>,
}

/// Where the certificates are. The names of the files are in [`crate::certificate`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// Their folder, relative to that of the cluster file.
    pub certificates: PathBuf,
    /// A file in that folder, with authorities whose certificates may use all keys at the port for clients of etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_authorities: Option<PathBuf>,
    /// Whether that port also speaks TLS 1.2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub etcd_allow_1_2: bool,
}

impl TlsSettings {
    /// The folder of the certificates for the cluster file at `path`.
    #[must_use]
    pub fn folder(&self, path: &Path) -> PathBuf {
        path.parent().unwrap_or(Path::new("")).join(&self.certificates)
    }
}
