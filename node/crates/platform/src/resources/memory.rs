//! The memory of this process: its budget, and what its replicas take.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use raftdeck_raft::GroupId;
use raftdeck_replica::scheduler::Budget;
use raftdeck_shared::{cluster::ClusterFile, system, wire::MB};

/// The budget if neither the system nor a setting names one.
const DEFAULT_BYTES: u64 = 8_000 * MB;

/// The setting, or what the system allows if that is less.
pub fn budget(cluster: &ClusterFile) -> Budget {
    let set = cluster.memory.budget_mb.map(|mb| mb.saturating_mul(MB));
    Budget::new(set.into_iter().chain(system::memory_limit_bytes()).min().unwrap_or(DEFAULT_BYTES), cluster)
}

/// What the replicas of this node take.
#[derive(Debug)]
pub struct Taken(Vec<AtomicU64>);

impl Taken {
    pub fn new(groups: usize) -> Taken {
        Taken((0..groups).map(|_| AtomicU64::new(0)).collect())
    }

    pub fn set(&self, group: GroupId, bytes: u64) {
        self.0[group.position()].store(bytes, Relaxed);
    }

    /// The groups with queues other than this one.
    pub fn beside(&self, own: GroupId) -> impl Iterator<Item = (GroupId, u64)> {
        let others = GroupId::all(self.0.len()).skip(1).filter(move |group| *group != own);
        others.map(|group| (group, self.0[group.position()].load(Relaxed)))
    }
}
