//! The process's memory budget, and how much of it the replicas use.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use raftdeck_raft::GroupId;
use raftdeck_replica::scheduler::Budget;
use raftdeck_shared::{cluster::ClusterFile, system, wire::MB};

/// The budget to use if neither the system nor the settings give a limit.
const DEFAULT_BYTES: u64 = 8_000 * MB;

/// Returns the memory budget: the configured one or the system's limit, whichever is lower.
pub fn budget(cluster: &ClusterFile) -> Budget {
    let set = cluster.memory.budget_mb.map(|mb| mb.saturating_mul(MB));
    Budget::new(set.into_iter().chain(system::memory_limit_bytes()).min().unwrap_or(DEFAULT_BYTES), cluster)
}

/// The memory used by each of this node's replicas.
#[derive(Debug)]
pub struct MemoryByGroup(Vec<AtomicU64>);

impl MemoryByGroup {
    pub fn new(groups: usize) -> MemoryByGroup {
        MemoryByGroup((0..groups).map(|_| AtomicU64::new(0)).collect())
    }

    pub fn set(&self, group: GroupId, bytes: u64) {
        self.0[group.position()].store(bytes, Relaxed);
    }

    /// Returns the memory use of all groups except `own` and group 1, which has no queues.
    pub fn other_groups(&self, own: GroupId) -> impl Iterator<Item = (GroupId, u64)> {
        let others = GroupId::all(self.0.len()).skip(1).filter(move |group| *group != own);
        others.map(|group| (group, self.0[group.position()].load(Relaxed)))
    }
}
