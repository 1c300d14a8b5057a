//! A node's roles, and the state specific to each role (paper 5.1 and figure 2).

use std::collections::{BTreeMap, VecDeque};

use crate::{Index, NodeId, ReadId, ReadRound, StorageId, WriteSeq, election::LateRequests, progress::Progress};

/// The role of a node, without its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RoleKind {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether a majority would vote for it, without entering a new term.
    PreCandidate,
    /// Asks for votes in a new term.
    Candidate,
    /// Appends entries and replicates them.
    Leader,
}

impl RoleKind {
    /// Returns the role's name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            RoleKind::Follower => "follower",
            RoleKind::PreCandidate => "pre-candidate",
            RoleKind::Candidate => "candidate",
            RoleKind::Leader => "leader",
        }
    }
}

/// A node's role, with the state specific to it. In `votes`, `true` means granted and `false` means refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    Follower {
        leader: Option<NodeId>,
    },
    PreCandidate {
        votes: BTreeMap<NodeId, bool>,
    },
    Candidate {
        votes: BTreeMap<NodeId, bool>,
        /// The write that persists the candidate's vote for itself. The vote counts once this write is durable.
        own_vote: Option<WriteSeq>,
        late: Option<LateRequests>,
    },
    Leader(Leader),
}

impl Role {
    pub(crate) fn kind(&self) -> RoleKind {
        match self {
            Role::Follower { .. } => RoleKind::Follower,
            Role::PreCandidate { .. } => RoleKind::PreCandidate,
            Role::Candidate { .. } => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }
}

/// The state of a leader, created at each election.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    /// The progress of every other member, and of recently removed members.
    pub(crate) followers: BTreeMap<NodeId, Progress>,
    /// The weight of the entries after the commit index.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) elected_at: u64,
    /// When the last heartbeats were sent to all followers.
    pub(crate) heartbeat_at: u64,
    /// When heartbeats last carried a testimony. See `witness`.
    pub(crate) testified_at: u64,
    /// The leader does not step down before this tick. After a suspension, it needs time to hear from its peers again.
    pub(crate) grace_until: u64,
    pub(crate) own_disk: OwnDisk,
    pub(crate) thrift: ThriftyReplication,
    pub(crate) deferred_commits: DeferredCommits,
    pub(crate) reads: Reads,
    /// Members that have sent messages from a data directory other than the one they are bound to.
    pub(crate) new_directories: BTreeMap<NodeId, NewDirectory>,
}

/// Tracks whether the leader's own disk has stalled: its durable index, and since when it has been stuck there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OwnDisk {
    pub(crate) durable: Index,
    pub(crate) since: u64,
}

/// The reads that await confirmation, in order of arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Reads {
    pub(crate) waiting: VecDeque<WaitingRead>,
    /// The most recently started round of heartbeats.
    pub(crate) round: ReadRound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct WaitingRead {
    pub(crate) token: ReadId,
    pub(crate) asked_at: u64,
    /// The round that will confirm the read, and the index that must be applied before serving it. `None` until a round
    /// starts.
    pub(crate) round: Option<(ReadRound, Index)>,
}

/// A data directory that a member has started to use in place of the one it is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct NewDirectory {
    pub(crate) storage: StorageId,
    /// The heartbeat round that the directory must answer to prove that it is live. `None` until we send one.
    pub(crate) asked: Option<ReadRound>,
    pub(crate) has_answered: bool,
}

/// The state of thrifty replication as of the last tick. While a leader is busy, it delays appends to the followers
/// that it does not need for a majority. See `thrift`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ThriftyReplication {
    /// The last index at that tick. Entries up to here are sent to all followers without delay.
    pub(crate) due: Index,
    pub(crate) is_busy: bool,
}

/// The latest run of consecutive entries that no follower is waiting to apply, so that we need no extra message to
/// announce their commit. See [`Raft::commit_can_wait`](crate::Raft::commit_can_wait).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct DeferredCommits {
    /// The index just before the run.
    pub(crate) after: Index,
    pub(crate) last: Index,
}
