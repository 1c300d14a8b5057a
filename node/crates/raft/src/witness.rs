//! Detects a node that was *rolled back*, for example because its machine was restored from a snapshot.
//!
//! The files of such a node are consistent, so only its peers can tell that it has forgotten entries and votes. They
//! act as *witnesses*:
//!
//! 1. The leader's heartbeats name the last committed entry that each voter has flushed. Every replica remembers these
//!    entries, and its driver stores them.
//! 2. Every message names the entry that its sender remembers for the receiver. The receiver checks its log before it
//!    handles the message, so it can neither give a vote to a witness nor get one.
//! 3. A node that lacks the entry becomes damaged (see `damage`), and keeps its data. It cannot know how much it has
//!    lost, because the witness may be out of date.
//! 4. When a leader hears of a damaged follower, it notes the end of its own log, and lets a majority confirm that it
//!    still leads. The follower is not part of that majority, so the noted log has everything that was committed with
//!    the follower's help. The follower votes again once it has that log.
//!
//! A committed entry is never truncated, so what a witness says stays true however late its message arrives. For the
//! same reason we compare logs and not a counter, which would climb again as soon as the restored node ran. And because
//! each message is checked, we also detect a process that resumes from a snapshot of its memory.
//!
//! A rollback goes unnoticed for as long as the node only meets peers that know nothing newer than the snapshot.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::{
    Body, Cause, Damage, Index, NodeId, Observation, Raft, ReadRound, RoleKind, StorageId, Term,
    node::Node,
    progress::{Progress, Resync},
    role::Leader,
};

/// A committed entry that a node has flushed to a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Flushed {
    pub storage: StorageId,
    pub term: Term,
    pub index: Index,
}

/// The last entry that each peer is known to have flushed.
pub type Witnessed = BTreeMap<NodeId, Flushed>;

/// What a leader adds to one heartbeat in each heartbeat interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Testimony {
    /// What each voter has flushed, including the leader.
    pub voters: Vec<(NodeId, Flushed)>,
    /// A follower that was rolled back may vote again once it has the leader's log up to this index.
    pub resync_index: Option<Index>,
}

impl Raft {
    /// Returns what this node knows about its peers. The driver should store it from time to time.
    #[must_use]
    pub fn witnessed(&self) -> &Witnessed {
        &self.node.witnessed
    }

    /// Restores what this node knew about its peers before it restarted.
    pub fn set_witnessed(&mut self, witnessed: Witnessed) {
        self.node.witnessed = witnessed;
    }

    /// Returns whether this node was rolled back, and has not been resynced yet.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        self.node.is_rolled_back()
    }

    /// Tells a peer what we know that it has flushed. We use a heartbeat reply without a term, which has no other
    /// effect.
    pub fn remind(&mut self, peer: NodeId) {
        if self.node.witnessed.contains_key(&peer) && !self.is_second_copy() {
            let body = Body::HeartbeatReply { read: ReadRound(0), damaged: false, state: None };
            let envelope = self.node.envelope(peer, Term(0), body);
            self.node.output.send_now.push(envelope);
        }
    }

    /// Tells this replica that another group has found its node rolled back. An only voter continues, because no peer
    /// could resync it.
    pub fn node_was_rolled_back(&mut self) {
        let membership = self.membership();
        let has_other_voters = membership.voters.iter().any(|voter| *voter != self.id());
        if membership.is_voter(self.id()) && has_other_voters && !self.is_rolled_back() {
            self.become_rolled_back(self.node.log.last().0.next(), 0);
        }
    }

    /// Compares our log with the entry that the sender of `message` remembers for us.
    pub(crate) fn check_witness(&mut self, flushed: Flushed, message: u64) {
        if flushed.storage == self.storage() && !self.is_rolled_back() && self.has_forgotten(flushed) {
            self.become_rolled_back(flushed.index, message);
        }
    }

    /// Returns whether we have lost this entry without knowing it.
    fn has_forgotten(&self, Flushed { term, index, .. }: Flushed) -> bool {
        let node = &self.node;
        let is_known_loss = node.damage().is_some_and(|damage| index <= damage.until);
        if is_known_loss || index <= node.commit {
            return false;
        }
        // A leader that resumes from a snapshot of its memory may have appended other entries since. However, only this
        // leader can have told the witness that an entry of its term is committed.
        let is_own_commit = self.role() == RoleKind::Leader && term == node.term();
        let (last_index, last_term) = node.log.last();
        is_own_commit || (last_term, last_index) < (term, index)
    }

    /// Stops voting and leading. The node has acknowledged entries at least up to `until`.
    fn become_rolled_back(&mut self, until: Index, message: u64) {
        let has_led = self.role() == RoleKind::Leader;
        self.become_follower(None, Cause::RolledBack);
        let node = &mut self.node;
        // A leader may have given these indexes to other entries before it was rolled back. The logs would then seem to
        // match although they differ.
        let uncommitted = node.log.range(node.commit.next(), node.log.last().0);
        let first_own = uncommitted.iter().find(|entry| entry.term == node.term()).map(|entry| entry.index);
        if has_led && let Some(from) = first_own {
            node.truncate(from, message);
        }
        node.begin_damage(Damage { until, term: Damage::UNKNOWN_TERM });
    }
}

impl Leader {
    /// Sends each follower a heartbeat with a [`Testimony`].
    pub(crate) fn send_testimonies(&mut self, node: &mut Node) {
        self.testified_at = node.now;
        self.begin_resyncs(node);
        let voters = self.witness_members(node);
        let confirmed = self.reached_by_majority(node, Progress::read_round, self.reads.round);
        for (peer, progress) in &mut self.followers {
            let resync_index = progress.resync.filter(|resync| resync.round <= confirmed).map(|resync| resync.index);
            let testimony = Testimony { voters: voters.clone(), resync_index };
            node.send_heartbeat_with(*peer, progress, self.reads.round, testimony);
        }
    }

    /// Notes the end of our log for each follower that has become damaged, and starts a round that confirms it.
    fn begin_resyncs(&mut self, node: &Node) {
        let round = ReadRound(self.reads.round.0 + 1);
        for progress in self.followers.values_mut() {
            if progress.is_damaged() && progress.resync.is_none() {
                progress.resync = Some(Resync { index: node.log.last().0, round });
                self.reads.round = round;
            }
        }
    }

    /// Remembers what each follower has flushed. Returns what the voters have flushed, including this leader.
    fn witness_members(&self, node: &mut Node) -> Vec<(NodeId, Flushed)> {
        for (peer, progress) in &self.followers {
            if let Some(flushed) = progress.storage().and_then(|storage| node.flushed(storage, progress.matched())) {
                node.witness(*peer, flushed);
            }
        }
        let own = node.flushed(node.config.storage, node.log.durable()).map(|flushed| (node.id(), flushed));
        let peers = node.witnessed.iter().map(|(peer, flushed)| (*peer, *flushed));
        peers.chain(own).filter(|(member, _)| node.membership().is_voter(*member)).collect()
    }
}

impl Node {
    pub(crate) fn is_rolled_back(&self) -> bool {
        self.damage().is_some_and(|damage| damage.term == Damage::UNKNOWN_TERM)
    }

    /// Remembers what our leader says about the other voters, and ends a rollback if our log is long enough.
    pub(crate) fn handle_testimony(&mut self, Testimony { voters, resync_index }: Testimony) {
        for (voter, flushed) in voters {
            self.witness(voter, flushed);
        }
        if self.is_rolled_back() && resync_index.is_some_and(|index| index <= self.matched_index) {
            self.end_damage();
            self.observe(Observation::Resynced { index: self.matched_index });
        }
    }

    /// Returns the last committed entry in a directory that has our log up to `durable`, if we still know its term.
    fn flushed(&self, storage: StorageId, durable: Index) -> Option<Flushed> {
        let index = durable.min(self.commit);
        let term = self.log.term_at(index).or_else(|| self.log.archive().term_at(index))?;
        (index > Index(0)).then_some(Flushed { storage, term, index })
    }

    /// Remembers an entry for a peer, unless we know a later one. A member's new directory catches up, and so replaces
    /// its old one here.
    fn witness(&mut self, peer: NodeId, flushed: Flushed) {
        let is_later = self.witnessed.get(&peer).is_none_or(|known| known.index < flushed.index);
        if is_later && peer != self.id() {
            self.witnessed.insert(peer, flushed);
        }
    }
}
