//! The metrics that etcd's alert rules and dashboards use, under etcd's names. They cover group 1, which has the keys.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::DescriptorEncoder,
    metrics::MetricType::{self, Counter, Gauge},
};
use raftdeck_platform::telemetry::{
    calls::{self, Method},
    latency::Histogram,
};
use raftdeck_raft::NodeId;
use raftdeck_shared::wire::NodeStatus;

use super::out::{Labels, MetricsWriter};
use crate::{context::GroupContext, handle::RequestError};

/// The etcd-compatible metrics. `calls` is served on every port, the other fields only on the etcd client port.
#[derive(Debug, Default)]
pub(super) struct EtcdMetrics {
    calls: Vec<(String, Method<Histogram>)>,
    /// Each counter's or gauge's type, name, help text and value.
    scalars: Vec<(MetricType, &'static str, &'static str, u64)>,
    /// Each histogram's name, help text and values.
    times: Vec<(&'static str, &'static str, Histogram)>,
    /// Each peer's ID, connection failures and round-trip times.
    peers: Vec<(String, u64, Histogram)>,
}

impl EtcdMetrics {
    /// Collects the metrics. `watches` is only given on the etcd client port. Without it, we only collect `calls`.
    pub(super) async fn collect(
        context: &GroupContext,
        status: &NodeStatus,
        watches: Option<usize>,
    ) -> Result<EtcdMetrics, RequestError> {
        let counts = &context.observer.counts;
        let latencies = &context.latencies;
        let links = &context.links;
        let Some(watches) = watches else {
            return Ok(EtcdMetrics { calls: counts.calls.all(), ..EtcdMetrics::default() });
        };
        let query = context.handle.query(|replica, _| {
            let keys = &replica.machine().service().keys;
            let [revision, compacted] = [keys.revision(), keys.compacted().max(0)].map(i64::cast_unsigned);
            [
                keys.bytes(),
                replica.memory_use().limit.saturating_add(keys.absent_bytes()),
                keys.len() as u64,
                revision,
                compacted,
            ]
        });
        let [bytes, memory, keys, revision, compacted] = query.await?;
        // The second of the node's counters counts failed proposals.
        let (_, _, failed) = counts.all()[1];
        let quota = context.effective_file().keys.store_bytes().min(memory);
        let scalars = vec![
            (Gauge, "etcd_server_has_leader", "Whether the node knows a leader", (status.leader != 0).into()),
            (Gauge, "etcd_server_is_leader", "Whether the node leads", (status.leader == status.node).into()),
            (
                Counter,
                "etcd_server_leader_changes_seen",
                "Changes to another leader of group 1",
                counts.first_leader_changes(),
            ),
            (
                Counter,
                "etcd_server_proposals_failed",
                "Operations that failed or have an unknown outcome because leadership was lost",
                failed,
            ),
            (Counter, "etcd_server_proposals_committed", "The last committed entry of the log", status.commit),
            (Counter, "etcd_server_proposals_applied", "The last applied entry of the log", status.applied),
            (
                Gauge,
                "etcd_server_proposals_pending",
                "Entries that are not committed yet",
                status.last.saturating_sub(status.commit),
            ),
            (
                Gauge,
                "etcd_server_quota_backend_bytes",
                "The size limit of the store, or what the memory budget allows if that is less",
                quota,
            ),
            (Gauge, "etcd_mvcc_db_total_size_in_bytes", "The size of the keys and their history", bytes),
            (
                Gauge,
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Equal to the total size, because there is nothing to defragment",
                bytes,
            ),
            (Gauge, "etcd_debugging_mvcc_keys_total", "Coordination keys", keys),
            (Gauge, "etcd_debugging_mvcc_watcher_total", "Watches on this node", watches as u64),
            (Gauge, "etcd_debugging_mvcc_current_revision", "The revision of the last change of a key", revision),
            (Gauge, "etcd_debugging_mvcc_compact_revision", "The revision of the last compaction", compacted),
        ];
        let times = vec![
            (
                "etcd_disk_wal_fsync_duration_seconds",
                "How long writes of the log take, with their fsync",
                latencies.fsync.histogram(),
            ),
            (
                "etcd_disk_backend_commit_duration_seconds",
                "How long writes of the state database take",
                latencies.state_write.histogram(),
            ),
        ];
        let peers = status.peers.iter().map(|peer| NodeId(peer.node));
        let peers =
            peers.map(|peer| (format!("{:x}", peer.0), links.failures(peer), links.round_trips(peer))).collect();
        Ok(EtcdMetrics { calls: counts.calls.all(), scalars, times, peers })
    }
}

fn labels<'a>(path: &'a str, code: Option<&'a str>) -> Labels<'a> {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let method_labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", calls::kind(path))];
    code.map(|code| ("grpc_code", code)).into_iter().chain(method_labels).collect()
}

impl Collector for EtcdMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = MetricsWriter(encoder);
        let began = self.calls.iter().map(|(path, method)| (labels(path, None), method.began as f64));
        out.family(Counter, "grpc_server_started", "Calls of etcd clients that have begun", began)?;
        let ended = self.calls.iter().flat_map(|(path, method)| {
            method.ended.iter().map(|(code, count)| (labels(path, Some(code)), *count as f64))
        });
        out.family(Counter, "grpc_server_handled", "Calls of etcd clients that have ended", ended)?;
        let times = self.calls.iter().map(|(path, method)| (labels(path, None), &method.times));
        out.histograms("grpc_server_handling_seconds", "How long calls of etcd clients take", times)?;
        self.scalars
            .iter()
            .try_for_each(|(kind, name, help, value)| out.family(*kind, name, help, [(Vec::new(), *value as f64)]))?;
        self.times.iter().try_for_each(|(name, help, times)| out.histograms(name, help, [(Vec::new(), times)]))?;
        if self.peers.is_empty() {
            return Ok(());
        }
        let failures = self.peers.iter().map(|(id, failures, _)| (vec![("To", &**id)], *failures as f64));
        out.family(
            Counter,
            "etcd_network_peer_sent_failures",
            "Attempts to connect to another node that have failed",
            failures,
        )?;
        let trips = self.peers.iter().map(|(id, _, trips)| (vec![("To", &**id)], trips));
        out.histograms("etcd_network_peer_round_trip_time_seconds", "Round trip of a heartbeat to a follower", trips)
    }
}
