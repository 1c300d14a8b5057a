//! Tracks whether the members have memory for more jobs and keys.
//!
//! Every member holds the whole state, so the leader uses the smallest limit. Each node reports its limit when it
//! connects. The log only counts to the extent that it is oversized because this node's state database is behind.
//!
//! Jobs and keys are each guaranteed a sixteenth of the limit, so that a full queue cannot block locks. A member that
//! has been down since the leader started does not lower the limit.

use std::collections::BTreeMap;

use raftdeck_raft::{NodeId, Raft};

/// The state's internal overhead counts for at most 1/`OVERHEAD_SHARE` of the limit. Users cannot free that memory, so
/// it must not be able to block a group permanently.
pub(super) const OVERHEAD_SHARE: u64 = 4;

/// A group's memory use, and the limit of the member with the least memory.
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

    /// Describes the memory use, naming the node and, if given, the largest consumer.
    #[must_use]
    pub fn describe(&self, node: impl std::fmt::Display, holder: Option<&str>) -> String {
        let [mb, limit] = [self.bytes, self.limit].map(|bytes| bytes as f64 / 1e6);
        let holder = holder.map(|holder| format!("; {holder}")).unwrap_or_default();
        format!(
            "jobs and keys take {mb:.1} MB of memory, the limit by the memory budget of {node} is {limit:.1} MB{holder}"
        )
    }
}

/// Each node's memory limit for this group's state, in bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryLimits(BTreeMap<NodeId, u64>);

impl MemoryLimits {
    pub(super) fn set(&mut self, node: NodeId, bytes: u64) {
        self.0.insert(node, bytes);
    }

    /// Returns the smallest limit among this node and the members, and the node that has it.
    pub(super) fn smallest(&self, raft: &Raft) -> (u64, NodeId) {
        let members = self.0.iter().filter(|(node, _)| **node == raft.id() || raft.membership().contains(**node));
        members.map(|(node, bytes)| (*bytes, *node)).min().unwrap_or((u64::MAX, raft.id()))
    }
}
