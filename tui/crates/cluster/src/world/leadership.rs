//! Tracks the leader, and measures how long the cluster had none. This shows the effect of faults and commands.
//!
//! We measure with the nodes' clocks. The leaderless period begins when the old leader was last heard by enough
//! followers to form a majority with it. We get those times from the followers' statuses and from broken connections. A
//! follower that is cut off together with the leader hears it for longer, but is in the minority and does not count.
//! The period ends with the election. In a transfer, it begins when the successor becomes a candidate, because the old
//! leader has a majority until then.

use std::collections::BTreeMap;

use raftdeck_shared::{
    ids::{Index, NodeId, Term},
    wire::{ClusterClock, Role},
};

use super::fact::Time;
use crate::snapshot::status::Status;

const CANDIDATES_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct Leadership {
    /// The last leader that had a majority.
    last: Option<(NodeId, Term)>,
    /// When each of its followers last heard it.
    last_contact_at_ms: BTreeMap<NodeId, u64>,
    /// The term, winner and time of the newest election that we observed.
    elected: Option<(Term, NodeId, u64)>,
    /// The newest term that began with a transfer, and its time.
    last_transfer: Option<(Term, u64)>,
    /// The term and index of each candidate's last log entry, at the time it asked for votes.
    pub logs: BTreeMap<(Term, NodeId), (Term, Index)>,
    /// When the cluster lost its leader, by the console's clock. `None` while there is a leader.
    pub lost: Option<Time>,
    /// The newest term whose leader replaced another, and how long there was none.
    pub(super) takeover: Option<(Term, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    pub leader: NodeId,
    pub term: Term,
    pub leaderless_ms: u64,
    pub elected_at_ms: u64,
}

impl Leadership {
    pub fn elected(&mut self, term: Term, id: NodeId, at_ms: u64) {
        self.elected = self.elected.max(Some((term, id, at_ms)));
    }

    /// Records that a node became a candidate because of a leadership transfer.
    pub fn transfer_began(&mut self, term: Term, at_ms: u64) {
        self.last_transfer = self.last_transfer.max(Some((term, at_ms)));
    }

    /// Records where a candidate's log ends when it asks for votes or pre-votes.
    pub fn record_request(&mut self, term: Term, candidate: &Status) {
        self.logs.insert((term, candidate.id()), candidate.log_end());
        if self.logs.len() > CANDIDATES_MAX {
            self.logs.pop_first();
        }
    }

    /// Records that node `at` lost its connection to `peer`. If `peer` leads, this counts as their last contact.
    pub fn link_lost(&mut self, at: NodeId, peer: NodeId, at_ms: u64) {
        if self.last.is_some_and(|(leader, _)| leader == peer) {
            self.record_contact(at, at_ms);
        }
    }

    fn record_contact(&mut self, follower: NodeId, at_ms: u64) {
        let last = self.last_contact_at_ms.entry(follower).or_default();
        *last = at_ms.max(*last);
    }

    /// Updates the state from the live nodes' statuses and the status of the leader that has a majority, if any.
    /// Returns the change if there is a new leader and we know how long the gap was.
    pub fn update<'a>(
        &mut self,
        leader: Option<&Status>,
        live: impl Iterator<Item = &'a Status>,
        now: Time,
    ) -> Option<Change> {
        if let Some((id, term)) = self.last {
            for status in live.filter(|s| s.role() == Role::Follower && (s.leader, s.term) == (id.0, term.0)) {
                // `heard_ms` is in cluster time, so it gives a wall time only if the clock was not slowed meanwhile.
                let heard_at_ms = status.at_ms.saturating_sub(status.heard_ms);
                let clock = status.clock.unwrap_or_default();
                if clock.since_ms <= heard_at_ms && clock.speed_at(heard_at_ms) >= ClusterClock::NORMAL_SPEED {
                    self.record_contact(status.id(), heard_at_ms);
                }
            }
        }
        let Some(leader) = leader else {
            if self.last.is_some() {
                self.lost.get_or_insert(now);
            }
            return None;
        };
        self.lost = None;
        let id = leader.id();
        let term = Term(leader.term);
        let before = self.last.replace((id, term));
        if before == self.last {
            return None;
        }
        // We have a new leader. Find the last time at which a majority, counting the old leader, still heard the old
        // leader.
        let last_contact_at_ms = std::mem::take(&mut self.last_contact_at_ms);
        let old = before.map(|(id, _)| id);
        let voters = leader.voters();
        let by_majority = |at_ms: &u64| {
            let heard = |node| last_contact_at_ms.get(&node).is_some_and(|heard_ms| heard_ms >= at_ms);
            voters.majority(|node| Some(node) == old || heard(node))
        };
        let by_majority_at_ms = last_contact_at_ms.values().copied().filter(by_majority).max();
        let elected = self.elected.filter(|(their_term, node, _)| (*their_term, *node) == (term, id));
        let elected_at_ms = elected.map_or(leader.at_ms, |(_, _, at_ms)| at_ms);
        let lost_at_ms = self
            .last_transfer
            .filter(|(their_term, _)| *their_term == term)
            .map(|(_, at_ms)| at_ms)
            .or(by_majority_at_ms)?;
        Some(Change { leader: id, term, leaderless_ms: elected_at_ms.saturating_sub(lost_at_ms), elected_at_ms })
    }
}
