//! Makes the replicas of this node from the cluster file.

use std::sync::Arc;

use raftdeck_jobs::{Jobs, limits::LIVE_BYTES_MAX};
use raftdeck_placement::{Steward, Table, Zone};
use raftdeck_raft::{Config, GroupId, Membership, NodeId, Restart, StorageId};
use raftdeck_shared::cluster::ClusterFile;
use tokio::{sync::watch, time::Instant};

use crate::{
    group::{Machine, Replica, Retention, State, founding::Standing},
    observe::wall_ms,
};

/// The share of the memory that live jobs may take. The rest is for the log, messages, caches and the programs of jobs.
const LIVE_PERCENT: u64 = 40;

#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) cluster: Arc<ClusterFile>,
    pub(crate) node: NodeId,
    pub(crate) storage: StorageId,
    pub(crate) started: Instant,
    /// The driver of group 1 publishes it.
    pub(crate) standing: watch::Sender<Standing>,
}

impl Setup {
    pub(crate) fn replica(
        &self,
        group: GroupId,
        bootstrap: Membership,
        found: Restart,
        mut machine: Machine,
    ) -> Replica {
        let ClusterFile { timing, log, groups, nodes, .. } = &*self.cluster;
        // The replicas of a node share its memory evenly.
        let replicas_here = (groups.count * groups.replicas).div_ceil(nodes.len()).min(groups.count);
        let live_bytes_max =
            raftdeck_shared::system::memory_limit_bytes().map_or(LIVE_BYTES_MAX, |bytes| bytes / 100 * LIVE_PERCENT);
        machine.take_settings(&State {
            jobs: Jobs::with_live_bytes_max(live_bytes_max / replicas_here as u64),
            ..State::default()
        });
        // The seeds must differ between replicas and between runs of a node, or elections would tie for ever.
        let seed = wall_ms() ^ (group.0 << 56) ^ (self.node.0 << 48) ^ (u64::from(std::process::id()) << 32);
        let config = Config {
            heartbeat_ticks: self.ticks(timing.heartbeat_ms),
            election_ticks_min: self.ticks(timing.election_min_ms),
            election_ticks_max: self.ticks(timing.election_max_ms),
            always_wait: timing.always_wait,
            witnesses: nodes.iter().filter(|node| node.joins && group == GroupId::FIRST).map(|node| node.id).collect(),
            ..Config::new(self.node, self.storage, bootstrap, seed)
        };
        Replica::new(group, config, found, machine, Retention::new(log.keep_entries, log.keep_bytes / replicas_here))
    }

    pub(crate) fn steward(&self, group: GroupId) -> Steward {
        Steward::new(group, self.ticks(self.cluster.timing.election_min_ms).into())
    }

    fn ticks(&self, ms: u64) -> u32 {
        u32::try_from(ms.div_ceil(self.cluster.timing.tick_ms)).unwrap_or(u32::MAX)
    }
}

/// Places the groups of a new cluster on its founders, each of which computes the same table.
pub(crate) fn first_table(cluster: &ClusterFile) -> Result<Table, raftdeck_placement::Refusal> {
    let founders = cluster.founders().map(|node| (node.id, zone(&node.zone))).collect();
    Table::new(&founders, cluster.groups.count, cluster.groups.replicas)
}

pub(crate) fn zone(name: &str) -> Zone {
    Zone(raftdeck_machine::digest(&name))
}
