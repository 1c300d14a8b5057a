//! A leader's periodic work, and the two cases in which it gives up leadership on its own.
//!
//! A leader steps down if it has not heard from a majority for the maximum election timeout (thesis 6.2). Without this
//! rule, a leader that can send but not receive would keep its followers for ever while committing nothing, and its
//! clients would wait instead of looking for another leader.
//!
//! A leader whose own disk stalls can still commit through its followers' disks. However, it must keep all those
//! entries in memory, and it no longer contributes to the majority. It therefore transfers leadership once its disk has
//! been behind the commit index, without progress, for the maximum election timeout. It does not simply step down,
//! because it remains useful until another node takes over. If all disks are slow, the commit index does not get ahead
//! of the leader's disk, and the leader stays.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    Entry, NodeId,
    node::Node,
    progress::Progress,
    role::{DeferredCommits, Leader, OwnDisk, Reads, ThriftyReplication},
};

/// In slow motion, a leader without a majority leads for this many further election timeouts. Electing its successor
/// can take longer than one timeout, and a presenter then needs time for a write and a read on both sides.
const SLOW_MOTION_EXTRA_TIMEOUTS: u64 = 2;

impl Leader {
    /// Creates the state of a newly elected leader.
    pub(crate) fn new(node: &Node) -> Leader {
        let last = node.log.last().0;
        let now = node.now;
        let others = node.membership().members().into_iter().filter(|member| *member != node.id());
        Leader {
            followers: others.map(|peer| (peer, Progress::new(last, now))).collect(),
            uncommitted_bytes: node.log.range(node.commit.next(), last).iter().map(Entry::weight_bytes).sum(),
            elected_at: now,
            heartbeat_at: now,
            testified_at: now,
            grace_until: now,
            own_disk: OwnDisk { durable: node.log.durable(), since: now },
            thrift: ThriftyReplication { due: last, is_busy: false },
            deferred_commits: DeferredCommits::default(),
            reads: Reads::default(),
            new_directories: BTreeMap::new(),
        }
    }

    /// Runs the leader's periodic work.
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
        // We need every tick on time if the next one may have work to do. Otherwise nothing is due until the next
        // heartbeat.
        let may_stop_leading = node.commit > node.log.durable() || !self.hears_majority_at(node, next_heartbeat_at);
        if owes_messages || may_stop_leading || self.may_change_members(node) {
            return 1;
        }
        next_heartbeat_at.saturating_sub(node.now).max(1)
    }

    /// Adds pending transfer requests, heartbeats for reads, and appends to the output.
    pub(crate) fn send_pending(&mut self, node: &mut Node) {
        self.continue_transfer(node);
        if self.begin_read_round(node) {
            self.send_heartbeats(node);
        }
        self.send_entries(node);
    }

    /// Returns whether this leader should step down because it no longer hears from a majority.
    pub(crate) fn has_lost_majority(&self, node: &Node) -> bool {
        let extra_timeouts = if node.config.is_slow_motion { SLOW_MOTION_EXTRA_TIMEOUTS } else { 0 };
        let judged_at = node.now.saturating_sub(extra_timeouts * u64::from(node.config.election_ticks_max));
        judged_at >= self.grace_until && !self.hears_majority_at(node, judged_at)
    }

    /// Returns whether we have heard from a majority, counting ourselves, within the maximum election timeout.
    pub(crate) fn hears_majority(&self, node: &Node) -> bool {
        self.hears_majority_at(node, node.now)
    }

    /// Returns whether `hears_majority` will be true at `tick` if no further message arrives.
    fn hears_majority_at(&self, node: &Node, tick: u64) -> bool {
        let timeout = u64::from(node.config.election_ticks_max);
        let is_in_contact = |progress: &Progress| progress.last_contact_at().is_some_and(|at| tick <= at + timeout);
        node.membership()
            .majority_of(|voter| voter == node.id() || self.progress_if_counted(node, voter).is_some_and(is_in_contact))
    }

    /// Returns the highest value that a majority of voters has reached. `own` is this leader's value.
    pub(crate) fn reached_by_majority<T>(&self, node: &Node, value_of: impl Fn(&Progress) -> T, own: T) -> T
    where
        T: Ord + Copy + Default,
    {
        node.membership().majority_value(|voter| {
            if voter == node.id() {
                own
            } else {
                self.progress_if_counted(node, voter).map_or_else(T::default, &value_of)
            }
        })
    }

    /// Returns a follower's progress if the follower counts towards a majority: it must be undamaged, and use the data
    /// directory that it is bound to.
    pub(crate) fn progress_if_counted(&self, node: &Node, voter: NodeId) -> Option<&Progress> {
        let progress = self.followers.get(&voter).filter(|progress| !progress.is_damaged())?;
        let is_bound = progress.storage().is_none_or(|storage| node.membership().counts(voter, storage));
        is_bound.then_some(progress)
    }

    /// Starts a leadership transfer if our disk has stalled while the followers keep committing.
    fn hand_over_if_disk_stalls(&mut self, node: &mut Node) {
        let durable = node.log.durable();
        let now = node.now;
        // The disk is fine if it has all committed entries, or has made progress since the last tick.
        if node.commit <= durable || self.own_disk.durable != durable {
            self.own_disk = OwnDisk { durable, since: now };
        } else if now - self.own_disk.since >= u64::from(node.config.election_ticks_max) {
            // Restart the clock so that a failed transfer is not retried at once, since transfers block proposals.
            self.own_disk.since = now;
            let is_eligible = |peer: &NodeId, progress: &Progress| {
                let is_in_contact = progress.last_contact_at().is_some_and(|at| node.is_recent(at));
                self.may_hand_over(node, *peer) && is_in_contact
            };
            let eligible = self.followers.iter().filter(|(peer, progress)| is_eligible(peer, progress));
            // Pick the follower with the most entries, breaking ties by the lowest id.
            let best = eligible.max_by_key(|(peer, progress)| (progress.matched(), Reverse(**peer)));
            if let Some(target) = best.map(|(peer, _)| *peer) {
                node.begin_transfer(target, false);
            }
        }
    }
}

#[cfg(test)]
impl Leader {
    /// Resets all timestamps, for the model checker.
    pub(crate) fn reset_times(&mut self, node: &Node) {
        self.elected_at = 0;
        self.heartbeat_at = 0;
        self.testified_at = 0;
        self.grace_until = 0;
        self.own_disk = OwnDisk { durable: node.log.durable(), since: 0 };
        self.thrift = ThriftyReplication { due: node.log.last().0, is_busy: false };
        self.reads.waiting.iter_mut().for_each(|read| read.asked_at = 0);
        let removed_until = 2 * u64::from(node.config.election_ticks_max);
        self.followers.values_mut().for_each(|progress| progress.reset_times(removed_until));
    }
}
