//! Validates the cluster file beyond what its types enforce. Each error points to the line of the offending setting.

use std::{collections::BTreeSet, path::Path};

use toml::de::DeTable;

use super::{
    ALLOWS_REMOTE, Address, ClusterFile, ClusterFileError, Given, GroupSettings, NODES_MAX, NodeEntry, Timing,
    check_handler_name, check_name, location::line_in,
};
use crate::groups::GROUPS_MAX;

/// Maximum number of queues under `[jobs.queues]`. Each queue costs another pass over the finished jobs.
const QUEUE_RULES_MAX: usize = 64;

/// The minimum memory budget. With less, a node could not hold one bulk submission in addition to its own code.
const BUDGET_MB_MIN: u64 = 64;

/// The maximum drain time. No attempt runs longer than a day.
const DRAIN_MS_MAX: u64 = 86_400_000;

/// Collects the errors in one file.
struct Mistakes<'a> {
    path: &'a Path,
    text: &'a str,
    parsed: &'a DeTable<'a>,
    given: &'a [Given],
    found: Vec<ClusterFileError>,
}

impl Mistakes<'_> {
    /// Records an error in `table`, blaming the first of the `candidates` that was set explicitly.
    fn add(&mut self, table: &[&str], candidates: &[&str], message: String) {
        let settings = Vec::from_iter(candidates.iter().map(|key| [table, &[key]].concat()));
        if let Some(given) = settings.iter().find_map(|keys| self.given.iter().find(|given| given.is_at(keys))) {
            return self.found.push(ClusterFileError::of_setting(given, message));
        }
        let line =
            settings.iter().map(Vec::as_slice).chain([table]).find_map(|keys| line_in(self.parsed, self.text, keys));
        self.found.push(ClusterFileError { path: self.path.to_owned(), line, message });
    }
}

impl ClusterFile {
    /// Returns the rule violations in a file that parsed successfully. `parsed` is the table that `self` was built
    /// from.
    pub(super) fn mistakes(
        &self,
        path: &Path,
        text: &str,
        parsed: &DeTable<'_>,
        given: &[Given],
    ) -> Vec<ClusterFileError> {
        let mut mistakes = Mistakes { path, text, parsed, given, found: Vec::new() };
        if let Err(message) = check_name("cluster_id", &self.cluster_id) {
            mistakes.add(&[], &["cluster_id"], message);
        }
        self.check_nodes(&mut mistakes);
        self.check_settings(&mut mistakes);
        mistakes.found
    }

    /// Returns the first error in settings that did not come from a file.
    pub(super) fn mistake_in_settings(&self) -> Option<String> {
        let empty = DeTable::parse_recoverable("").0;
        let mut mistakes =
            Mistakes { path: Path::new(""), text: "", parsed: empty.get_ref(), given: &[], found: Vec::new() };
        self.check_settings(&mut mistakes);
        mistakes.found.into_iter().next().map(|mistake| mistake.message)
    }

    fn check_nodes(&self, mistakes: &mut Mistakes<'_>) {
        if self.nodes.is_empty() || self.nodes.len() > NODES_MAX {
            let message = format!("{} nodes: a cluster has 1 to {NODES_MAX}", self.nodes.len());
            mistakes.add(&["nodes"], &[&NODES_MAX.to_string()], message);
        }
        let mut ids = BTreeSet::new();
        let mut names = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let mut report = |key: &str, message: String| mistakes.add(&["nodes", &index.to_string()], &[key], message);
            if !ids.insert(node.id) {
                report("id", format!("node id {} is used twice", node.id.0));
            } else if !names.insert(&node.name) {
                report("name", format!("node name {:?} is used twice", node.name));
            }
            self.check_addresses(node, &mut addresses, &mut report);
        }
    }

    /// Checks a node's addresses. `addresses` accumulates those of the nodes checked so far.
    fn check_addresses<'a>(
        &self,
        node: &'a NodeEntry,
        addresses: &mut BTreeSet<&'a Address>,
        report: &mut impl FnMut(&str, String),
    ) {
        let ports = [
            ("api", Some(&node.api), "listen_api", node.listen_api),
            ("peer", Some(&node.peer), "listen_peer", node.listen_peer),
            ("etcd", node.etcd.as_ref(), "listen_etcd", node.listen_etcd),
            ("http", node.http.as_ref(), "listen_http", node.listen_http),
            ("metrics", None, "metrics", node.metrics),
        ];
        // Check that the node does not bind two ports to the same address. A port binds its `listen_` address if it has
        // one, and otherwise its advertised address.
        let mut bound = BTreeSet::new();
        for (key, address, listen_key, listen) in ports {
            if let Some(address) = address
                && !addresses.insert(address)
            {
                report(key, format!("address {address} is used twice"));
            }
            let socket = address.and_then(Address::socket);
            for (key, socket) in [(key, socket), (listen_key, listen)] {
                if let Some(remote) = socket.filter(|socket| !self.is_remote_allowed() && !socket.ip().is_loopback()) {
                    report(key, format!("address {remote} is not loopback; {ALLOWS_REMOTE}"));
                }
            }
            if listen.is_none() {
                bound.extend(socket);
            }
        }
        for (_, _, listen_key, listen) in ports {
            if let Some(listen) = listen
                && !bound.insert(listen)
            {
                report(listen_key, format!("address {listen} is used twice"));
            }
        }
    }

    fn check_settings(&self, mistakes: &mut Mistakes<'_>) {
        let Timing { tick_ms, heartbeat_ms, election_min_ms, election_max_ms, always_wait: _, message_delay_ms } =
            self.timing;
        if tick_ms == 0 || heartbeat_ms < tick_ms {
            mistakes.add(
                &["timing"],
                &["tick_ms", "heartbeat_ms"],
                format!("timing: tick {tick_ms} ms must be 1 ms to heartbeat_ms ({heartbeat_ms})"),
            );
        }
        if election_min_ms < 3 * heartbeat_ms || election_max_ms <= election_min_ms {
            let message = format!(
                "timing: election {election_min_ms}..{election_max_ms} ms must start at 3 heartbeats or more ({} ms) and be a range",
                3 * heartbeat_ms
            );
            let candidates = match election_max_ms <= election_min_ms {
                true => &["election_max_ms", "election_min_ms"],
                false => &["election_min_ms", "heartbeat_ms"],
            };
            mistakes.add(&["timing"], candidates, message);
        }
        // An election takes two round trips.
        let delay_max_ms = election_min_ms / 4;
        if message_delay_ms > delay_max_ms {
            mistakes.add(
                &["timing"],
                &["message_delay_ms"],
                format!("timing: message_delay_ms is {message_delay_ms}, the limit is {delay_max_ms} (a quarter of election_min_ms)"),
            );
        }
        if self.log.keep_entries == 0 {
            mistakes.add(
                &["log"],
                &["keep_entries"],
                "keep_entries = 0: a follower that lags by one entry would need a snapshot".into(),
            );
        }
        if self.log.keep_bytes < 1 << 10 {
            mistakes.add(&["log"], &["keep_bytes"], format!("keep_bytes {}: 1024 or more", self.log.keep_bytes));
        }
        if let Some(mb) = self.memory.budget_mb.filter(|mb| *mb < BUDGET_MB_MIN) {
            mistakes.add(
                &["memory"],
                &["budget_mb"],
                format!("expected budget_mb of {BUDGET_MB_MIN} or more, got {mb}"),
            );
        }
        if self.jobs.keep_finished == 0 || self.jobs.keep_finished_days == 0 {
            let key = if self.jobs.keep_finished == 0 { "keep_finished" } else { "keep_finished_days" };
            mistakes.add(&["jobs"], &[key], format!("{key} = 0: the result of a job could not be read"));
        }
        if self.jobs.keep_finished_mb == Some(0) {
            mistakes.add(&["jobs"], &["keep_finished_mb"], "expected keep_finished_mb of 1 or more, got 0".into());
        }
        if self.jobs.keep_failed_days == Some(0) {
            mistakes.add(&["jobs"], &["keep_failed_days"], "expected keep_failed_days of 1 or more, got 0".into());
        }
        if self.jobs.queues.len() > QUEUE_RULES_MAX {
            mistakes.add(
                &["jobs"],
                &["queues"],
                format!("{} queues under [jobs.queues], the limit is {QUEUE_RULES_MAX}", self.jobs.queues.len()),
            );
        }
        for (name, queue) in &self.jobs.queues {
            let key = if queue.keep_finished == Some(0) { "keep_finished" } else { "keep_finished_days" };
            if let Err(invalid) = raftdeck_types::check_queue_name(name) {
                mistakes.add(&["jobs", "queues"], &[name], invalid.to_string());
            } else if queue.keep_finished == Some(0) || queue.keep_finished_days == Some(0) {
                mistakes.add(
                    &["jobs", "queues", name],
                    &[key],
                    format!("queue {name}: expected keep_finished and keep_finished_days of 1 or more, got 0"),
                );
            } else if queue.keep_failed_days == Some(0) {
                mistakes.add(
                    &["jobs", "queues", name],
                    &["keep_failed_days"],
                    format!("queue {name}: expected keep_failed_days of 1 or more, got 0"),
                );
            }
        }
        let GroupSettings { count, replicas, replace_after_s } = self.groups;
        for (name, value, maximum) in [
            ("count", count, GROUPS_MAX),
            ("replicas", replicas, 9),
            ("replace_after_s", replace_after_s as usize, 31_536_000),
        ] {
            if !(1..=maximum).contains(&value) {
                mistakes.add(&["groups"], &[name], format!("groups: expected {name} from 1 to {maximum}, got {value}"));
            }
        }
        for (name, value, minimum, maximum) in self.keys.ranges() {
            if !(minimum..=maximum).contains(&value) {
                mistakes.add(
                    &["keys"],
                    &[name],
                    format!("keys: expected {name} from {minimum} to {maximum}, got {value}"),
                );
            }
        }
        if self.keys.token_ttl_s == 0 {
            mistakes.add(&["keys"], &["token_ttl_s"], "expected token_ttl_s of 1 or more, got 0".into());
        }
        if self.keys.keep_changes == 0 {
            mistakes.add(
                &["keys"],
                &["keep_changes"],
                "keep_changes = 0: a watch could not continue after a short interruption".into(),
            );
        }
        if !(1_000..=3_600_000).contains(&self.executor.lease_ms) {
            mistakes.add(&["executor"], &["lease_ms"], format!("lease_ms {}: 1000 to 3600000", self.executor.lease_ms));
        }
        if self.executor.drain_ms > DRAIN_MS_MAX {
            mistakes.add(
                &["executor"],
                &["drain_ms"],
                format!("drain_ms is {}, the limit is {DRAIN_MS_MAX}", self.executor.drain_ms),
            );
        }
        for name in self.handlers.keys() {
            if let Err(message) = check_handler_name(name) {
                mistakes.add(&["handlers"], &[name], message);
            }
        }
    }
}
