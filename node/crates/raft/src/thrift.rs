//! Thrifty replication: a busy leader sends new entries at once only to the voters that it needs for a majority.
//!
//! The other voters, the *spares*, get them with the next tick: in one message, for one flush of their disk. A spare that then
//! answers before a needed voter takes its place. So a voter that stalls delays a commit by at most one tick. To the rest of
//! Raft, this is a network that delays some messages. A linearizable read on a spare waits for that tick, too.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use crate::{
    Index, NodeId, Sending, majority,
    node::Node,
    role::{Leader, Thrift},
};

/// A leader is busy if it has appended and committed at least this many entries within one tick. With slow links or disks it never is.
const BUSY_ENTRIES: u64 = 2;

impl Leader {
    /// Makes all entries due for the spares, and decides whether the next ones wait.
    pub(crate) fn release_to_spares(&mut self, node: &Node) {
        let is_busy = node.commit.0 >= self.thrift.due.0 + BUSY_ENTRIES;
        self.thrift = Thrift { due: node.log.last().0, is_busy };
    }

    /// Returns the followers whose entries can wait for the next tick.
    pub(crate) fn spares(&self, node: &Node) -> Vec<NodeId> {
        let membership = node.membership();
        if !self.thrift.is_busy || membership.is_joint() || node.transfer.is_some() {
            return Vec::new();
        }
        let replicating =
            |voter| self.counted(node, voter).filter(|progress| progress.sending() == Sending::Replicating);
        let stored = |voter| -> Option<Index> {
            if voter == node.id() { Some(node.log.durable()) } else { Some(replicating(voter)?.matched()) }
        };
        let mut voters = Vec::from_iter(membership.voters.iter().copied());
        voters.sort_by_key(|voter| (Reverse(stored(*voter)), *voter != node.id()));
        let was_sent_all_due =
            |voter: &NodeId| replicating(*voter).is_some_and(|progress| progress.next() > self.thrift.due);
        voters.into_iter().skip(majority(membership.voters.len())).filter(was_sent_all_due).collect()
    }
}
