//! Makes the replicas of this node from the cluster file.

use std::sync::Arc;

use raftdeck_host::{
    clock::wall_ms,
    resources::memory::{Budget, Taken},
};
use raftdeck_placement::Steward;
use raftdeck_raft::{Config, GroupId, Membership, NodeId, Restart, StorageId};
use raftdeck_replica::group::{Machine, Replica, Retention, founding::Standing};
use raftdeck_shared::cluster::ClusterFile;
use tokio::{sync::watch, time::Instant};

#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) cluster: Arc<ClusterFile>,
    pub(crate) node: NodeId,
    pub(crate) storage: StorageId,
    pub(crate) started: Instant,
    pub(crate) budget: Budget,
    pub(crate) taken: Taken,
    /// The driver of group 1 publishes it.
    pub(crate) standing: watch::Sender<Standing>,
}

impl Setup {
    pub(crate) fn replica(&self, group: GroupId, bootstrap: Membership, found: Restart, machine: Machine) -> Replica {
        let (ClusterFile { timing, log, nodes, .. }, budget) = (&*self.cluster, &self.budget);
        // The seeds must differ between replicas and between runs of a node, or elections would tie for ever.
        let seed = wall_ms() ^ (group.0 << 56) ^ (self.node.0 << 48) ^ (u64::from(std::process::id()) << 32);
        let mut config = Config {
            heartbeat_ticks: self.ticks(timing.heartbeat_ms),
            election_ticks_min: self.ticks(timing.election_min_ms),
            election_ticks_max: self.ticks(timing.election_max_ms),
            always_wait: timing.always_wait,
            witnesses: nodes.iter().filter(|node| node.joins && group == GroupId::FIRST).map(|node| node.id).collect(),
            ..Config::new(self.node, self.storage, bootstrap, seed)
        };
        config.uncommitted_bytes_max = config.uncommitted_bytes_max.min(budget.uncommitted_bytes());
        let mut replica =
            Replica::new(group, config, found, machine, Retention::new(log.keep_entries, budget.log_bytes()));
        replica.set_memory_limit(self.node, budget.share(group, budget.state_bytes, 0));
        replica
    }

    pub(crate) fn steward(&self, group: GroupId) -> Steward {
        Steward::new(group, self.ticks(self.cluster.timing.election_min_ms).into())
    }

    fn ticks(&self, ms: u64) -> u32 {
        u32::try_from(ms.div_ceil(self.cluster.timing.tick_ms)).unwrap_or(u32::MAX)
    }
}
