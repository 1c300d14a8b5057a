//! Thrifty replication: a busy leader sends new entries immediately only to the voters that it needs for a majority.
//!
//! The other voters, the *spares*, get the entries at the next tick, batched into one message and one disk flush. If a
//! spare then overtakes one of the needed voters, they swap places, so a stalled voter delays a commit by at most one
//! tick. To the rest of Raft, this looks like a network that delays some messages. A linearizable read on a spare also
//! waits for that tick.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use crate::{
    Index, NodeId, Sending, majority,
    node::Node,
    role::{Leader, ThriftyReplication},
};

/// A leader is busy if it both appends and commits at least this many entries within one tick. A leader with slow links
/// or disks cannot commit that quickly, so it never counts as busy.
const BUSY_ENTRIES: u64 = 2;

impl Leader {
    /// Releases all entries so far to the spares, and decides whether to hold back new entries until the next tick.
    pub(crate) fn release_to_spares(&mut self, node: &Node) {
        // `due` was our last index at the previous tick, so any commits beyond it are of entries appended since then.
        let is_busy = node.commit.0 >= self.thrift.due.0 + BUSY_ENTRIES;
        self.thrift = ThriftyReplication { due: node.log.last().0, is_busy };
    }

    /// Returns the followers whose entries can wait for the next tick.
    pub(crate) fn spares(&self, node: &Node) -> Vec<NodeId> {
        let membership = node.membership();
        if !self.thrift.is_busy || membership.is_joint() || node.transfer.is_some() {
            return Vec::new();
        }
        let replicating =
            |voter| self.progress_if_counted(node, voter).filter(|progress| progress.sending() == Sending::Replicating);
        let stored = |voter| -> Option<Index> {
            if voter == node.id() { Some(node.log.durable()) } else { Some(replicating(voter)?.matched()) }
        };
        // Sort the voters by how much they have stored, with ourselves first on a tie. The first ones form the
        // majority. Each of the others is a spare, provided that we have sent it all entries from before the last tick.
        let mut voters = Vec::from_iter(membership.voters.iter().copied());
        voters.sort_by_key(|voter| (Reverse(stored(*voter)), *voter != node.id()));
        let was_sent_all_due =
            |voter: &NodeId| replicating(*voter).is_some_and(|progress| progress.next() > self.thrift.due);
        voters.into_iter().skip(majority(membership.voters.len())).filter(was_sent_all_due).collect()
    }
}
