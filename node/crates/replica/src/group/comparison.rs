//! Detects replicas whose state has diverged.
//!
//! Replicas that applied the same entries have the same state, unless a disk was restored from an old copy, memory
//! failed, or there is a bug. An old copy has also forgotten a vote, so one term may have had two leaders. Two logs can
//! then hold different entries with the same index and term, and only the state reveals this.
//!
//! Once a second, the leader sends a hash of its state with its heartbeats. Each follower replies with its own hash at
//! the same index. If a majority of the voters agree, a node with a different hash discards its log and state, and
//! starts over as a new member.
//!
//! Under load, a follower may be past that index by the time the hash arrives. All replicas therefore hash their state
//! at fixed index intervals, and the leader sends the latest of those hashes if it is new.
//!
//! Two kinds of diverged node never produce a hash at the leader's index:
//! - A node that has applied entries beyond the leader's log. A leader has all committed entries, so the node must be
//!   wrong. The leader appends entries until it has overtaken the node, and then the hashes differ.
//! - A node whose committed entries conflict with the leader's. It refuses the leader's messages
//!   (`raftdeck_raft::MessageRefusal`). It starts over once it has applied nothing for a while and the leader reports
//!   that a majority shares the leader's state.
//!
//! Hashes of different formats ([`HASH_FORMAT`]) are never compared and do not count towards a majority. The two cases
//! above depend only on the logs, which are the same in all releases, so they are detected regardless of format.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_raft::{Index, NodeId, Raft, RoleKind, StateHash, StorageId};
use raftdeck_state_machine::{Machine, Service};

/// Raise this when a release hashes the same entries differently.
const HASH_FORMAT: u64 = 1;

/// Ticks between two comparisons.
const EVERY_TICKS: u64 = 100;

/// All replicas hash their state after the entries whose index is a multiple of this.
const HASHED_EVERY: u64 = 256;

/// How many periodic hashes we keep. They cover more than a second of entries.
const HASHES_MAX: usize = 32;

/// A node starts over after refusing this many messages in a row from its leader. One refusal may have another cause.
const CONTRADICTIONS_MAX: u32 = 10;

/// One replica's part in comparing state hashes, as a leader or as a follower.
#[derive(Clone, Debug, Default)]
pub(super) struct Comparison {
    /// The last hash of this node's own state.
    own: Option<StateHash>,
    /// The most recent periodic hashes, taken at multiples of [`HASHED_EVERY`].
    periodic_hashes: VecDeque<StateHash>,
    /// On a follower, the index of the last hash received from the leader.
    leader_hash_index: Option<Index>,
    /// On a follower, the index at which to hash the state next.
    hash_due_at: Option<Index>,
    contradicted: Option<Contradictions>,
    /// On a leader, the highest index beyond our log that a follower has applied.
    follower_ahead_at: Option<Index>,
    /// On a leader, the followers' hashes at the index of our own hash.
    follower_hashes: BTreeMap<NodeId, u64>,
    /// The followers whose last answer differed from this leader's hash.
    differing: BTreeMap<NodeId, Index>,
}

/// The messages from one sender that have contradicted our committed entry at `index` since we last applied an entry.
#[derive(Clone, Copy, Debug)]
struct Contradictions {
    sender: NodeId,
    count: u32,
    index: Index,
}

impl Comparison {
    /// Starts the next comparison if this node leads and one is due.
    pub(super) fn tick<S: Service>(&mut self, ticks: u64, raft: &mut Raft, machine: &Machine<S>) {
        if raft.role() != RoleKind::Leader {
            self.follower_hashes.clear();
            self.differing.clear();
            self.follower_ahead_at = None;
        } else if ticks.is_multiple_of(EVERY_TICKS) {
            self.follower_hashes.clear();
            self.follower_ahead_at = None;
            // Prefer a periodic hash that we have not sent yet, because followers that are past its index still have
            // theirs.
            let is_new = |hash: &&StateHash| self.own.is_none_or(|own| own.index < hash.index);
            let new = self.periodic_hashes.front().filter(is_new).copied();
            self.publish_hash(new.unwrap_or_else(|| hash(machine)), raft);
        }
    }

    /// Makes `hash` our current hash. The core attaches it to our heartbeats or heartbeat replies.
    fn publish_hash(&mut self, hash: StateHash, raft: &mut Raft) {
        self.own = Some(hash);
        self.hash_due_at = None;
        raft.set_state_hash(self.own);
    }

    /// Hashes the state after the entry at `index` was applied, if a hash is needed there.
    pub(super) fn applied<S: Service>(&mut self, index: Index, raft: &mut Raft, machine: &Machine<S>) {
        self.contradicted = None;
        if index.0.is_multiple_of(HASHED_EVERY) {
            self.periodic_hashes.truncate(HASHES_MAX - 1);
            self.periodic_hashes.push_front(hash(machine));
        }
        if self.hash_due_at == Some(index) {
            self.publish_hash(hash(machine), raft);
        }
    }

    /// Records that we refused a message because it contradicts a committed entry.
    pub(super) fn contradicted(&mut self, sender: NodeId, index: Index) {
        let before = self.contradicted.filter(|earlier| earlier.sender == sender).map_or(0, |earlier| earlier.count);
        self.contradicted = Some(Contradictions { sender, count: before + 1, index });
    }

    /// Returns whether a follower has applied entries beyond this leader's. If so, the leader must append more.
    pub(super) fn is_behind(&self, applied: Index) -> bool {
        self.follower_ahead_at.is_some_and(|follower_ahead_at| follower_ahead_at >= applied)
    }

    /// Handles a state hash from a member. Returns whether our own state differs from the majority's.
    pub(super) fn hash_received<S: Service>(
        &mut self,
        (from, storage): (NodeId, StorageId),
        received: StateHash,
        raft: &mut Raft,
        machine: &Machine<S>,
    ) -> bool {
        if raft.role() == RoleKind::Leader {
            return self.follower_hash_received((from, storage), received, raft);
        }
        if raft.leader() != Some(from) {
            return false;
        }
        // We are a follower. Answer with our own hash if the leader names a new index, or if we have reached the
        // leader's index without hashing there.
        let applied = Index(machine.applied());
        let is_new = self.leader_hash_index.replace(received.index) != Some(received.index);
        if is_new || (applied == received.index && self.own.is_none_or(|own| own.index != applied)) {
            self.hash_due_at = Some(received.index);
            let periodic = self.periodic_hashes.iter().find(|hash| hash.index == received.index).copied();
            // If we have no hash at that index, a hash at a later index shows the leader how far we are.
            let known = periodic.or_else(|| (applied >= received.index).then(|| hash(machine)));
            if let Some(known) = known {
                self.publish_hash(known, raft);
            }
        }
        // We have diverged if a majority shares the leader's state (`is_common`), and either our hash differs or we
        // keep refusing the leader's entries.
        let hash_differs = self.own.is_some_and(|own| own.is_comparable(received) && own.hash != received.hash);
        let keeps_refusing = self.contradicted.is_some_and(|Contradictions { sender, count, index }| {
            sender == from && count >= CONTRADICTIONS_MAX && index <= received.index
        });
        received.is_common && (hash_differs || keeps_refusing)
    }

    /// Handles a follower's hash on the leader. Returns whether a majority agrees on a hash that differs from ours.
    fn follower_hash_received(
        &mut self,
        (from, storage): (NodeId, StorageId),
        received: StateHash,
        raft: &mut Raft,
    ) -> bool {
        // The follower has applied entries beyond our log, so its state must be wrong.
        if received.index > raft.log().last().0 {
            self.follower_ahead_at = self.follower_ahead_at.max(Some(received.index));
            if self.differing.insert(from, received.index).is_none() {
                raft.report_difference(from, received.index);
            }
            return false;
        }
        if received.release != HASH_FORMAT {
            // We cannot compare this follower's hashes, so an earlier difference would otherwise never clear.
            self.differing.remove(&from);
        }
        let Some(own) = self.own.filter(|own| own.is_comparable(received)) else { return false };
        if received.hash == own.hash {
            self.differing.remove(&from);
        } else if self.differing.insert(from, own.index).is_none() {
            raft.report_difference(from, own.index);
        }
        if raft.membership().counts(from, storage) {
            self.follower_hashes.insert(from, received.hash);
        }
        // A hash is "common" if a majority of the voters has it. Once ours is, we tell the followers.
        let own_id = raft.id();
        let is_common = |hash: u64| {
            let has =
                |node| if node == own_id { hash == own.hash } else { self.follower_hashes.get(&node) == Some(&hash) };
            raft.membership().majority_of(has)
        };
        let has_diverged = received.hash != own.hash && is_common(received.hash);
        if !own.is_common && is_common(own.hash) {
            self.own = Some(StateHash { is_common: true, ..own });
            raft.set_state_hash(self.own);
        }
        has_diverged
    }

    /// Returns the followers whose state differs from this leader's, with the index at which it differs.
    pub(super) fn differing(&self) -> &BTreeMap<NodeId, Index> {
        &self.differing
    }
}

fn hash<S: Service>(machine: &Machine<S>) -> StateHash {
    StateHash { index: Index(machine.applied()), hash: machine.state_hash(), release: HASH_FORMAT, is_common: false }
}

#[cfg(test)]
mod tests;
