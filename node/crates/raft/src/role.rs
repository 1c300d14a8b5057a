//! The roles of a node, and the state that only one role has (paper 5.1 and figure 2).

use std::collections::{BTreeMap, VecDeque};

use crate::{Index, NodeId, ReadId, ReadRound, StorageId, WriteSeq, progress::Progress};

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
    /// The name of the role in lower case.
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

/// The role of a node, with the state that exists only in this role. In `votes`, `true` is granted and `false` refused.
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
        /// The write that makes the candidate's vote for itself durable. The vote counts when the write is done.
        own_vote: Option<WriteSeq>,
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
    /// Every member except the leader itself, and for a while those that were removed.
    pub(crate) followers: BTreeMap<NodeId, Progress>,
    /// The weight of the entries after the commit index.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) elected_at: u64,
    /// When the last heartbeats were sent to all followers.
    pub(crate) heartbeat_at: u64,
    /// Until this tick the leader need not hear a majority: after its process did not run for a while, the others must be heard
    /// first.
    pub(crate) grace_until: u64,
    pub(crate) own_disk: OwnDisk,
    pub(crate) thrift: Thrift,
    pub(crate) unhurried: Unhurried,
    pub(crate) reads: Reads,
    /// Members that speak from another data directory than the one they are bound to.
    pub(crate) new_directories: BTreeMap<NodeId, NewDirectory>,
}

/// How far the leader's log is on its own disk, and since when that has not changed although more is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OwnDisk {
    pub(crate) durable: Index,
    pub(crate) since: u64,
}

/// The reads that wait for a leader's confirmation, in the order in which they came.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Reads {
    pub(crate) waiting: VecDeque<WaitingRead>,
    /// The latest round of heartbeats that has begun.
    pub(crate) round: ReadRound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct WaitingRead {
    pub(crate) token: ReadId,
    pub(crate) asked_at: u64,
    /// The round that confirms the read, and the index that the state machine must have applied to answer it; `None`
    /// until a round begins.
    pub(crate) round: Option<(ReadRound, Index)>,
}

/// A data directory that speaks in the name of a member that is bound to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct NewDirectory {
    pub(crate) storage: StorageId,
    /// The round of heartbeats that it must answer to show that it exists; `None` before it was asked.
    pub(crate) asked: Option<ReadRound>,
    pub(crate) has_answered: bool,
}

/// What a leader noted at its last tick, for `thrift`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Thrift {
    /// The end of the log. All followers get the entries up to here without delay.
    pub(crate) due: Index,
    pub(crate) is_busy: bool,
}

/// The latest consecutive entries whose commit no follower is waiting for. See [`Raft::commit_can_wait`](crate::Raft::commit_can_wait).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Unhurried {
    /// The entry before the first of them.
    pub(crate) after: Index,
    pub(crate) last: Index,
}
