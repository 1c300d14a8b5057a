//! Divides the memory budget of a node.
//!
//! | part | share |
//! |---|---|
//! | the program, connections, messages | 64 MB, or a quarter of a small budget |
//! | logs | 3/32: twice what they keep, and what is not committed yet |
//! | pages of the state databases | 1/32 |
//! | jobs and keys | 7/16 of the rest |
//!
//! Jobs and keys get less than half of the rest for two reasons: a replica holds two states while it installs a
//! snapshot, and a full group may exceed its limit by a sixteenth. `group::memory` enforces the limit.

use raftdeck_placement::Table;
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_shared::{cluster::ClusterFile, wire::MB};

use crate::storage::STATE_CACHE_BYTES_MAX;

/// Memory reserved for the program itself, its connections and its messages.
const BINARY_BYTES: u64 = 64 * MB;

/// Room for two of the largest entries, so that one can be sent while the other is written.
const UNCOMMITTED_BYTES_MIN: u64 = 8 << 20;

/// The bounds of [`Budget::held_bytes`].
const HELD_BYTES_MIN: u64 = 4 << 20;
const HELD_BYTES_MAX: u64 = 64 << 20;

/// A node's memory budget of `bytes`, and how it is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    pub bytes: u64,
    /// Memory for the jobs and keys of all groups.
    pub state_bytes: u64,
    /// Memory for the entries that all logs keep after compaction.
    log_bytes: u64,
    /// Maximum size of the key-value store.
    store_bytes: u64,
    groups: u64,
    /// The number of replicas per node when they are spread evenly.
    pub replicas: u64,
}

impl Budget {
    pub fn new(bytes: u64, ClusterFile { groups, nodes, log, keys, .. }: &ClusterFile) -> Budget {
        // The eighth is for the logs (3/32) and the page caches (1/32). See the table above.
        let rest = bytes - BINARY_BYTES.min(bytes / 4) - bytes / 8;
        Budget {
            bytes,
            state_bytes: rest / 16 * 7,
            log_bytes: (log.keep_bytes as u64).min(bytes / 32),
            store_bytes: keys.store_bytes(),
            groups: groups.count as u64,
            replicas: (groups.count * groups.replicas).div_ceil(nodes.len().max(1)).clamp(1, groups.count) as u64,
        }
    }

    /// Returns a group's share of a node's `state_bytes`. Every node has group 1, which holds the keys. The remainder
    /// is divided by the average number of other replicas per node, or by `replica_count` if the node holds more than
    /// that.
    pub fn share(&self, group: GroupId, state_bytes: u64, replica_count: usize) -> u64 {
        let keys = (state_bytes / 4).min(self.store_bytes + self.store_bytes / 4);
        match self.groups {
            1 => state_bytes,
            _ if group == GroupId::FIRST => keys,
            _ => (state_bytes - keys) / self.replicas_with_jobs().max(replica_count as u64),
        }
    }

    /// Returns a group's memory limit on `member`, as seen from the node `own`. The more replicas the member holds, the
    /// smaller the limit. `others` lists the memory that the other groups with queues use on `own`.
    pub(super) fn limit_by_table(
        &self,
        table: &Table,
        (group, own): (GroupId, NodeId),
        (member, state_bytes): (NodeId, u64),
        others: &[(GroupId, u64)],
    ) -> u64 {
        // Count the member's replicas, apart from group 1.
        let replica_count = table.groups().values().skip(1).filter(|row| row.uses(member)).count();
        let share = self.share(group, state_bytes, replica_count);
        if group == GroupId::FIRST {
            return share;
        }
        // Another group only lends us memory if it has the same members as we do, and neither group is moving.
        let stable_members = |group| Some(&table.groups().get(&group).filter(|row| row.moving.is_none())?.replicas);
        let members = stable_members(group).filter(|members| members.contains(&own));
        let lends = |other| members.is_some() && stable_members(other) == members;
        share_with_loans(share, others.iter().map(|&(other, bytes)| (bytes, lends(other))))
    }

    /// Returns the replicas with jobs per node when they are spread evenly. With several groups, group 1 has no jobs.
    pub fn replicas_with_jobs(&self) -> u64 {
        self.replicas.min(self.groups - 1).max(1)
    }

    /// Returns how many bytes one replica's log keeps.
    pub fn log_bytes(&self) -> usize {
        (self.log_bytes / self.replicas) as usize
    }

    /// The size at which the log of one replica is compacted.
    pub fn log_bytes_max(&self) -> usize {
        2 * self.log_bytes()
    }

    /// Returns the total size of a node's logs at which they are compacted.
    pub fn all_logs_bytes_max(&self) -> u64 {
        2 * self.log_bytes
    }

    /// Returns the maximum size of one replica's uncommitted entries.
    pub fn uncommitted_bytes(&self) -> usize {
        (self.bytes / 32 / self.replicas).max(UNCOMMITTED_BYTES_MIN) as usize
    }

    /// Returns how many bytes of requests backpressure may hold for one replica. They count as messages in the budget.
    pub(super) fn held_bytes(&self) -> usize {
        (self.bytes / 8 / self.replicas).clamp(HELD_BYTES_MIN, HELD_BYTES_MAX) as usize
    }

    /// Returns the size of one state database's page cache.
    pub fn cache_bytes(&self) -> u64 {
        (self.bytes / 32 / self.replicas).min(STATE_CACHE_BYTES_MAX)
    }
}

/// Returns the limit of a group with queues: its own share plus what it can borrow from the unused shares of other
/// groups. Every group keeps a quarter of its share for itself.
///
/// `others` lists each other group's memory use and whether it lends. Only groups with the same members lend to each
/// other, because only then can every leader see all the loans.
fn share_with_loans(share: u64, others: impl Iterator<Item = (u64, bool)>) -> u64 {
    let reserved = share / 4;
    // Add up all shares, and subtract what the other groups use or reserve. A lender reserves a quarter of its share,
    // and any other group reserves all of it.
    let mut shares = share;
    let mut taken = 0;
    for (bytes, lends) in others {
        shares += share;
        taken += bytes.max(if lends { reserved } else { share });
    }
    shares.saturating_sub(taken).max(reserved)
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::cluster::{GroupSettings, NodeEntry};

    use super::*;

    fn budget(bytes: u64, count: usize, nodes: usize) -> Budget {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        let (nodes, groups) = (vec![NodeEntry::new(1, address, address); nodes], GroupSettings::default());
        Budget::new(bytes, &ClusterFile { nodes, groups: GroupSettings { count, ..groups }, ..ClusterFile::default() })
    }

    #[test]
    fn two_states_fit_beside_logs_and_caches() {
        for bytes in [128 << 20, 512 << 20, 2 << 30, 1 << 40] {
            for (groups, nodes) in [(1, 1), (1, 5), (2, 3), (16, 3), (16, 8), (64, 63)] {
                let budget = budget(bytes, groups, nodes);
                let share = |group| budget.share(GroupId(group), budget.state_bytes, 0);
                let states = share(1) + share(2) * budget.replicas.min(budget.groups - 1);
                let others = budget.replicas * (3 * budget.log_bytes() as u64 + budget.cache_bytes());
                assert!(2 * (states + states / 16) + others + BINARY_BYTES.min(bytes / 4) <= bytes, "{budget:?}");
            }
        }
    }

    #[test]
    fn a_group_gets_what_others_leave() {
        assert_eq!(share_with_loans(100, [(0, true), (40, true)].into_iter()), 235);
        assert_eq!(share_with_loans(100, [(235, true), (40, true)].into_iter()), 25, "a full neighbour stops no queue");
        assert_eq!(share_with_loans(100, [(0, false), (0, true)].into_iter()), 175);
        assert_eq!(
            share_with_loans(100, [(150, false), (0, true)].into_iter()),
            125,
            "one that is moving keeps its loan"
        );
    }

    #[test]
    fn the_manual_has_the_limits_of_usual_budgets() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operations/capacity.md"))
                .unwrap();
        for (name, bytes) in [("256 MiB", 256 << 20), ("512 MiB", 512 << 20), ("2 GiB", 2 << 30), ("8 GiB", 8 << 30)] {
            let row = format!("| {name} | {} MB |", budget(bytes, 1, 3).state_bytes / MB);
            assert!(manual.contains(&row), "{row}");
        }
    }
}
