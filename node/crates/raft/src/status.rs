//! Read-only accessors for the driver, status reports and the console.

use crate::{
    Index, Log, Membership, NodeId, Raft, ReadRound, RoleKind, Sending, SnapshotMeta, StorageId, Term,
    progress::Progress, role::Role,
};

/// A leader's view of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PeerView {
    /// The follower has the log on disk up to this index.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// How the leader sends to the follower.
    pub sending: Sending,
    /// The number of batches in flight.
    pub in_flight: usize,
    /// Ticks since we last heard from the follower. `None` if the leader's process has been suspended since.
    pub last_contact_ticks_ago: Option<u64>,
    /// The latest round of heartbeats that the follower has answered.
    pub read_round: ReadRound,
    /// The follower's disk has lost entries, and the leader is sending them again.
    pub damaged: bool,
    /// Whether the follower can only catch up through a snapshot.
    pub needs_snapshot: bool,
    /// The bytes of a snapshot that the follower has stored; `None` if it is not receiving one.
    pub snapshot_offset: Option<u64>,
}

impl PeerView {
    /// Returns whether the follower has all its data, and can be relied on for the log up to `index`.
    #[must_use]
    pub fn holds(&self, index: Index) -> bool {
        !self.damaged && !self.needs_snapshot && self.matched >= index
    }
}

impl Raft {
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// Returns the id of this node's data directory.
    #[must_use]
    pub fn storage(&self) -> StorageId {
        self.node.config.storage
    }

    /// Returns the latest membership in this node's log.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.node.membership()
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.node.term()
    }

    /// Returns the candidate that this node voted for in the current term.
    #[must_use]
    pub fn voted_for(&self) -> Option<NodeId> {
        self.node.voted_for()
    }

    #[must_use]
    pub fn role(&self) -> RoleKind {
        self.role.kind()
    }

    /// Returns the leader of the current term, if known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match self.role {
            Role::Follower { leader } => leader,
            Role::PreCandidate { .. } | Role::Candidate { .. } => None,
            Role::Leader(_) => Some(self.id()),
        }
    }

    /// Returns whether this node is a leader that is transferring leadership.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        self.role() == RoleKind::Leader && self.node.transfer.is_some()
    }

    #[must_use]
    pub fn log(&self) -> &Log {
        &self.node.log
    }

    /// Returns the highest index that this node knows to be committed.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.node.commit
    }

    /// Returns whether this node has lost acknowledged entries that a leader has not resent yet.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.node.damage().is_some()
    }

    /// Returns the newest snapshot that can be sent to followers.
    #[must_use]
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.node.snapshot.as_ref()
    }

    /// Returns whether we have heard from our leader (or, as leader, from a majority) within the maximum election
    /// timeout. If not, the group may have moved on without us, and we should not answer from our local state.
    #[must_use]
    pub fn has_recent_contact(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.hears_majority(&self.node),
            Role::Follower { leader } => {
                leader.is_some() && self.node.last_leader_contact_at.is_some_and(|at| self.node.is_recent(at))
            }
            Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        }
    }

    /// See [`Config::is_slow_motion`](crate::Config::is_slow_motion).
    #[must_use]
    pub fn is_slow_motion(&self) -> bool {
        self.node.config.is_slow_motion
    }

    /// Returns the ticks left on the election timer, and its full timeout. `None` on a leader.
    #[must_use]
    pub fn election_clock(&self) -> Option<(u64, u32)> {
        let timer = &self.node.election_timer;
        (self.role() != RoleKind::Leader).then(|| (timer.remaining(self.node.now), timer.timeout()))
    }

    /// Returns the ticks since this follower last heard from the current leader.
    #[must_use]
    pub fn last_leader_contact_ticks_ago(&self) -> Option<u64> {
        self.node.last_leader_contact_at.map(|at| self.node.now - at)
    }

    /// Returns the ticks since we last led, heard from a leader, or learned that the leader's process had exited.
    #[must_use]
    pub fn leaderless_ticks(&self) -> u64 {
        self.node.now - self.node.leader_seen_at
    }

    /// Returns the leader's view of each follower. Empty on other nodes.
    pub fn followers(&self) -> impl Iterator<Item = (NodeId, PeerView)> {
        let followers = match &self.role {
            Role::Leader(leader) => Some(&leader.followers),
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => None,
        };
        followers.into_iter().flatten().map(|(node, progress)| (*node, self.view(progress)))
    }

    fn view(&self, progress: &Progress) -> PeerView {
        PeerView {
            matched: progress.matched(),
            next: progress.next(),
            sending: progress.sending(),
            in_flight: progress.in_flight(),
            last_contact_ticks_ago: progress.last_contact_at().map(|at| self.node.now - at),
            read_round: progress.read_round(),
            damaged: progress.is_damaged(),
            needs_snapshot: self.node.needs_snapshot(progress),
            snapshot_offset: progress.snapshot_offset(),
        }
    }
}
