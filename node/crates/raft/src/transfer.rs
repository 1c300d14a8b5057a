//! Leadership transfer (thesis 3.10).
//!
//! The leader refuses new proposals, waits until the target has its whole log, and then asks the target to campaign
//! immediately. If the target has not become leader within the minimum election timeout, the transfer fails and the
//! leader accepts proposals again. A leader behind a slow link can skip the wait: see [`Raft::hurry_transfer`].
//!
//! Invariants:
//! - Only one transfer runs at a time, and every transfer ends with an outcome.
//! - A node obeys a request to campaign only if it comes from its current leader in its current term. The target cannot
//!   tell whether the transfer has already timed out, so it also obeys a late request within that term. Leadership then
//!   moves late, through an ordinary election.

use crate::{
    Body, Cause, Index, NodeId, Observation, Raft, RoleKind, TransferOutcome,
    node::{Node, Transfer},
    role::{Leader, Role},
};

/// Why a transfer was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferError {
    /// This node is not the leader.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// The target is already the leader.
    AlreadyLeads,
    /// The target is not a voter.
    NoVoter,
    /// The target's disk is damaged.
    Damaged,
    /// See [`Raft::may_lead`].
    Unfit,
    /// Another transfer is in progress.
    UnderWay { target: NodeId },
}

impl Raft {
    /// Starts a leadership transfer. The outcome appears in [`Output::transferred`](crate::Output::transferred).
    ///
    /// # Errors
    /// If the transfer is refused.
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

    /// Asks the target of the current transfer to campaign without waiting for it to catch up. Over a slow link, the
    /// transfer would otherwise time out before the target has acknowledged the whole log.
    ///
    /// As in any election, uncommitted entries may be overwritten. If the target's log is too short to win, its new
    /// term still deposes this leader.
    pub fn hurry_transfer(&mut self) {
        let Raft { node, role: Role::Leader(_) } = self else { return };
        let Some(transfer) = node.transfer.as_mut().filter(|transfer| !transfer.campaign_requested) else { return };
        transfer.campaign_requested = true;
        let target = transfer.target;
        node.send_now(target, Body::TimeoutNow);
    }

    /// Handles the leader's request that we take over.
    pub(crate) fn handle_timeout_now(&mut self, from: NodeId, message: u64) {
        // If our log is empty, the request was meant for a disk that we have lost. Other empty nodes could elect us,
        // which would start a second log.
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
    /// Starts a transfer, unless one is in progress. The target must be an undamaged voter. `asked_for` is true if a
    /// caller requested the transfer and expects its outcome.
    pub(crate) fn begin_transfer(&mut self, target: NodeId, asked_for: bool) {
        if self.transfer.is_none() {
            self.transfer = Some(Transfer { target, since: self.now, campaign_requested: false, asked_for });
            self.observe(Observation::TransferStarted { target, asked_for });
        }
    }

    /// Fails the transfer if it has run for the minimum election timeout.
    pub(crate) fn expire_transfer(&mut self) {
        let limit = u64::from(self.config.election_ticks_min);
        if self.transfer.is_some_and(|transfer| self.now - transfer.since >= limit) {
            self.end_transfer(TransferOutcome::TimedOut);
        }
    }

    /// Ends the transfer in progress, if any, now that `leader` has been elected.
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
