//! Defines the node's metrics and collects their values. `config/` has alert rules and a dashboard for them.
//!
//! Metrics with an etcd equivalent start with `raftdeck_server`, `raftdeck_disk` or `raftdeck_network`, and have the
//! same meaning as in etcd.

use std::{
    fmt,
    time::{Instant, UNIX_EPOCH},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, prometheus_text::encode},
    metrics::MetricType,
    registry::Registry,
};
use raftdeck_diagnosis::capacity::Capacity;
use raftdeck_jobs::{JobState, Name};
use raftdeck_platform::telemetry::latency::Histogram;
use raftdeck_raft::NodeId;
use raftdeck_replica::status::HANDLERS_MAX;
use raftdeck_shared::{
    cluster_time,
    wire::Shortfall,
    wire::{GroupStatus, LinkState, Memory, NodeStatus, Role, Standing},
};

use super::{
    Source,
    etcd::EtcdMetrics,
    out::{Labels, MetricsWriter},
    process,
};
use crate::{context::GroupContext, handle::RequestError};

/// The queue label for the total of all queues without their own series. It is not a valid queue name.
const OTHER_QUEUES: &str = "(others)";

#[derive(Debug)]
struct Scrape {
    status: NodeStatus,
    /// The node's counters: name, help text and value.
    counts: [(&'static str, &'static str, u64); 5],
    /// The key-value store's gauges: name, help text and value.
    keys: [(&'static str, &'static str, f64); 4],
    fsync: Histogram,
    commit: Histogram,
    /// Each peer's name, whether it is connected, and its round-trip times.
    peers: Vec<(String, bool, Histogram)>,
    led: Vec<LedGroup>,
    capacities: Vec<Capacity>,
    certificate_expires: Option<f64>,
}

/// Job statistics for a group that this node leads.
#[derive(Debug)]
struct LedGroup {
    /// The `group` label, if there are several groups.
    group: Option<String>,
    status: NodeStatus,
    /// The number of completed and failed attempts, per queue and handler.
    ended: Vec<(Name, Name, [u64; 2])>,
}

impl LedGroup {
    async fn collect(context: &GroupContext, status: NodeStatus) -> Result<LedGroup, RequestError> {
        let queues: Vec<Name> = status.queues.iter().map(|queue| queue.name.as_str().into()).collect();
        let query = move |jobs: &raftdeck_jobs::Jobs| {
            let statistics = queues.iter().flat_map(|queue| {
                let statistics = jobs.statistics(queue, cluster_time::unix_ms(), HANDLERS_MAX).into_iter();
                statistics.map(|statistics| (queue.clone(), statistics.handler, statistics.ever))
            });
            statistics.collect()
        };
        let ended = context.handle.query(move |replica, _| query(&replica.machine().service().jobs)).await?;
        Ok(LedGroup { group: (context.handles.len() > 1).then(|| context.group.0.to_string()), status, ended })
    }

    fn labels<'a>(&'a self, queue: &'a str, others: &[(&'static str, &'a str)]) -> Labels<'a> {
        let group = self.group.as_deref().map(|group| ("group", group));
        [&[("queue", queue)], others, group.as_slice()].concat()
    }
}

/// Returns the metrics in the Prometheus text format. If `watches` is given, includes all the etcd-compatible metrics.
///
/// # Errors
/// The node is stopping.
pub(super) async fn text(Source { groups, tls }: &Source, watches: Option<usize>) -> Result<String, RequestError> {
    let context = &groups[0];
    let mut led = Vec::new();
    context.problems.first_scrape.get_or_init(Instant::now);
    let status = context.status().await?;
    if status.role() == Role::Leader {
        led.push(LedGroup::collect(context, status.clone()).await?);
    }
    // Group 1 was handled above. Add the other groups that this node leads.
    for (context, own) in groups.iter().zip(&status.groups).skip(1) {
        if own.leader == status.node {
            led.push(LedGroup::collect(context, context.status().await?).await?);
        }
    }
    let keys = context.handle.query(|replica, _| {
        let keys = &replica.machine().service().keys;
        [
            ("raftdeck_keys", "Coordination keys", keys.len() as f64),
            ("raftdeck_keys_revision", "The revision of the last change of a key", keys.revision() as f64),
            ("raftdeck_keys_bytes", "The size of the keys and their history", keys.bytes() as f64),
            ("raftdeck_keys_leases", "Leases of keys", keys.lease_count() as f64),
        ]
    });
    let keys = keys.await?;
    let peers = status.peers.iter().map(|peer| {
        let is_up = peer.link() == LinkState::Up;
        (context.book.name_of(NodeId(peer.node)), is_up, context.links.round_trips(NodeId(peer.node)))
    });
    let etcd_metrics = EtcdMetrics::collect(context, &status, watches).await?;
    let scrape = Scrape {
        counts: context.observer.counts.all(),
        keys,
        fsync: context.latencies.fsync.histogram(),
        commit: context.latencies.commit.histogram(),
        peers: peers.collect(),
        led,
        capacities: context.problems.capacities().clone(),
        certificate_expires: tls
            .as_ref()
            .and_then(|tls| Some(tls.expires().duration_since(UNIX_EPOCH).ok()?.as_secs_f64())),
        status,
    };
    let mut registry = Registry::default();
    let mut text = String::new();
    registry.register_collector(Box::new(scrape));
    registry.register_collector(Box::new(etcd_metrics));
    encode(&mut text, &registry).expect("writing to a string cannot fail");
    Ok(text)
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = MetricsWriter(encoder);
        self.server(&mut out)?;
        self.disk_and_network(&mut out)?;
        self.keys.iter().try_for_each(|(name, help, value)| out.gauge(name, help, *value))?;
        self.memory(&mut out)?;
        super::problems::write(&self.status, &mut out)?;
        super::problems::write_capacities(&self.capacities, &mut out)?;
        self.groups(&mut out)?;
        self.jobs(&mut out)?;
        for (name, help, kind, value) in process::statistics() {
            out.family(kind, name, help, [(Vec::new(), value)])?;
        }
        Ok(())
    }
}

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}

fn lacks_data(standing: Standing) -> bool {
    matches!(standing, Standing::Resyncing | Standing::Empty | Standing::Halted)
}

impl Scrape {
    fn server(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let status = &self.status;
        let leads = status.role() == Role::Leader;
        let about = vec![("cluster", &*status.cluster_id), ("node", &*status.name), ("version", &*status.version)];
        out.gauges("raftdeck_build_info", "The node and its release", [(about, 1.0)])?;
        out.gauge("raftdeck_server_has_leader", "Whether the node knows a leader", flag(status.leader != 0))?;
        out.gauge("raftdeck_server_is_leader", "Whether the node leads", flag(leads))?;
        out.gauge("raftdeck_server_term", "The term", status.term as f64)?;
        for (name, help, count) in self.counts {
            out.counter(name, help, count)?;
        }
        out.counter("raftdeck_server_proposals_committed", "The last committed entry of the log", status.commit)?;
        out.counter("raftdeck_server_proposals_applied", "The last applied entry of the log", status.applied)?;
        let pending = status.last.saturating_sub(status.commit) as f64;
        out.gauge("raftdeck_server_proposals_pending", "Entries that are not committed yet", pending)?;
        out.gauge(
            "raftdeck_server_damaged",
            "Whether the disk lost data, and is being resynced",
            flag(lacks_data(status.standing())),
        )?;
        let ahead = status.clock_ahead_ms as f64 / 1000.0;
        out.gauge("raftdeck_server_clock_ahead_seconds", "How far the clock is ahead of those of a majority", ahead)?;
        out.gauge(
            "raftdeck_faults_active",
            "Faults that were injected and have not ended",
            status.faults.len() as f64,
        )?;
        out.gauge("raftdeck_executor_jobs", "Jobs that the node runs", status.executing as f64)?;
        out.gauge(
            "raftdeck_backup_last_complete_timestamp_seconds",
            "When the last complete backup was stored; 0 if there is none",
            status.last_backup_ms as f64 / 1000.0,
        )?;
        let expires = self.certificate_expires.map(|at| (Vec::new(), at));
        out.gauges("raftdeck_certificate_expires_timestamp_seconds", "When the node's certificate expires", expires)?;
        if leads {
            let lags =
                self.peers.iter().zip(&status.peers).map(|((name, ..), peer)| {
                    (vec![("to", &**name)], status.last.saturating_sub(peer.match_index) as f64)
                });
            out.gauges("raftdeck_server_follower_lag_entries", "Entries that a follower does not have yet", lags)?;
            let reachable = self.reachable(&status.voters, &status.shortfalls);
            let learners = status.membership.iter().flat_map(|membership| &membership.learners);
            let awaited = learners.filter(|learner| learner.promote && !status.voters.contains(&learner.node)).count();
            let help = "Members that have a vote, or get one once they have caught up";
            out.gauge("raftdeck_server_voters", help, (status.voters.len() + awaited) as f64)?;
            out.gauge(
                "raftdeck_server_voters_reached",
                "Members with a vote that the leader reaches, and that could help to commit a submit",
                reachable as f64,
            )?;
        }
        Ok(())
    }

    fn memory(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let budget = self.status.memory.unwrap_or_default().budget_bytes;
        out.gauge("raftdeck_memory_budget_bytes", "The memory that the node may use", budget as f64)?;
        let lines = |figure: fn(Memory) -> u64| {
            self.led.iter().map(move |led| {
                let labels = Vec::from_iter(led.group.as_deref().map(|group| ("group", group)));
                (labels, figure(led.status.memory.unwrap_or_default()) as f64)
            })
        };
        out.gauges(
            "raftdeck_memory_used_bytes",
            "Memory of jobs and keys, by the leader",
            lines(|memory| memory.used_bytes),
        )?;
        let help = "Memory limit for jobs and keys, beyond which new ones are refused";
        out.gauges("raftdeck_memory_limit_bytes", help, lines(|memory| memory.limit_bytes))
    }

    fn disk_and_network(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let disk = self.status.disk_space.unwrap_or_default();
        out.gauge("raftdeck_disk_free_bytes", "Free space of the disk", disk.free_bytes as f64)?;
        let limit = "Free space below which the node reports a low disk";
        out.gauge("raftdeck_disk_free_limit_bytes", limit, disk.limit_bytes as f64)?;
        let fsync = "How long writes of the log take, with their fsync";
        out.histograms("raftdeck_disk_wal_fsync_duration_seconds", fsync, [(Vec::new(), &self.fsync)])?;
        let commit = "How long entries take from their proposal to their commit, on the leader";
        out.histograms("raftdeck_server_commit_duration_seconds", commit, [(Vec::new(), &self.commit)])?;
        let up = self.peers.iter().map(|(name, is_up, _)| (vec![("to", &**name)], flag(*is_up)));
        out.gauges("raftdeck_network_peer_up", "Whether the connection to another node is open", up)?;
        let trips = self.peers.iter().map(|(name, _, trips)| (vec![("to", &**name)], trips));
        let help = "Round trip of a heartbeat to a follower, measured by the leader once a second";
        out.histograms("raftdeck_network_peer_round_trip_time_seconds", help, trips)
    }

    /// Returns how many of `nodes` are reachable and have no shortfall, counting this node too.
    fn reachable(&self, nodes: &[u64], shortfalls: &[Shortfall]) -> usize {
        let is_short = |node: &u64| shortfalls.iter().any(|shortfall| shortfall.node == *node);
        let peers = self.status.peers.iter().filter(|peer| peer.link() == LinkState::Up).map(|peer| peer.node);
        peers.chain([self.status.node]).filter(|node| nodes.contains(node) && !is_short(node)).count()
    }

    /// Writes a series for each of this node's replicas, if there are several groups.
    fn groups(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let node = self.status.node;
        let own = self.status.groups.iter().filter(|group| group.replicas.contains(&node));
        let own: Vec<_> = own.map(|group| (group.id.to_string(), group)).collect();
        let mut gauge = |name, help, value: &dyn Fn(&GroupStatus) -> f64| {
            out.gauges(name, help, own.iter().map(|(id, group)| (vec![("group", &**id)], value(group))))
        };
        gauge("raftdeck_group_has_leader", "Whether the replica knows a leader", &|g| flag(g.leader != 0))?;
        gauge("raftdeck_group_is_leader", "Whether the replica leads", &|g| flag(g.leader == node))?;
        gauge("raftdeck_group_term", "The term", &|g| g.term as f64)?;
        gauge("raftdeck_group_commit_index", "The last committed entry of the log", &|g| g.commit as f64)?;
        gauge("raftdeck_group_damaged", "Whether the replica is being resynced", &|g| flag(lacks_data(g.standing())))?;
        gauge("raftdeck_group_moving", "Whether a replica of the group is moving", &|g| flag(g.moving.is_some()))?;
        gauge("raftdeck_group_replicas", "Replicas of the group", &|g| g.replicas.len() as f64)?;
        gauge("raftdeck_group_replicas_reached", "Replicas with a vote that the node reaches", &|g| {
            let voting = Vec::from_iter(g.replicas.iter().copied().filter(|node| g.voters.contains(node)));
            self.reachable(&voting, &g.shortfalls) as f64
        })
    }

    /// Writes the job metrics of the groups that this node leads, per queue and handler.
    fn jobs(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let [mut states, mut ended, mut waits, mut runs, mut waiting]: [Vec<(Labels<'_>, f64)>; 5] = Default::default();
        let seconds = |ms: u64| ms as f64 / 1000.0;
        for led in &self.led {
            let queues = led.status.queues.iter().map(|queue| (&*queue.name, queue));
            for (name, queue) in queues.chain(led.status.other_queues.iter().map(|others| (OTHER_QUEUES, others))) {
                let line =
                    |state: JobState| (led.labels(name, &[("state", state.as_str())]), queue.count(state) as f64);
                states.extend(JobState::ALL.map(line));
                for statistics in &queue.handlers {
                    let handler = ("handler", &*statistics.handler);
                    let line = |percentile, ms| (led.labels(name, &[handler, ("percentile", percentile)]), seconds(ms));
                    waits.extend([line("50", statistics.wait_p50_ms), line("99", statistics.wait_p99_ms)]);
                    runs.extend([line("50", statistics.run_p50_ms), line("99", statistics.run_p99_ms)]);
                    let since = statistics.waiting_since_ms.map_or(0, |since| led.status.at_ms.saturating_sub(since));
                    waiting.push((led.labels(name, &[handler]), seconds(since)));
                }
            }
            for (queue, handler, [completed, failed]) in &led.ended {
                let labels =
                    |outcome| led.labels(queue.as_str(), &[("handler", handler.as_str()), ("outcome", outcome)]);
                ended.extend([(labels("completed"), *completed as f64), (labels("failed"), *failed as f64)]);
            }
        }
        out.gauges("raftdeck_jobs", "Jobs in each state", states)?;
        out.family(MetricType::Counter, "raftdeck_job_attempts", "Attempts that ended, by their outcome", ended)?;
        out.gauges(
            "raftdeck_job_wait_seconds",
            "How long jobs waited for a worker, in this minute and the one before",
            waits,
        )?;
        out.gauges("raftdeck_job_run_seconds", "How long attempts ran, in this minute and the one before", runs)?;
        out.gauges(
            "raftdeck_job_oldest_waiting_seconds",
            "How long the oldest of the jobs that are next in line has waited",
            waiting,
        )
    }
}
