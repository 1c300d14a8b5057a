//! Detects stalls: members that do not store entries, and a commit index that does not advance.
//!
//! The quorum shown to users, readiness and the diagnosis all use this definition. It ignores the state of connections.

use std::collections::BTreeMap;

use raftdeck_raft::{Index, NodeId, Raft, Term};
use raftdeck_types::{Millis, ReplicaTime};

/// A wait becomes a stall once it has lasted both `STALL_MS` and `STALL_ELECTIONS` maximum election timeouts.
const STALL_MS: Millis = Millis(4_000);
const STALL_ELECTIONS: u64 = 2;

/// A point in time. Unlike milliseconds, ticks exclude time when the process was suspended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moment {
    tick: u64,
    ms: ReplicaTime,
}

/// An index that is expected to advance, and since when we have been waiting for it to do so.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    index: Index,
    since: Option<Moment>,
}

impl Wait {
    /// Updates the wait. The timer resets when the index changes, or when we are not waiting for it to advance.
    fn update(&mut self, index: Index, is_awaited: bool, now: Moment) {
        if index != self.index || !is_awaited {
            *self = Wait { index, since: None };
        } else {
            self.since.get_or_insert(now);
        }
    }
}

/// Measures how long the commit index and each member's log have failed to advance.
#[derive(Clone, Debug, Default)]
pub struct StallDetector {
    election_ticks: u64,
    now: Moment,
    commit: Wait,
    /// The last index on this node's disk and, on a leader, on each follower's disk.
    stored: BTreeMap<NodeId, Wait>,
}

impl StallDetector {
    pub(super) fn new(election_ticks: u64) -> StallDetector {
        StallDetector { election_ticks, ..StallDetector::default() }
    }

    /// Counts ticks that the host has slept through.
    pub(super) fn count_ticks(&mut self, count: u64) {
        self.now.tick += count;
    }

    /// Updates all waits. Called at every tick.
    pub(super) fn tick(&mut self, raft: &Raft, now: ReplicaTime) {
        self.now = Moment { tick: self.now.tick + 1, ms: now };
        let (last, _) = raft.log().last();
        let is_member = raft.term() > Term(0) && raft.membership().contains(raft.id());
        // A member expects the commit index to advance if it has uncommitted entries, or has lost contact with the
        // group.
        self.commit.update(raft.commit(), is_member && (last > raft.commit() || !raft.has_recent_contact()), self.now);

        self.stored.retain(|node, _| *node == raft.id() || raft.followers().any(|(follower, _)| follower == *node));
        let durable = raft.log().durable();
        self.stored.entry(raft.id()).or_default().update(durable, durable < last, self.now);
        for (node, view) in raft.followers() {
            // In an idle group, silence is the only sign that a follower would not store entries.
            let is_silent = view.last_contact_ticks_ago.is_some_and(|ticks| ticks > self.election_ticks);
            self.stored.entry(node).or_default().update(view.matched, view.matched < last || is_silent, self.now);
        }
    }

    /// The members that store no entries, as far as this node knows.
    pub fn stalled_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.stored.iter().filter(|(_, wait)| self.stalled_ms(wait).is_some()).map(|(node, _)| *node)
    }

    /// Returns how long this replica has been waiting for a commit or a leader, if the wait counts as a stall.
    #[must_use]
    pub fn commit_stalled_ms(&self) -> Option<Millis> {
        self.stalled_ms(&self.commit)
    }

    /// Returns how long a wait has lasted, if that is long enough to count as a stall.
    fn stalled_ms(&self, wait: &Wait) -> Option<Millis> {
        wait.since.filter(|since| self.is_long_ago(*since)).map(|since| self.now.ms - since.ms)
    }

    /// Returns the time of the last tick.
    pub(super) fn now(&self) -> Moment {
        self.now
    }

    /// Returns whether a wait that began at `since` counts as a stall.
    pub(super) fn is_long_ago(&self, since: Moment) -> bool {
        self.now.ms - since.ms >= STALL_MS && self.now.tick - since.tick >= STALL_ELECTIONS * self.election_ticks
    }

    /// Returns whether less than an election timeout has passed.
    pub(super) fn is_recent(&self, since: Moment) -> bool {
        self.now.tick - since.tick < self.election_ticks
    }
}
