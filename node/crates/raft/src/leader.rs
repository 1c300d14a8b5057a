//! What a leader does at each tick, and when it should no longer lead.
//!
//! A leader that has not heard a majority for the longest election timeout steps down (thesis 6.2). Otherwise, if its
//! messages still went out but none came in, its followers would follow it for ever although nothing could commit, and
//! its clients would wait instead of looking for another leader.
//!
//! A leader whose own disk stalls can still commit with the disks of its followers. But it keeps in memory everything
//! that they commit, and does not count towards any majority. So when its disk has not moved for the longest election
//! timeout while more was committed, it hands over to a follower. It does not simply step down, because until another
//! node takes over it is still useful. If all disks are slow, none is behind the commit index, and the leader stays.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    Entry, NodeId,
    node::Node,
    progress::Progress,
    role::{Leader, OwnDisk, Reads, Thrift, Unhurried},
};

impl Leader {
    /// The state of a leader that was just elected.
    pub(crate) fn new(node: &Node) -> Leader {
        let (last, now) = (node.log.last().0, node.now);
        let others = node.membership().members().into_iter().filter(|member| *member != node.id());
        Leader {
            followers: others.map(|peer| (peer, Progress::new(last, now))).collect(),
            uncommitted_bytes: node.log.range(node.commit.next(), last).iter().map(Entry::weight_bytes).sum(),
            elected_at: now,
            heartbeat_at: now,
            grace_until: now,
            own_disk: OwnDisk { durable: node.log.durable(), since: now },
            thrift: Thrift { due: last, is_busy: false },
            unhurried: Unhurried::default(),
            reads: Reads::default(),
            new_directories: BTreeMap::new(),
        }
    }

    /// Does what a leader does from time to time.
    pub(crate) fn tick(&mut self, node: &mut Node) {
        if node.now - self.heartbeat_at >= u64::from(node.config.heartbeat_ticks) {
            self.send_heartbeats(node);
        }
        self.release_to_spares(node);
        self.send_commit_index(node);
        self.expire_reads(node);
        self.maintain_members(node);
        self.hand_over_if_disk_stalls(node);
    }

    /// See [`Raft::ticks_until_due`](crate::Raft::ticks_until_due).
    pub(crate) fn ticks_until_due(&self, node: &Node) -> u64 {
        let next_heartbeat_at = self.heartbeat_at + u64::from(node.config.heartbeat_ticks);
        let owes_messages = self.thrift.is_busy || self.owes_commit_index(node);
        let may_stop_leading = node.commit > node.log.durable() || !self.hears_majority_at(node, next_heartbeat_at);
        if owes_messages || may_stop_leading || self.may_change_members(node) {
            return 1;
        }
        next_heartbeat_at.saturating_sub(node.now).max(1)
    }

    /// Adds to the output what is waiting to be sent.
    pub(crate) fn send_pending(&mut self, node: &mut Node) {
        self.continue_transfer(node);
        if self.begin_read_round(node) {
            self.send_heartbeats(node);
        }
        self.send_entries(node);
    }

    /// Whether this leader should step down because it does not hear a majority.
    pub(crate) fn has_lost_majority(&self, node: &Node) -> bool {
        node.now >= self.grace_until && !self.hears_majority(node)
    }

    /// Whether this leader has heard a majority, itself included, within the longest election timeout.
    pub(crate) fn hears_majority(&self, node: &Node) -> bool {
        self.hears_majority_at(node, node.now)
    }

    /// Whether that will still be true at this tick, if no further message arrives.
    fn hears_majority_at(&self, node: &Node, tick: u64) -> bool {
        let timeout = u64::from(node.config.election_ticks_max);
        let is_in_contact = |progress: &Progress| progress.last_contact_at().is_some_and(|at| tick <= at + timeout);
        node.membership()
            .majority_of(|voter| voter == node.id() || self.counted(node, voter).is_some_and(is_in_contact))
    }

    /// The highest value that a majority of voters has reached, where this leader itself has reached `own`.
    pub(crate) fn reached_by_majority<T>(&self, node: &Node, value_of: impl Fn(&Progress) -> T, own: T) -> T
    where
        T: Ord + Copy + Default,
    {
        node.membership().reached(|voter| {
            if voter == node.id() { own } else { self.counted(node, voter).map_or_else(T::default, &value_of) }
        })
    }

    /// The progress of a follower, if it counts towards a majority: its disk is whole and is the one that the voter is
    /// bound to.
    pub(crate) fn counted(&self, node: &Node, voter: NodeId) -> Option<&Progress> {
        let progress = self.followers.get(&voter).filter(|progress| !progress.is_damaged())?;
        let is_bound = progress.storage().is_none_or(|storage| node.membership().counts(voter, storage));
        is_bound.then_some(progress)
    }

    /// Begins a transfer of leadership if this node's disk stalls and the disks of others do not.
    fn hand_over_if_disk_stalls(&mut self, node: &mut Node) {
        let (durable, now) = (node.log.durable(), node.now);
        if node.commit <= durable || self.own_disk.durable != durable {
            self.own_disk = OwnDisk { durable, since: now };
        } else if now - self.own_disk.since >= u64::from(node.config.election_ticks_max) {
            // If the target does not take over, wait before the next attempt: nothing can be proposed during a
            // transfer.
            self.own_disk.since = now;
            let is_able = |peer: &NodeId, progress: &Progress| {
                let is_in_contact = progress.last_contact_at().is_some_and(|at| node.is_recent(at));
                self.may_hand_over(node, *peer) && is_in_contact
            };
            let able = self.followers.iter().filter(|(peer, progress)| is_able(peer, progress));
            let best = able.max_by_key(|(peer, progress)| (progress.matched(), Reverse(**peer)));
            if let Some(target) = best.map(|(peer, _)| *peer) {
                node.begin_transfer(target, false);
            }
        }
    }
}

#[cfg(test)]
impl Leader {
    /// For the model: sets all times to now.
    pub(crate) fn forget_age(&mut self, node: &Node) {
        (self.elected_at, self.heartbeat_at, self.grace_until) = (0, 0, 0);
        self.own_disk = OwnDisk { durable: node.log.durable(), since: 0 };
        self.thrift = Thrift { due: node.log.last().0, is_busy: false };
        self.reads.waiting.iter_mut().for_each(|read| read.asked_at = 0);
        let removed_until = 2 * u64::from(node.config.election_ticks_max);
        self.followers.values_mut().for_each(|progress| progress.forget_age(removed_until));
    }
}
