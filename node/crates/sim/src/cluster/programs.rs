//! Supports simulated programs, which are clients of the key-value store that run on a node's machine. Forwards their
//! requests to the leader, and reports their watches.

use std::task::Poll;

use raftdeck_keys::{Op, Reply};
use raftdeck_raft::NodeId;
use raftdeck_replica::{
    group::{self, Applied, Ticket},
    key_summary::summarize_keys,
};
use raftdeck_scenario::messages::Traffic;
use raftdeck_shared::wire::KeysSummary;
use raftdeck_types::LogTime;

use super::{Cluster, EPOCH_MS};
use crate::violation::Violation;

impl Cluster {
    /// Returns the nodes that a node can send messages to, including itself.
    pub(crate) fn reachable_from(&self, node: NodeId) -> Vec<NodeId> {
        let is_reached =
            |to: &NodeId| self.is_up(node) && self.is_up(*to) && !self.network.is_cut(node, *to, Traffic::All);
        self.ids().into_iter().filter(is_reached).collect()
    }

    /// Forwards an operation to the node's leader. Returns `None` if the node knows no leader or cannot reach it.
    pub(crate) fn forward_to_leader(&mut self, node: NodeId, op: Op) -> Result<Option<Ticket>, Violation> {
        let leader = self.replica(node).and_then(|replica| replica.raft().leader());
        let Some(leader) = leader.filter(|leader| self.reachable_from(node).contains(leader)) else { return Ok(None) };
        self.request_for_program(leader, op.into()).map(Some)
    }

    /// Polls for the reply to a forwarded operation. The reply is `None` if the operation was refused.
    pub(crate) fn poll_forwarded_reply(&mut self, ticket: Ticket) -> Poll<Option<Reply>> {
        let Some(outcome) = self.take_outcome(ticket) else { return Poll::Pending };
        Poll::Ready(if let Ok(Applied { reply: group::Reply::Keys(reply), .. }) = outcome {
            Some(*reply)
        } else {
            None
        })
    }

    /// Summarises a node's keys. Returns `None` if the node is down, or if no key was ever written.
    pub(super) fn keys_summary(&self, node: NodeId) -> Option<KeysSummary> {
        let keys = &self.replica(node)?.machine().service().keys;
        let watched = self.watched.get(&node).map_or(&[][..], Vec::as_slice);
        (keys.revision() > 1)
            .then(|| summarize_keys(keys, watched, watched.len(), LogTime(EPOCH_MS + self.now_us / 1000)))
    }
}
