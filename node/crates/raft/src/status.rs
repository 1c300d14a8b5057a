//! What can be read from a node: for its driver, for status reports and for the console.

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
    /// The number of unanswered batches.
    pub in_flight: usize,
    /// Ticks since the last message of the follower; `None` if the leader's process was stopped since.
    pub last_contact_ticks_ago: Option<u64>,
    /// The latest round of heartbeats that the follower has answered.
    pub read_round: ReadRound,
    /// The follower's disk has lost entries, and the leader is sending them again.
    pub damaged: bool,
    /// Entries cannot bring the follower further.
    pub needs_snapshot: bool,
    /// The bytes of a snapshot that the follower has stored; `None` if it is not receiving one.
    pub snapshot_offset: Option<u64>,
}

impl Raft {
    /// This node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// This node's data directory.
    #[must_use]
    pub fn storage(&self) -> StorageId {
        self.node.config.storage
    }

    /// The membership in force in this node's log.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.node.membership()
    }

    /// The latest term that this node knows.
    #[must_use]
    pub fn term(&self) -> Term {
        self.node.term()
    }

    /// The candidate that this node has voted for in its term.
    #[must_use]
    pub fn voted_for(&self) -> Option<NodeId> {
        self.node.voted_for()
    }

    /// The role of this node.
    #[must_use]
    pub fn role(&self) -> RoleKind {
        self.role.kind()
    }

    /// The leader of this term, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match self.role {
            Role::Follower { leader } => leader,
            Role::PreCandidate { .. } | Role::Candidate { .. } => None,
            Role::Leader(_) => Some(self.id()),
        }
    }

    /// Whether this leader transfers leadership to another node.
    #[must_use]
    pub fn hands_over(&self) -> bool {
        self.role() == RoleKind::Leader && self.node.transfer.is_some()
    }

    /// The log.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.node.log
    }

    /// The commit index, as far as this node knows.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.node.commit
    }

    /// Whether this node's disk has lost entries that it acknowledged, and a leader has not sent them again yet.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.node.damage().is_some()
    }

    /// The newest snapshot that can be sent.
    #[must_use]
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.node.snapshot.as_ref()
    }

    /// Whether a follower has heard its leader, or a leader a majority, within the longest election timeout. Otherwise
    /// the rest of the group may have gone on without this node, and it should not answer from what it knows.
    #[must_use]
    pub fn in_touch(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.hears_majority(&self.node),
            Role::Follower { leader } => {
                leader.is_some() && self.node.last_leader_contact_at.is_some_and(|at| self.node.is_recent(at))
            }
            Role::PreCandidate { .. } | Role::Candidate { .. } => false,
        }
    }

    /// Ticks until this node asks for pre-votes, and the election timeout that it drew; `None` on a leader.
    #[must_use]
    pub fn election_clock(&self) -> Option<(u64, u32)> {
        let timer = &self.node.election_timer;
        (self.role() != RoleKind::Leader).then(|| (timer.remaining(self.node.now), timer.timeout()))
    }

    /// Ticks since this follower heard the leader of its term.
    #[must_use]
    pub fn last_leader_contact_ticks_ago(&self) -> Option<u64> {
        self.node.last_leader_contact_at.map(|at| self.node.now - at)
    }

    /// Ticks since the last sign of a leader: a message of it, the news that its process is gone, or that this node led.
    #[must_use]
    pub fn leaderless_ticks(&self) -> u64 {
        self.node.now - self.node.leader_seen_at
    }

    /// What this leader knows of its followers; empty on other nodes.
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
