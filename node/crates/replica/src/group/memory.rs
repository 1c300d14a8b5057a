//! Whether the members have memory for more jobs and keys.
//!
//! Every member holds the whole state, so the leader goes by the one with the least memory. Each node names its limit when it
//! connects. The log counts only as far as it is too long because this node's own state database is behind.

use std::collections::BTreeMap;

use raftdeck_raft::{NodeId, Raft};

/// What the state keeps within its own bounds counts for at most one part in so many of the limit. No user can free it, so it
/// must not be able to stop a group for good.
pub(super) const OVERHEAD_SHARE: u64 = 4;

/// The memory that a group takes, and the limit of its smallest member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    pub bytes: u64,
    pub limit: u64,
    pub node: NodeId,
}

impl MemoryUse {
    #[must_use]
    pub fn reaches_percent(&self, percent: u64) -> bool {
        u128::from(self.bytes) * 100 >= u128::from(self.limit) * u128::from(percent)
    }

    /// Describes it with the name of the node, and with who holds the most.
    #[must_use]
    pub fn describe(&self, node: impl std::fmt::Display, holder: Option<&str>) -> String {
        let [mb, limit] = [self.bytes, self.limit].map(|bytes| bytes as f64 / 1e6);
        let holder = holder.map(|holder| format!("; {holder}")).unwrap_or_default();
        format!(
            "jobs and keys take {mb:.1} MB of memory, the limit by the memory budget of {node} is {limit:.1} MB{holder}"
        )
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemoryLimits(BTreeMap<NodeId, u64>);

impl MemoryLimits {
    pub(super) fn set(&mut self, node: NodeId, bytes: u64) {
        self.0.insert(node, bytes);
    }

    /// The smallest limit among this node and the members, and whose it is.
    pub(super) fn smallest(&self, raft: &Raft) -> (u64, NodeId) {
        let members = self.0.iter().filter(|(node, _)| **node == raft.id() || raft.membership().contains(**node));
        members.map(|(node, bytes)| (*bytes, *node)).min().unwrap_or((u64::MAX, raft.id()))
    }
}
