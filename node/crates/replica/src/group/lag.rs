//! Decides which replicas are *behind*: so far from the end of the log that a commit would have to wait for them.
//!
//! A replica is measured in *laps*. A lap ends when the replica has stored all that was committed when the lap began.
//! The replica is behind once a lap lasts as long as a stall, and has caught up after a lap that is shorter than an
//! election timeout. The gap between the two keeps a busy follower from flapping.
//!
//! A replica that has started or lost contact takes itself to be behind until it knows better. Only an append tells it
//! the leader's commit index, because a heartbeat's is capped at what the follower has.

use std::collections::BTreeMap;

use raftdeck_raft::{Body, Config, Index, NodeId, Raft, RoleKind};

use super::progress::{Moment, StallDetector};

#[derive(Clone, Copy, Debug, Default)]
struct Laps {
    /// The goal of the current lap, and when the lap began.
    current: Option<(Index, Moment)>,
    is_behind: bool,
}

impl Laps {
    const BEHIND: Laps = Laps { current: None, is_behind: true };

    fn update(&mut self, stored: Index, commit: Index, clock: &StallDetector) {
        let (goal, since) = *self.current.get_or_insert((commit, clock.now()));
        if stored >= commit {
            *self = Laps::default();
        } else if stored >= goal {
            self.is_behind &= !clock.is_recent(since);
            self.current = Some((commit, clock.now()));
        } else {
            self.is_behind |= clock.is_long_ago(since);
        }
    }
}

/// What a message from the leader says about its commit index.
#[derive(Clone, Copy, Debug)]
pub(super) enum Heard {
    Exactly(Index),
    AtLeast(Index),
}

impl Heard {
    pub(super) fn of(body: &Body) -> Option<Heard> {
        match body {
            Body::Append(append) => Some(Heard::Exactly(append.commit)),
            Body::Heartbeat { commit, .. } => Some(Heard::AtLeast(*commit)),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Lag {
    own: Laps,
    /// The leader's commit index, if we have learned it since we last lost contact.
    leader_commit: Option<Index>,
    /// The tick of the first heartbeat since we last lost contact.
    first_heartbeat_tick: Option<u64>,
    /// A leader that sends only heartbeats for this long has nothing that we lack.
    quiet_ticks: u64,
    followers: BTreeMap<NodeId, Laps>,
}

impl Lag {
    pub(super) fn new(config: &Config) -> Lag {
        Lag {
            own: Laps::BEHIND,
            leader_commit: None,
            first_heartbeat_tick: None,
            // The leader repeats a lost append when a heartbeat is answered after this timeout.
            quiet_ticks: u64::from(config.election_ticks_min + 3 * config.heartbeat_ticks),
            followers: BTreeMap::new(),
        }
    }

    pub(super) fn hear_leader(&mut self, heard: Heard, tick: u64) {
        let commit = match heard {
            Heard::Exactly(commit) => commit,
            // The leader sends 0 to a follower that needs a snapshot.
            Heard::AtLeast(Index(0)) => return,
            Heard::AtLeast(_) if tick - *self.first_heartbeat_tick.get_or_insert(tick) < self.quiet_ticks => return,
            Heard::AtLeast(commit) => commit,
        };
        self.leader_commit = self.leader_commit.max(Some(commit));
    }

    /// Measures this replica. Call it at each tick, and after each round.
    pub(super) fn update_own(&mut self, raft: &Raft, clock: &StallDetector) {
        if raft.role() == RoleKind::Leader || !raft.has_recent_contact() {
            self.own = if raft.role() == RoleKind::Leader { Laps::default() } else { Laps::BEHIND };
            self.leader_commit = None;
            self.first_heartbeat_tick = None;
        } else if let Some(commit) = self.leader_commit {
            self.own.update(raft.commit().min(raft.log().durable()), commit, clock);
        }
    }

    /// Measures a leader's followers. Call it at each tick.
    pub(super) fn update_followers(&mut self, raft: &Raft, clock: &StallDetector) {
        self.followers.retain(|node, _| raft.followers().any(|(follower, _)| follower == *node));
        for (node, view) in raft.followers() {
            self.followers.entry(node).or_default().update(view.matched, raft.commit(), clock);
        }
    }

    /// Returns whether this replica or, on a leader, one of its followers is behind.
    pub(super) fn is_behind(&self, raft: &Raft, node: NodeId) -> bool {
        let laps = if node == raft.id() { Some(&self.own) } else { self.followers.get(&node) };
        laps.is_some_and(|laps| laps.is_behind)
    }
}
