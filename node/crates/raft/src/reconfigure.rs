//! Membership changes, both those that a caller requests and those that the leader makes on its own.
//!
//! Invariants:
//! - Only one change runs at a time. None starts while the current membership is uncommitted or joint (thesis 4.1).
//! - No change starts until the leader has committed an entry in its own term. Otherwise two leaders that start from
//!   the same membership could create disjoint majorities (Ongaro's correction of 2015).
//! - The leader leaves a joint membership as soon as it is committed.
//! - A leader that is removed as a voter steps down once the removal commits, and asks the best follower to campaign.
//! - A learner is promoted once it has all committed entries and its last catch-up round took less than an election
//!   timeout. A voter that is far behind would raise the size of the majority without helping to reach it.

use std::collections::BTreeMap;

use crate::{
    Body, Cause, EntryKind, Index, Learner, Membership, NodeId, Observation, Raft, Sending, StorageId, Term,
    node::Node,
    progress::Progress,
    role::{Leader, Role},
};

/// Why a membership change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChangeError {
    /// This node is not the leader.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// This leader has not committed an entry of its own term yet.
    TooEarly,
    /// Another change is in progress.
    UnderWay {
        /// The index of that change's entry.
        index: Index,
    },
    /// The new membership has no voter.
    NoVoters,
    /// A node is both voter and learner in the new membership.
    Twice { node: NodeId },
    /// The new membership is the same as the current one.
    NothingToDo,
}

impl Raft {
    /// Starts a change to the membership `next`. Data directories and addresses that `next` omits are kept.
    ///
    /// # Errors
    /// If the change is refused, in which case nothing is appended.
    pub fn change_membership(&mut self, next: Membership) -> Result<(Term, Index), ChangeError> {
        let transition = self.plan_membership(next)?;
        let Raft { node, role: Role::Leader(leader) } = self else { unreachable!("only a leader plans a change") };
        leader.append_membership(node, transition);
        Ok((node.term(), node.log.last().0))
    }

    /// Returns the membership that [`Raft::change_membership`] would append now.
    ///
    /// # Errors
    /// If the change would be refused.
    pub fn plan_membership(&self, next: Membership) -> Result<Membership, ChangeError> {
        let Raft { node, role: Role::Leader(_) } = self else {
            return Err(ChangeError::NotLeader { leader: self.leader() });
        };
        node.check_change()?;
        if next.voters.is_empty() {
            return Err(ChangeError::NoVoters);
        }
        if let Some(node) = next.voters.iter().find(|voter| next.learners.contains_key(voter)) {
            return Err(ChangeError::Twice { node: *node });
        }
        let transition = node.membership().transition_to(next);
        if transition == *node.membership() {
            return Err(ChangeError::NothingToDo);
        }
        Ok(transition)
    }

    /// Steps down if our removal as a voter has been committed, and asks the most up-to-date follower to campaign.
    pub(crate) fn step_down_if_removed(&mut self) {
        let Raft { node, role: Role::Leader(leader) } = self else { return };
        let membership = node.membership();
        let is_voter = membership.is_voter(node.id());
        if is_voter || node.log.membership_index() > node.commit || !node.own_term_committed() {
            return;
        }
        let eligible = membership.voters.iter().filter(|voter| leader.may_hand_over(node, **voter));
        let successor = eligible.max_by_key(|voter| leader.followers[voter].matched()).copied();
        self.become_follower(None, Cause::Removed);
        if let Some(successor) = successor {
            self.node.send_now(successor, Body::TimeoutNow);
        }
    }
}

impl Node {
    /// Checks that a membership change may start now.
    fn check_change(&self) -> Result<(), ChangeError> {
        if !self.own_term_committed() {
            return Err(ChangeError::TooEarly);
        }
        let index = self.log.membership_index();
        if index > self.commit || self.membership().is_joint() {
            return Err(ChangeError::UnderWay { index });
        }
        Ok(())
    }
}

impl Leader {
    /// Appends a membership, which takes effect immediately, and updates our set of followers. We keep sending to
    /// removed members for a while, so that they learn of their removal.
    fn append_membership(&mut self, node: &mut Node, membership: Membership) {
        self.append(node, [EntryKind::Membership(Box::new(membership))]);
        let removed_until = node.now + 2 * u64::from(node.config.election_ticks_max);
        let mut members = node.membership().members();
        members.remove(&node.id());
        // Mark followers that are no longer members as removed. This leaves only the new members in `members`.
        for (peer, progress) in &mut self.followers {
            let is_member = members.remove(peer);
            progress.set_removed(if is_member { None } else { Some(removed_until) });
        }
        for new in members {
            self.followers.insert(new, Progress::new(node.log.last().0, node.now));
            node.observe(Observation::Sending { peer: new, how: Sending::Probing, cause: Cause::NewMember });
        }
    }

    /// Leaves the joint membership if it has been committed.
    pub(crate) fn leave_joint_membership(&mut self, node: &mut Node) {
        let membership = node.membership();
        if membership.is_joint() && node.log.membership_index() <= node.commit && node.own_term_committed() {
            let next = membership.after_joint();
            self.append_membership(node, next);
        }
    }

    /// Makes at most one automatic change: binding data directories, replacing a lost disk, or promoting learners.
    pub(crate) fn maintain_members(&mut self, node: &mut Node) {
        self.followers.retain(|_, progress| progress.removed_until().is_none_or(|until| node.now < until));
        self.measure_learners(node);
        self.verify_new_directories(node);
        if node.check_change().is_err() || node.transfer.is_some() {
            return;
        }
        let next = self
            .with_directories(node)
            .or_else(|| self.with_replaced_disk(node))
            .or_else(|| self.with_promotions(node));
        if let Some(next) = next {
            let transition = node.membership().transition_to(next);
            self.append_membership(node, transition);
        }
    }

    /// Returns whether [`Leader::maintain_members`] may have a change to make.
    pub(crate) fn may_change_members(&self, node: &Node) -> bool {
        let membership = node.membership();
        !self.new_directories.is_empty()
            || membership.voters.iter().any(|voter| !membership.storages.contains_key(voter))
            || membership.learners.values().any(|learner| learner.promote || learner.storage.is_none())
    }

    /// Returns a membership that binds unbound members to the data directories we have seen them use, or `None` if
    /// there is nothing to bind yet.
    fn with_directories(&self, node: &Node) -> Option<Membership> {
        let membership = node.membership();
        let storage_of = |member: NodeId| {
            if member == node.id() { Some(node.config.storage) } else { self.followers.get(&member)?.storage() }
        };
        let voters = membership.voters.iter().filter(|voter| !membership.storages.contains_key(voter));
        let learners = membership.learners.iter().filter(|(_, learner)| learner.storage.is_none()).map(|(id, _)| id);
        let unbound: Vec<NodeId> = voters.chain(learners).copied().collect();
        let storages_seen: BTreeMap<NodeId, StorageId> =
            unbound.iter().filter_map(|member| Some((*member, storage_of(*member)?))).collect();
        // Just after the election, wait to hear from all members, so that a single entry can bind them all.
        let may_wait = node.now - self.elected_at < u64::from(node.config.election_ticks_max);
        if storages_seen.is_empty() || (may_wait && storages_seen.len() < unbound.len()) {
            return None;
        }
        let mut next = membership.clone();
        for (member, storage) in storages_seen {
            match next.learners.get_mut(&member) {
                Some(learner) => learner.storage = Some(storage),
                None => {
                    next.storages.insert(member, storage);
                }
            }
        }
        Some(next)
    }

    /// Returns a membership that promotes the learners that are marked for promotion and have caught up, if any.
    fn with_promotions(&self, node: &Node) -> Option<Membership> {
        let membership = node.membership();
        let is_ready = |peer: &NodeId, learner: &Learner| {
            let has_caught_up = |progress: &Progress| progress.is_caught_up() && !progress.is_damaged();
            learner.promote && self.followers.get(peer).is_some_and(has_caught_up)
        };
        let ready = membership.learners.iter().filter(|(peer, learner)| is_ready(peer, learner));
        let ready: Vec<(NodeId, Learner)> = ready.map(|(peer, learner)| (*peer, *learner)).collect();
        if ready.is_empty() {
            return None;
        }
        let mut next = membership.clone();
        for (peer, learner) in ready {
            next.learners.remove(&peer);
            next.voters.insert(peer);
            next.storages.extend(learner.storage.map(|storage| (peer, storage)));
        }
        // In an idle group, a dead learner still looks caught up. So require that a majority of the new voters has
        // acknowledged the latest membership entry, which shows that they are alive.
        let is_current = |progress: &Progress| progress.matched() >= node.log.membership_index();
        let can_commit =
            next.majority_of(|voter| voter == node.id() || self.followers.get(&voter).is_some_and(is_current));
        can_commit.then_some(next)
    }

    /// Measures how well learners keep up (thesis 4.2.1).
    fn measure_learners(&mut self, node: &Node) {
        let timeout = u64::from(node.config.election_ticks_min);
        for learner in node.membership().learners.keys() {
            if let Some(progress) = self.followers.get_mut(learner) {
                progress.update_catch_up(node.log.last().0, node.commit, node.now, timeout);
            }
        }
    }
}
