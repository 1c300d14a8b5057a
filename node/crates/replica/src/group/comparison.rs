//! Finds a replica whose state differs from that of the others.
//!
//! Replicas that have applied the same entries have the same state, unless a disk was replaced by an old copy, a memory
//! has failed, or the program is wrong. An old copy has also lost a vote, so that one term may have had two leaders: then
//! two logs have different entries with the same index and term, and only the state shows it.
//!
//! Once a second, the leader sends a hash of its state with its heartbeats. Each follower answers with its own hash as of the
//! same entry. When a majority of the voters has one hash, a node with another one starts over as a new member: its log
//! and state are worth nothing.
//!
//! While entries arrive, a follower has applied more when it hears of a hash. So all replicas hash their state after the same
//! entries, one of many, and the leader sends such a hash if there is a new one.
//!
//! Two kinds of wrong nodes never have a hash as of the leader's entry:
//! - one that has applied entries which the leader does not have. A leader has all committed entries, so this node is wrong.
//!   The leader adds entries until it has passed it, and then the hashes differ;
//! - one whose committed entries differ from the leader's. It refuses the leader's messages (`raftdeck_raft::MessageRefusal`).
//!   When it has applied nothing else for a while, and the leader says that a majority has its state, the node starts over, too.
//!
//! Hashes of different formats ([`HASH_FORMAT`]) are never compared, and count towards no majority. The two cases above rest on
//! the logs, which are the same in all releases, so they are found whatever the formats are.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_raft::{Index, NodeId, Raft, RoleKind, StateHash, StorageId};
use raftdeck_state_machine::{Machine, Service};

/// Raised by a release that computes another hash after the same entries. Release 0.2.0 sends a digest of `"0.1.0"` in its place.
const HASH_FORMAT: u64 = 1;

/// Ticks between two comparisons.
const EVERY_TICKS: u64 = 100;

/// All replicas hash their state after the entries whose index is a multiple of this.
const HASHED_EVERY: u64 = 256;

/// How many of these hashes are kept: more than a second's entries.
const HASHES_MAX: usize = 32;

/// A node starts over after it has refused this many messages of its leader in a row. One message may be wrong for another
/// reason.
const CONTRADICTIONS_MAX: u32 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Comparison {
    /// The last hash of this node's own state.
    own: Option<StateHash>,
    /// The last hashes after each multiple of [`HASHED_EVERY`].
    hashes: VecDeque<StateHash>,
    /// The entry of the last hash that a follower has heard.
    heard: Option<Index>,
    /// A follower hashes its state after this entry.
    wanted: Option<Index>,
    /// The node whose messages contradicted this node's committed entries, how many did since an entry was applied, and the entry.
    contradicted: Option<(NodeId, u32, Index)>,
    /// A follower has applied entries up to here, and this leader does not have them.
    ahead: Option<Index>,
    /// The hashes that a leader got as of the entry of its own hash.
    others: BTreeMap<NodeId, u64>,
    /// The followers whose last answer differed from this leader's hash.
    differing: BTreeMap<NodeId, Index>,
}

impl Comparison {
    /// A tick has passed: a leader may begin the next comparison.
    pub(super) fn tick<S: Service>(&mut self, ticks: u64, raft: &mut Raft, machine: &Machine<S>) {
        if raft.role() != RoleKind::Leader {
            self.others.clear();
            self.differing.clear();
            self.ahead = None;
        } else if ticks.is_multiple_of(EVERY_TICKS) {
            self.others.clear();
            self.ahead = None;
            let is_new = |hash: &&StateHash| self.own.is_none_or(|own| own.index < hash.index);
            let new = self.hashes.front().filter(is_new).copied();
            self.say(new.unwrap_or_else(|| hash(machine)), raft);
        }
    }

    fn say(&mut self, hash: StateHash, raft: &mut Raft) {
        self.own = Some(hash);
        self.wanted = None;
        raft.say_state(self.own);
    }

    /// An entry was applied.
    pub(super) fn applied<S: Service>(&mut self, index: Index, raft: &mut Raft, machine: &Machine<S>) {
        self.contradicted = None;
        if index.0.is_multiple_of(HASHED_EVERY) {
            self.hashes.truncate(HASHES_MAX - 1);
            self.hashes.push_front(hash(machine));
        }
        if self.wanted == Some(index) {
            self.say(hash(machine), raft);
        }
    }

    /// A message was refused, because it contradicts a committed entry.
    pub(super) fn contradicted(&mut self, by: NodeId, index: Index) {
        let before = self.contradicted.filter(|(node, ..)| *node == by).map_or(0, |(_, times, _)| times);
        self.contradicted = Some((by, before + 1, index));
    }

    /// Whether a follower has applied entries that this leader does not have. Then it must add some.
    pub(super) fn is_behind(&self, applied: Index) -> bool {
        self.ahead.is_some_and(|ahead| ahead >= applied)
    }

    /// A member has sent the hash of its state. Returns whether this node's state differs from that of a majority.
    pub(super) fn heard<S: Service>(
        &mut self,
        (from, storage): (NodeId, StorageId),
        said: StateHash,
        raft: &mut Raft,
        machine: &Machine<S>,
    ) -> bool {
        if raft.role() == RoleKind::Leader {
            return self.heard_follower((from, storage), said, raft);
        }
        if raft.leader() != Some(from) {
            return false;
        }
        let (applied, is_new) = (Index(machine.applied()), self.heard.replace(said.index) != Some(said.index));
        if is_new || (applied == said.index && self.own.is_none_or(|own| own.index != applied)) {
            self.wanted = Some(said.index);
            let kept = self.hashes.iter().find(|hash| hash.index == said.index).copied();
            // A hash as of a later entry shows the leader how far this node is.
            let known = kept.or_else(|| (applied >= said.index).then(|| hash(machine)));
            if let Some(known) = known {
                self.say(known, raft);
            }
        }
        let own = self.own.filter(|own| own.is_comparable(said));
        let is_refused = |(by, times, index)| by == from && times >= CONTRADICTIONS_MAX && index <= said.index;
        said.is_common && (own.is_some_and(|own| own.hash != said.hash) || self.contradicted.is_some_and(is_refused))
    }

    fn heard_follower(&mut self, (from, storage): (NodeId, StorageId), said: StateHash, raft: &mut Raft) -> bool {
        if said.index > raft.log().last().0 {
            self.ahead = self.ahead.max(Some(said.index));
            if self.differing.insert(from, said.index).is_none() {
                raft.report_difference(from, said.index);
            }
            return false;
        }
        if said.release != HASH_FORMAT {
            // No hash of this follower can take back an earlier difference.
            self.differing.remove(&from);
        }
        let Some(own) = self.own.filter(|own| own.is_comparable(said)) else { return false };
        if said.hash == own.hash {
            self.differing.remove(&from);
        } else if self.differing.insert(from, own.index).is_none() {
            raft.report_difference(from, own.index);
        }
        if raft.membership().counts(from, storage) {
            self.others.insert(from, said.hash);
        }
        let this = raft.id();
        let is_common = |hash: u64| {
            let has = |node| if node == this { hash == own.hash } else { self.others.get(&node) == Some(&hash) };
            raft.membership().majority_of(has)
        };
        let is_odd = said.hash != own.hash && is_common(said.hash);
        if !own.is_common && is_common(own.hash) {
            self.own = Some(StateHash { is_common: true, ..own });
            raft.say_state(self.own);
        }
        is_odd
    }

    /// The followers whose state differs from this leader's, and the entry as of which.
    pub(super) fn differing(&self) -> &BTreeMap<NodeId, Index> {
        &self.differing
    }
}

fn hash<S: Service>(machine: &Machine<S>) -> StateHash {
    StateHash { index: Index(machine.applied()), hash: machine.state_hash(), release: HASH_FORMAT, is_common: false }
}

#[cfg(test)]
mod tests;
