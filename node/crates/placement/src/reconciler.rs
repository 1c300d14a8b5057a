//! Changes a group's membership and leader, step by step, until they match its row in the placement table.
//!
//! To move a replica, we add the new node as a learner, wait for it to catch up, and swap it for the old node through
//! joint consensus. Each step is derived from the row and the membership alone, so a new leader can pick up where the
//! old one stopped.
//!
//! Every node is a member of group 1, so that it has a copy of the table. A voter removed from it stays as a learner.

use std::collections::BTreeSet;

use raftdeck_raft::{GroupId, Index, Learner, Membership, NodeId, Raft, RoleKind, Term};
use raftdeck_types::{Millis, ReplicaTime};

use crate::{Epoch, Group, Move, Placement, Report};

/// How long a new leader waits before a transfer. The preferred leader may have just handed over in order to stop.
const MIN_LEADERSHIP_MS: Millis = Millis(2_000);

/// The minimum time between transfers. A transfer blocks writes, and may keep failing if its target cannot lead.
const TRANSFER_EVERY_MS: Millis = Millis(5_000);

/// The next action for a group's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose [`crate::Op::Follow`].
    Follow(Group),
    /// Propose this membership.
    Change(Membership),
    /// Transfer leadership to this node.
    Transfer(NodeId),
}

/// Runs alongside each replica, and acts while that replica leads.
#[derive(Clone, Debug)]
pub struct Reconciler {
    group: GroupId,
    /// A follower that has been silent for longer than this is not made a voter or leader.
    silent_ticks: u64,
    term: Term,
    /// The earliest time at which we may start a leadership transfer.
    transfer_after_ms: ReplicaTime,
    /// The epoch of the row that the group was following when this term began.
    inherited_epoch: Option<Epoch>,
    /// The followers that are resyncing from a snapshot. They stay here until they are ready or go silent.
    resyncing: BTreeSet<NodeId>,
    /// The commit index at the previous step. A follower that has reached it counts as caught up.
    commit: Index,
}

impl Reconciler {
    pub fn new(group: GroupId, silent_ticks: u64) -> Reconciler {
        Reconciler {
            group,
            silent_ticks,
            term: Term(0),
            transfer_after_ms: ReplicaTime::ZERO,
            inherited_epoch: None,
            resyncing: BTreeSet::new(),
            commit: Index(0),
        }
    }

    /// Returns the next step, which the replica must take before it handles anything else. Call a few times a second.
    ///
    /// `own` is this group's placement state. `row` comes from this node's copy of the table, and may be stale.
    /// `removed` lists the nodes that have left the cluster, which a row may still name if they have no replacement.
    pub fn step(
        &mut self,
        raft: &Raft,
        own: &Placement,
        row: &Group,
        removed: &BTreeSet<NodeId>,
        now: ReplicaTime,
    ) -> Option<Step> {
        let previous_commit = std::mem::replace(&mut self.commit, raft.commit());
        if !is_settled(raft) || raft.is_transferring() {
            return None;
        }
        // On the first step of a new term, delay transfers and remember which row we took over from the previous
        // leader.
        if self.term != raft.term() {
            self.term = raft.term();
            self.transfer_after_ms = self.transfer_after_ms.max(now + MIN_LEADERSHIP_MS);
            self.inherited_epoch = own.followed().map(|followed| followed.epoch);
        }
        // Act only on a row that is in the group's own log, so that no later leader can go back to an older one.
        let Some(row) = own.followed().filter(|followed| followed.epoch >= row.epoch) else {
            return Some(Step::Follow(row.clone()));
        };
        // A follower is ready if it is responsive, undamaged and caught up.
        let silent_ticks = self.silent_ticks;
        let responsive = || {
            raft.followers().filter(|(_, view)| view.last_contact_ticks_ago.is_some_and(|ticks| ticks <= silent_ticks))
        };
        let ready = responsive().filter(|(_, view)| view.holds(previous_commit.max(raft.log().membership_index())));
        let ready: BTreeSet<NodeId> = ready.map(|(node, _)| node).chain([raft.id()]).collect();
        let current = raft.membership();
        let wanted = wanted_voters(row, current);
        let next = self.next_membership(current, &wanted, &ready, removed);
        // Choose a node to transfer leadership to. The first choice is the preferred leader. If we are about to lose
        // our vote, any wanted voter will do: handing over first means that our clients still get their answers.
        let keeps_vote = next.voters.contains(&raft.id());
        let others = wanted.iter().filter(|_| !keeps_vote);
        let can_take_over = |node: &&NodeId| wanted.contains(node) && ready.contains(node) && raft.may_lead(**node);
        let successor = [&row.leader].into_iter().chain(others).find(can_take_over).filter(|node| **node != raft.id());
        // Do not interrupt a resync unless the row has changed: the preferred leader may have handed over because it
        // cannot take a snapshot.
        let resyncing = responsive()
            .filter(|(node, view)| view.needs_snapshot || (self.resyncing.contains(node) && !ready.contains(node)));
        self.resyncing = resyncing.map(|(node, _)| node).collect();
        let must_keep_leading = !self.resyncing.is_empty() && self.inherited_epoch == Some(row.epoch) && keeps_vote;
        match successor {
            Some(&node) if now >= self.transfer_after_ms && !must_keep_leading => {
                self.transfer_after_ms = now + TRANSFER_EVERY_MS;
                Some(Step::Transfer(node))
            }
            _ => (next != *current).then_some(Step::Change(next)),
        }
    }

    /// Returns the membership that takes the group one step closer to the `wanted` voters. `ready` has the nodes that
    /// are responsive, undamaged and caught up.
    fn next_membership(
        &self,
        current: &Membership,
        wanted: &BTreeSet<NodeId>,
        ready: &BTreeSet<NodeId>,
        removed: &BTreeSet<NodeId>,
    ) -> Membership {
        let voters_min = current.voters.len().min(wanted.len());
        // If a removed node comes back, give it no data and no vote, since the operator may stop it at any time.
        let wanted: BTreeSet<NodeId> =
            wanted.iter().copied().filter(|node| current.voters.contains(node) || !removed.contains(node)).collect();
        // Drop the learners that we no longer want. Group 1 keeps them, because every node must be a member of it.
        let mut next = current.clone();
        let keeps_all = self.group == GroupId::FIRST;
        next.learners.retain(|node, _| keeps_all || wanted.contains(node));
        // The core re-promotes a voter that has lost its disk. Prevent that if we no longer want the voter.
        next.learners.iter_mut().for_each(|(node, learner)| learner.promote &= wanted.contains(node));
        // A wanted node that is not a member yet joins as a learner.
        let missing = wanted.iter().filter(|node| !current.contains(**node) && !keeps_all);
        next.learners.extend(missing.map(|node| (*node, Learner::default())));

        // Change the voters only if a majority of the new set is ready, and the set does not become too small.
        let may_vote = |node: &NodeId| {
            current.voters.contains(node)
                || (ready.contains(node) && current.learners.get(node).is_some_and(|l| l.storage.is_some()))
        };
        let voters: BTreeSet<NodeId> = wanted.iter().copied().filter(may_vote).collect();
        let has_quorum = voters.intersection(ready).count() > voters.len() / 2;
        if has_quorum && voters.len() >= voters_min {
            // Promote the new voters, keeping their data directories. In group 1, the old voters become learners.
            for node in voters.difference(&current.voters) {
                next.storages.extend(next.learners.remove(node).and_then(|learner| Some((*node, learner.storage?))));
            }
            if keeps_all {
                for node in current.voters.difference(&voters) {
                    next.learners
                        .insert(*node, Learner { promote: false, storage: current.storages.get(node).copied() });
                }
            }
            next.voters = voters;
        }
        next
    }
}

/// Returns the voters that the group should have. If a move was abandoned after its nodes had already been swapped, we
/// treat the move as complete.
fn wanted_voters(row: &Group, current: &Membership) -> BTreeSet<NodeId> {
    let mut row = row.clone();
    if row.moving.is_some_and(|moving| !moving.abandoned) || has_moved(&row, current) {
        row.complete_move();
    }
    row.replicas
}

/// Returns whether the move's nodes have been swapped, even if the new voter has since lost its disk and been demoted.
fn has_moved(row: &Group, current: &Membership) -> bool {
    row.moving.is_some_and(|Move { from, to, .. }| {
        let was_voter = current.learners.get(&to).is_some_and(|learner| learner.promote);
        current.voters.contains(&to) || (was_voter && !current.voters.contains(&from))
    })
}

/// Returns whether this replica leads, has an up-to-date commit index, and has no membership change in flight.
fn is_settled(raft: &Raft) -> bool {
    let log = raft.log();
    let commit = raft.commit();
    let is_committed = log.term_at(commit) == Some(raft.term()) && log.membership_index() <= commit;
    raft.role() == RoleKind::Leader && is_committed && !raft.membership().is_joint()
}

/// Returns this replica's report for the controller, if it has one. `own` is its group's placement state.
pub fn report(raft: &Raft, own: &Placement) -> Option<Report> {
    let followed = own.followed()?;
    if !is_settled(raft) {
        return None;
    }
    Some(Report { epoch: followed.epoch, has_moved: has_moved(followed, raft.membership()) })
}

#[cfg(test)]
mod tests {
    use raftdeck_raft::{Config, Restart, StorageId};

    use super::*;
    use crate::Op;

    /// Runs the nodes for some ticks, with instant disks and links. No snapshot is ever made.
    fn run(nodes: &mut [Raft], ticks: usize) {
        for _ in 0..ticks {
            let mut messages = Vec::new();
            for raft in nodes.iter_mut() {
                raft.tick();
                let output = raft.take_output();
                output.write.inspect(|write| raft.persisted(write.seq));
                messages.extend(output.send_now.into_iter().chain(output.send_durable));
            }
            for message in messages {
                if let Some(raft) = nodes.iter_mut().find(|raft| raft.id() == message.to) {
                    raft.receive(message);
                }
            }
        }
    }

    #[test]
    fn only_a_new_row_interrupts_a_snapshot() {
        let ids = [1, 2, 3].map(NodeId);
        let config = |id: NodeId| Config::new(id, StorageId(id.0.into()), Membership::from_voters(ids), id.0);
        let mut nodes = ids.map(|id| Raft::new(config(id), Restart::default()));
        nodes[1..].iter_mut().for_each(|raft| raft.let_others_campaign(true));
        run(&mut nodes, 200);
        nodes[0].propose(vec![vec![0].into()]).unwrap();
        nodes[0].link_lost(ids[2]);
        run(&mut nodes[..2], 20);
        nodes[0].compact(nodes[0].commit());
        run(&mut nodes, 100);

        let (mut reconciler, mut own) = (Reconciler::new(GroupId(2), 50), Placement::default());
        let mut step = |epoch, now| {
            let row = Group { replicas: ids.into(), leader: ids[1], moving: None, is_pinned: false, epoch };
            own.apply(&Op::Follow(row.clone())).unwrap();
            reconciler.step(&nodes[0], &own, &row, &BTreeSet::new(), now)
        };
        assert_eq!([step(Epoch(1), ReplicaTime::ZERO), step(Epoch(1), ReplicaTime(60_000))], [None, None]);
        assert_eq!(step(Epoch(2), ReplicaTime(60_001)), Some(Step::Transfer(ids[1])));
    }

    #[test]
    fn a_removed_node_does_not_return_to_a_recovered_group() {
        let [n1, n2, n3] = [1, 2, 3].map(NodeId);
        let all = BTreeSet::from([n1, n2, n3]);
        let caught_up = |node| (node, Learner { promote: false, storage: Some(StorageId(7)) });
        for learners in [[].into(), [n2, n3].map(caught_up).into()] {
            let current = Membership { learners, ..Membership::from_voters([n1]) };
            let next = Reconciler::new(GroupId(2), 50).next_membership(&current, &all, &all, &[n2].into());
            assert!(!next.contains(n2) && next.contains(n3), "{next:?}");
        }
    }

    #[test]
    fn a_move_that_was_abandoned_too_late_survives_the_loss_of_the_new_disk() {
        let [n1, n2, from, to] = [1, 2, 3, 4].map(NodeId);
        let moving = Some(Move { from, to, abandoned: true });
        let row = Group { replicas: [n1, n2, from].into(), leader: n1, moving, is_pinned: false, epoch: Epoch(1) };
        for (promote, wanted) in [(true, to), (false, from)] {
            let current = Membership {
                learners: [(to, Learner { promote, storage: None })].into(),
                ..Membership::from_voters([n1, n2])
            };
            assert_eq!(wanted_voters(&row, &current), [n1, n2, wanted].into());
        }
    }
}
