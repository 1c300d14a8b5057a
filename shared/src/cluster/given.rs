//! Settings that a node takes from its command line or environment instead of the cluster file. The names correspond:
//!
//! | cluster file | command line | environment |
//! |---|---|---|
//! | `enable_faults = true` | `--enable-faults` | `RAFTDECK_ENABLE_FAULTS=true` |
//! | `tick_ms = 20` under `[timing]` | `--timing-tick-ms 20` | `RAFTDECK_TIMING_TICK_MS=20` |
//! | `metrics = "127.0.0.1:7301"` of a node | `--metrics 127.0.0.1:7301` | `RAFTDECK_METRICS=127.0.0.1:7301` |
//!
//! Anything that other nodes or clients must know, such as node addresses, can only be set in the file.

use toml::{Table, Value};

use super::ClusterFile;

/// The option name, value placeholder and help text of each setting. A switch needs no value.
pub const SETTINGS: [(&str, &str, &str); 30] = [
    ("listen-api", "IP:PORT", "Bind the API port to this address instead of the advertised one"),
    ("listen-peer", "IP:PORT", "Bind the peer port to this address instead of the advertised one"),
    ("listen-etcd", "IP:PORT", "Bind the etcd port to this address instead of the advertised one"),
    ("listen-http", "IP:PORT", "Bind the HTTP port to this address instead of the advertised one"),
    ("metrics", "IP:PORT", "Serve metrics and health over HTTP"),
    ("tls-certificates", "DIR", "Encrypt all ports except --metrics, with the certificates in this directory"),
    ("allow-remote", SWITCH, "Without TLS, allow addresses that other machines can reach"),
    ("allow-plaintext", SWITCH, "Accept that anyone who can reach a port has full access"),
    ("enable-faults", SWITCH, "Allow fault injection through the API"),
    ("executor-concurrency", "N", "Run at most this many jobs at a time"),
    ("executor-lease-ms", "MS", "Let this node's job leases expire after this long without a heartbeat"),
    ("executor-drain-ms", "MS", "When the node stops, let running jobs finish for this long"),
    ("disk-free-min-mb", "MB", "Report low disk space below this threshold"),
    ("disk-scrub-mb-per-s", "MB", "Check this much of the stored records each second; 0 turns scrubbing off"),
    ("cpu-threads", "N", "Run groups and connections on this many threads"),
    ("memory-budget-mb", "MB", "Use at most this much memory for jobs, keys, logs and caches"),
    ("jobs-keep-finished", "N", "Keep at most this many finished jobs that have not failed"),
    ("jobs-keep-finished-per", "cluster|group", "Count the finished jobs of all groups together, or of each"),
    ("jobs-keep-finished-days", "DAYS", "Keep finished jobs that have not failed for this long"),
    ("jobs-keep-failed-days", "DAYS", "Delete failed jobs after this long, instead of keeping them"),
    ("keys-keep-changes", "N", "Keep older versions of keys for this many changes"),
    ("keys-keep-for-s", "SECONDS", "Keep older versions of keys for this long instead"),
    ("keys-store-mb", "MB", "Limit the total size of keys and their history"),
    ("log-keep-entries", "N", "Keep this many entries for a node that lags; beyond, it may get a snapshot"),
    ("log-keep-bytes", "BYTES", "Keep up to this many bytes of entries for a node that lags"),
    ("timing-tick-ms", "MS", "Set the resolution of the intervals below"),
    ("timing-heartbeat-ms", "MS", "Send heartbeats at this interval"),
    ("timing-election-min-ms", "MS", "Wait for a leader at least this long before an election"),
    ("timing-election-max-ms", "MS", "Wait for a leader at most this long before an election"),
    ("timing-always-wait", SWITCH, "Wait for the election timeout even if the leader's process has exited"),
];

/// The placeholder for the value of a boolean setting.
pub const SWITCH: &str = "true|false";

/// The tables in the cluster file that hold settings.
const TABLES: [&str; 10] = ["tls", "groups", "timing", "log", "disk", "memory", "cpu", "jobs", "keys", "executor"];

/// The settings that belong to a node's own `[[nodes]]` entry.
const NODE_SETTINGS: [&str; 5] = ["listen-api", "listen-peer", "listen-etcd", "listen-http", "metrics"];

/// A setting from the command line or the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Given {
    /// One of [`SETTINGS`].
    pub option: &'static str,
    /// Where the setting came from, for error messages: `--metrics` or `RAFTDECK_METRICS`.
    pub origin: String,
    pub value: String,
}

impl Given {
    /// Reads one of [`SETTINGS`] from the environment. An empty variable counts as unset.
    #[must_use]
    pub fn from_environment(option: &'static str) -> Option<Given> {
        let origin = format!("RAFTDECK_{}", option.to_uppercase().replace('-', "_"));
        let value = std::env::var(&origin).ok().filter(|value| !value.is_empty())?;
        Some(Given { option, origin, value })
    }

    /// Returns the setting's table and key in the cluster file.
    fn table_and_key(&self) -> (Option<&'static str>, String) {
        let in_table = self.option.split_once('-').filter(|(table, _)| TABLES.contains(table));
        let (table, name) = in_table.map_or((None, self.option), |(table, name)| (Some(table), name));
        (table, name.replace('-', "_"))
    }

    /// Returns true if `keys` is the path of this setting in the cluster file.
    pub(super) fn is_at(&self, keys: &[&str]) -> bool {
        let (table, name) = self.table_and_key();
        let table = if NODE_SETTINGS.contains(&self.option) { Some("nodes") } else { table };
        keys.last() == Some(&name.as_str()) && table.is_none_or(|table| keys.first() == Some(&table))
    }

    /// Returns a copy of `file` with this setting applied for `node`.
    ///
    /// # Errors
    /// The value has the wrong type.
    pub(super) fn set(&self, file: &ClusterFile, node: &str) -> Result<ClusterFile, String> {
        let (table, name) = self.table_and_key();
        let node = file.node(node).map(|node| i64::try_from(node.id.0).unwrap_or(i64::MAX));
        // Puts `value` into a copy of the file and parses the result, which checks the value's type.
        let read = |value: Value| {
            // Round-trip through text, to avoid compiling a second serializer and deserializer for all settings.
            let mut all: Table = file.to_toml().parse().expect("a cluster file is a table");
            let target = if NODE_SETTINGS.contains(&self.option) {
                let nodes = all.get_mut("nodes").and_then(Value::as_array_mut).into_iter().flatten();
                nodes.filter_map(Value::as_table_mut).find(|entry| entry["id"].as_integer() == node)
            } else if let Some(table) = table {
                all.entry(table).or_insert_with(|| Table::new().into()).as_table_mut()
            } else {
                Some(&mut all)
            };
            if let Some(target) = target {
                target.insert(name.clone(), value);
            }
            ClusterFile::from_toml_unchecked(&all.to_string()).map_err(|error| error.message().trim().to_owned())
        };
        // Try the value as a string first, because it is unquoted and a path may look like a number.
        let text = read(Value::String(self.value.clone()));
        match self.value.parse() {
            Ok(value) => text.or_else(|_| read(value)),
            Err(_) => text,
        }
    }
}
