//! Transfer of leadership (thesis 3.10).
//!
//! The leader refuses new proposals, waits until the target has its whole log, and then asks the target to campaign at
//! once. If the target does not lead within the shortest election timeout, the transfer has failed and the leader
//! accepts proposals again. A leader behind a slow link skips the wait, see [`Raft::hurry_transfer`].
//!
//! Invariants:
//! - there is one transfer at a time, and every transfer ends with an outcome;
//! - a node campaigns on request only in the term and by the leader of the request: a request that arrives in a later
//!   term is ignored. A request that arrives late in its own term, after the transfer has failed, is obeyed, because
//!   the target cannot know. Leadership then moves late, by an election like any other.

use crate::{
    Body, Cause, Index, NodeId, Observation, Raft, RoleKind, TransferOutcome,
    node::{Node, Transfer},
    role::{Leader, Role},
};

/// Why a transfer was not begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferError {
    /// This node does not lead.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// The target leads already.
    AlreadyLeads,
    /// The target has no vote.
    NoVoter,
    /// The target's disk is damaged.
    Damaged,
    /// See [`Raft::may_lead`].
    Unfit,
    /// Another transfer is in flight.
    UnderWay { target: NodeId },
}

impl Raft {
    /// Begins to transfer leadership. The outcome appears in [`Output::transferred`](crate::Output::transferred).
    ///
    /// # Errors
    /// If the transfer was not begun.
    pub fn transfer(&mut self, target: NodeId) -> Result<(), TransferError> {
        let known = self.leader();
        let Raft { node, role: Role::Leader(leader) } = self else {
            return Err(TransferError::NotLeader { leader: known });
        };
        if target == node.id() {
            return Err(TransferError::AlreadyLeads);
        }
        if let Some(Transfer { target, .. }) = node.transfer {
            return Err(TransferError::UnderWay { target });
        }
        match leader.followers.get(&target) {
            Some(progress) if progress.is_damaged() => return Err(TransferError::Damaged),
            Some(_) if leader.may_hand_over(node, target) => {}
            Some(_) if node.membership().voters.contains(&target) => return Err(TransferError::Unfit),
            Some(_) | None => return Err(TransferError::NoVoter),
        }
        node.begin_transfer(target, true);
        Ok(())
    }

    /// Asks the target of the transfer in flight to campaign now. Over a slow link, the transfer would time out before the target
    /// has acknowledged the whole log.
    ///
    /// Entries that are not committed may be overwritten, as in any election. If the target's log is too short to win, its new term
    /// still deposes this leader.
    pub fn hurry_transfer(&mut self) {
        let Raft { node, role: Role::Leader(_) } = self else { return };
        let Some(transfer) = node.transfer.as_mut().filter(|transfer| !transfer.campaign_requested) else { return };
        transfer.campaign_requested = true;
        let target = transfer.target;
        node.send_now(target, Body::TimeoutNow);
    }

    /// The leader asks this node to take over.
    pub(crate) fn handle_timeout_now(&mut self, from: NodeId, message: u64) {
        // With an empty log, the request was meant for a lost disk. Other empty nodes would elect this one, and found a second log.
        let has_log = self.node.log.last().0 > Index(0);
        if self.role() == RoleKind::Follower && self.leader() == Some(from) && has_log && self.may_lead(self.id()) {
            self.start_campaign(Cause::TransferAsked { from, message }, true);
        }
    }
}

impl Leader {
    /// Asks the target to campaign as soon as it has the whole log.
    pub(crate) fn continue_transfer(&mut self, node: &mut Node) {
        let Some(transfer) = node.transfer.as_mut().filter(|transfer| !transfer.campaign_requested) else { return };
        let target = transfer.target;
        if self.followers.get(&target).is_some_and(|progress| progress.matched() == node.log.last().0) {
            transfer.campaign_requested = true;
            node.send_now(target, Body::TimeoutNow);
        }
    }
}

impl Node {
    /// Begins a transfer to a voter whose disk is whole, unless one is in flight.
    pub(crate) fn begin_transfer(&mut self, target: NodeId, asked_for: bool) {
        if self.transfer.is_none() {
            self.transfer = Some(Transfer { target, since: self.now, campaign_requested: false, asked_for });
            self.observe(Observation::TransferStarted { target, asked_for });
        }
    }

    /// Ends a transfer that has lasted for the shortest election timeout.
    pub(crate) fn expire_transfer(&mut self) {
        let limit = u64::from(self.config.election_ticks_min);
        if self.transfer.is_some_and(|transfer| self.now - transfer.since >= limit) {
            self.end_transfer(TransferOutcome::TimedOut);
        }
    }

    /// A node leads a new term, which ends any transfer.
    pub(crate) fn end_transfer_to(&mut self, leader: NodeId) {
        let Some(Transfer { target, .. }) = self.transfer else { return };
        self.end_transfer(if target == leader {
            TransferOutcome::Done { term: self.term() }
        } else {
            TransferOutcome::OtherLeads { leader }
        });
    }

    fn end_transfer(&mut self, outcome: TransferOutcome) {
        if let Some(Transfer { target, asked_for, .. }) = self.transfer.take() {
            self.observe(Observation::TransferEnded { target, outcome });
            if asked_for {
                self.output.transferred = Some(outcome);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_leader::TestLeader;

    #[test]
    fn an_append_that_the_target_has_lost_is_sent_again_before_the_transfer_times_out() {
        // n3 has not acknowledged the leader's first entry.
        let mut leader = TestLeader::new();
        leader.raft.transfer(NodeId(3)).unwrap();
        loop {
            leader.raft.tick();
            leader.answer(3, 3, 0);
            let output = leader.raft.take_output();
            assert_eq!(output.transferred, None);
            if output.send_now.iter().any(|sent| sent.to == NodeId(3) && matches!(sent.body, Body::Append { .. })) {
                break;
            }
        }
    }
}
