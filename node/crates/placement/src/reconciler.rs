//! Brings one group to its row of the placement table, one step at a time.
//!
//! A move is: add the new node as a learner, wait until it has caught up, and swap it for the old one in a joint change. Each step
//! follows from the row and the membership alone, so a new leader continues where the old one stopped.
//!
//! Every node is a member of group 1, so that it has the table. A node that loses its vote there stays as a learner.

use std::collections::BTreeSet;

use raftdeck_raft::{GroupId, Index, Learner, Membership, NodeId, Raft, RoleKind, Term};

use crate::{Epoch, Group, Move, Placement, Report};

/// A new leader keeps its leadership for so long: the wanted leader may just have handed over because it stops.
const LEADS_AT_LEAST_MS: u64 = 2_000;

/// Pause after a transfer. The group takes no writes during one, and its target may be unable to lead.
const TRANSFER_EVERY_MS: u64 = 5_000;

/// What the leader of a group is to do now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose [`crate::Op::Follow`].
    Follow(Group),
    Change(Membership),
    Transfer(NodeId),
}

/// Runs beside each replica, and acts while that leads.
#[derive(Clone, Debug)]
pub struct Reconciler {
    group: GroupId,
    /// A follower that was silent for longer is not ready for a vote or the leadership.
    silent_ticks: u64,
    term: Term,
    transfer_after_ms: u64,
    /// The row that the group followed when this term began.
    inherited: Option<Epoch>,
    /// The followers that have needed a snapshot, until they are ready or silent.
    resynced: BTreeSet<NodeId>,
    /// The commit index at the last step. A follower that has reached it keeps up.
    commit: Index,
}

impl Reconciler {
    pub fn new(group: GroupId, silent_ticks: u64) -> Reconciler {
        Reconciler {
            group,
            silent_ticks,
            term: Term(0),
            transfer_after_ms: 0,
            inherited: None,
            resynced: BTreeSet::new(),
            commit: Index(0),
        }
    }

    /// Returns the next step, which must be taken before the replica handles anything else. Call it a few times a second.
    ///
    /// `own` is the state of this group, and `row` is from this node's copy of the table, which may be old. `removed` are
    /// the nodes that have left the cluster, but may still be in a row because nothing has replaced them.
    pub fn step(
        &mut self,
        raft: &Raft,
        own: &Placement,
        row: &Group,
        removed: &BTreeSet<NodeId>,
        now_ms: u64,
    ) -> Option<Step> {
        let previous_commit = std::mem::replace(&mut self.commit, raft.commit());
        if !is_settled(raft) || raft.hands_over() {
            return None;
        }
        if std::mem::replace(&mut self.term, raft.term()) != raft.term() {
            self.transfer_after_ms = self.transfer_after_ms.max(now_ms + LEADS_AT_LEAST_MS);
            self.inherited = own.followed().map(|followed| followed.epoch);
        }
        let Some(row) = own.followed().filter(|followed| followed.epoch >= row.epoch) else {
            return Some(Step::Follow(row.clone()));
        };
        let silent_ticks = self.silent_ticks;
        let heard = || {
            raft.followers().filter(|(_, view)| view.last_contact_ticks_ago.is_some_and(|ticks| ticks <= silent_ticks))
        };
        let ready = heard().filter(|(_, view)| {
            !view.damaged && !view.needs_snapshot && view.matched >= previous_commit.max(raft.log().membership_index())
        });
        let ready: BTreeSet<NodeId> = ready.map(|(node, _)| node).chain([raft.id()]).collect();
        let current = raft.membership();
        let wanted = wanted_voters(row, current);
        let next = self.next_membership(current, &wanted, &ready, removed);
        // A leader that is about to lose its vote hands over first if it can, so that its clients get their answers.
        let others = wanted.iter().filter(|_| !next.voters.contains(&raft.id()));
        let is_able = |node: &&NodeId| wanted.contains(node) && ready.contains(node) && raft.may_lead(**node);
        let successor = [&row.leader].into_iter().chain(others).find(is_able).filter(|node| **node != raft.id());
        // Only a new row interrupts a resync. The wanted leader may have handed over because it cannot make a snapshot.
        let resynced = heard()
            .filter(|(node, view)| view.needs_snapshot || (self.resynced.contains(node) && !ready.contains(node)));
        self.resynced = resynced.map(|(node, _)| node).collect();
        let stays = !self.resynced.is_empty() && self.inherited == Some(row.epoch) && next.voters.contains(&raft.id());
        match successor {
            Some(&node) if now_ms >= self.transfer_after_ms && !stays => {
                self.transfer_after_ms = now_ms + TRANSFER_EVERY_MS;
                Some(Step::Transfer(node))
            }
            _ => (next != *current).then_some(Step::Change(next)),
        }
    }

    fn next_membership(
        &self,
        current: &Membership,
        wanted: &BTreeSet<NodeId>,
        ready: &BTreeSet<NodeId>,
        removed: &BTreeSet<NodeId>,
    ) -> Membership {
        let voters_min = current.voters.len().min(wanted.len());
        // A removed node that returns gets no data and no vote: the operator may stop it at any time.
        let wanted: BTreeSet<NodeId> =
            wanted.iter().copied().filter(|node| current.voters.contains(node) || !removed.contains(node)).collect();
        let (mut next, keeps_all) = (current.clone(), self.group == GroupId::FIRST);
        next.learners.retain(|node, _| keeps_all || wanted.contains(node));
        // The core promotes a voter again after the loss of its disk, unless it is no longer wanted.
        next.learners.iter_mut().for_each(|(node, learner)| learner.promote &= wanted.contains(node));
        let missing = wanted.iter().filter(|node| !current.contains(**node) && !keeps_all);
        next.learners.extend(missing.map(|node| (*node, Learner::default())));

        let may_vote = |node: &NodeId| {
            current.voters.contains(node)
                || (ready.contains(node) && current.learners.get(node).is_some_and(|l| l.storage.is_some()))
        };
        let voters: BTreeSet<NodeId> = wanted.iter().copied().filter(may_vote).collect();
        let has_quorum = voters.intersection(ready).count() > voters.len() / 2;
        if has_quorum && voters.len() >= voters_min {
            for node in voters.difference(&current.voters) {
                next.storages.extend(next.learners.remove(node).and_then(|learner| Some((*node, learner.storage?))));
            }
            for node in current.voters.difference(&voters).filter(|_| keeps_all) {
                next.learners.insert(*node, Learner { promote: false, storage: current.storages.get(node).copied() });
            }
            next.voters = voters;
        }
        next
    }
}

/// A move that was abandoned too late completes anyway.
fn wanted_voters(row: &Group, current: &Membership) -> BTreeSet<NodeId> {
    let mut row = row.clone();
    if row.moving.is_some_and(|moving| !moving.abandoned) || has_moved(&row, current) {
        row.complete_move();
    }
    row.replicas
}

/// Whether the group has swapped the nodes of its move. That stays true if the new voter loses its disk and is a learner again.
fn has_moved(row: &Group, current: &Membership) -> bool {
    row.moving.is_some_and(|Move { from, to, .. }| {
        let was_voter = current.learners.get(&to).is_some_and(|learner| learner.promote);
        current.voters.contains(&to) || (was_voter && !current.voters.contains(&from))
    })
}

/// Whether this replica leads, knows all that earlier leaders have committed, and has no membership change in flight.
fn is_settled(raft: &Raft) -> bool {
    let (log, commit) = (raft.log(), raft.commit());
    let is_committed = log.term_at(commit) == Some(raft.term()) && log.membership_index() <= commit;
    raft.role() == RoleKind::Leader && is_committed && !raft.membership().is_joint()
}

/// Returns what a replica can tell the controller. `own` is the state of its group.
pub fn report(raft: &Raft, own: &Placement) -> Option<Report> {
    let followed = own.followed().filter(|_| is_settled(raft))?;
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
        let config = |id: NodeId| Config::new(id, StorageId(id.0.into()), Membership::of(ids), id.0);
        let mut nodes = ids.map(|id| Raft::new(config(id), Restart::default()));
        nodes[1..].iter_mut().for_each(|raft| raft.let_others_campaign(true));
        run(&mut nodes, 200);
        nodes[0].propose(vec![vec![0].into()]).unwrap();
        nodes[0].link_lost(ids[2]);
        run(&mut nodes[..2], 20);
        nodes[0].compact(nodes[0].commit());
        run(&mut nodes, 100);

        let (mut reconciler, mut own) = (Reconciler::new(GroupId(2), 50), Placement::default());
        let mut step = |epoch, now_ms| {
            let row = Group { replicas: ids.into(), leader: ids[1], moving: None, is_pinned: false, epoch };
            own.apply(&Op::Follow(row.clone())).unwrap();
            reconciler.step(&nodes[0], &own, &row, &BTreeSet::new(), now_ms)
        };
        assert_eq!([step(Epoch(1), 0), step(Epoch(1), 60_000)], [None, None]);
        assert_eq!(step(Epoch(2), 60_001), Some(Step::Transfer(ids[1])));
    }

    #[test]
    fn a_removed_node_does_not_return_to_a_recovered_group() {
        let [n1, n2, n3] = [1, 2, 3].map(NodeId);
        let all = BTreeSet::from([n1, n2, n3]);
        let caught_up = |node| (node, Learner { promote: false, storage: Some(StorageId(7)) });
        for learners in [[].into(), [n2, n3].map(caught_up).into()] {
            let current = Membership { learners, ..Membership::of([n1]) };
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
            let current =
                Membership { learners: [(to, Learner { promote, storage: None })].into(), ..Membership::of([n1, n2]) };
            assert_eq!(wanted_voters(&row, &current), [n1, n2, wanted].into());
        }
    }
}
