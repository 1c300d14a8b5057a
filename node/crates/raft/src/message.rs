//! The messages that nodes send to each other.
//!
//! Invariants:
//! - an envelope's `term` is the sender's term, except in a request for a pre-vote: there it is the term in which the
//!   sender would campaign, and which it has not entered;
//! - `id` counts the messages that a node has sent since its process started; observations on both sides name it.

use bytes::Bytes;

use crate::{Entry, Index, LogStart, NodeId, Origin, ReadRound, StorageId, Term};

/// A message with its sender and receiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// The sender's message counter, from 1.
    pub id: u64,
    pub from: NodeId,
    /// The sender's data directory.
    pub storage: StorageId,
    /// The receiver.
    pub to: NodeId,
    /// The origin of the sender's log.
    pub origin: Origin,
    /// The sender's term, see the first invariant above.
    pub term: Term,
    /// The message itself.
    pub body: Body,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// A candidate asks for a vote, or for a pre-vote (paper 5.2, thesis 9.6).
    RequestVote {
        /// A pre-vote binds neither side.
        pre: bool,
        /// The leader itself asked for this campaign (thesis 3.10), so a live leader is no reason to refuse.
        transfer: bool,
        /// Index and term of the candidate's last entry.
        last: (Index, Term),
    },
    /// The answer to a request for a vote or pre-vote.
    Vote {
        /// Whether this answers a request for a pre-vote.
        pre: bool,
        /// The term of the request, by which answers to an earlier campaign are recognized.
        asked: Term,
        /// Why the vote was refused; `None` if it was granted.
        refused: Option<VoteRefusal>,
    },
    /// The leader sends entries (paper 5.3).
    Append(Append),
    /// The follower's log equals the leader's up to this index, and is on disk up to there.
    Appended {
        /// The last index on which both logs agree.
        index: Index,
        /// The follower's disk is damaged: this acknowledgement counts towards no majority.
        damaged: bool,
    },
    /// The follower does not have the entry before an append.
    Rejected(Rejection),
    /// The leader shows that it is alive, and how far this follower may apply.
    Heartbeat {
        /// The commit index, but at most the last entry that the follower is known to have.
        commit: Index,
        /// The latest round in which the leader makes sure that it still leads.
        read: ReadRound,
        /// What the leader says about its state machine.
        state: Option<StateHash>,
    },
    /// The follower has heard the leader. Sent at once, however slow its disk is.
    HeartbeatReply {
        /// The round of the heartbeat.
        read: ReadRound,
        /// As in [`Body::Appended`].
        damaged: bool,
        /// What the follower says about its state machine.
        state: Option<StateHash>,
    },
    /// The leader asks this node to campaign at once, in order to hand over leadership (thesis 3.10).
    TimeoutNow,
    /// The leader no longer has the entries that this follower needs, and offers a snapshot.
    SnapshotOffer(Box<SnapshotMeta>),
    /// The follower asks for the next chunk of a snapshot.
    SnapshotWanted {
        id: SnapshotId,
        /// The offset of the chunk in bytes.
        offset: u64,
    },
    /// A part of a snapshot.
    SnapshotChunk(Chunk),
    /// A message about a corrupt record or replica. It travels like the others, but the core neither sends nor reads it.
    Repair(Bytes),
}

/// A hash of the state machine, by which replicas are compared. The core only carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StateHash {
    /// The last entry that was applied.
    pub index: Index,
    pub hash: u64,
    /// The format of the hash. Releases that compute the same hashes may share one.
    pub release: u64,
    /// A majority of the voters has this hash.
    pub is_common: bool,
}

impl StateHash {
    /// Whether two hashes must be equal.
    #[must_use]
    pub fn is_comparable(&self, other: StateHash) -> bool {
        (self.index, self.release) == (other.index, other.release)
    }
}

/// A request for a vote as the voter sees it: [`Body::RequestVote`] with sender and term of its envelope.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoteRequest {
    pub(crate) candidate: NodeId,
    pub(crate) term: Term,
    pub(crate) pre: bool,
    pub(crate) transfer: bool,
    pub(crate) last: (Index, Term),
}

/// Entries for a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// Index and term of the entry before the first one sent.
    pub prev: (Index, Term),
    /// Contiguous from `prev + 1`; empty in a probe that only compares `prev`.
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    pub commit: Index,
}

/// The answer to an append that does not continue the follower's log. It says where the logs may still agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rejection {
    /// The index before the entries of the refused append.
    pub prev: Index,
    /// The follower's last entry at or before `prev` whose term is not above the term that the leader sent.
    pub hint: (Index, Term),
    /// The follower's disk is damaged.
    pub damaged: bool,
    /// The follower takes no entries, but only a snapshot as of this entry or a later one. The other fields then say nothing.
    pub wants_snapshot: Option<Index>,
}

/// Why a vote was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteRefusal {
    /// The candidate's term is over.
    StaleTerm,
    /// The voter has voted for another candidate in this term.
    AlreadyVoted(NodeId),
    /// The candidate's log lacks entries that the voter has (paper 5.4.1).
    LogBehind,
    /// The voter has heard a leader within the shortest election timeout (thesis 4.2.3, 9.6).
    LeaderAlive(NodeId),
    /// The voter's disk is damaged, or it is installing a snapshot.
    Damaged,
}

/// Names a snapshot. Two snapshots at the same index may differ in their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId {
    /// The snapshot holds the state after this entry.
    pub index: Index,
    /// The checksum of the whole file.
    pub checksum: u128,
}

/// The description of a snapshot, sent before its content.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotMeta {
    /// Where the log begins after the snapshot is installed.
    pub start: LogStart,
    /// The size of the file.
    pub bytes: u64,
    /// The checksum of the whole file.
    pub checksum: u128,
}

impl SnapshotMeta {
    /// The name of the snapshot.
    #[must_use]
    pub fn id(&self) -> SnapshotId {
        SnapshotId { index: self.start.index, checksum: self.checksum }
    }
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Chunk {
    /// The snapshot it belongs to.
    pub id: SnapshotId,
    /// Its offset in the file, in bytes.
    pub offset: u64,
    /// The content at this offset.
    pub bytes: Bytes,
    /// The checksum of `bytes`, computed by the node that reads the chunk and checked by the node that stores it.
    pub checksum: u32,
}
