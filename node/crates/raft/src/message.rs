//! The messages that nodes send to each other.
//!
//! Invariants:
//! - An envelope's `term` is the sender's current term. The exception is a pre-vote request, which carries the term
//!   that the sender would campaign in and has not entered yet.
//! - `id` counts the messages that a node has sent since its process started. Observations on both nodes refer to it.

use bytes::Bytes;

use crate::{Entry, Flushed, Index, LogStart, NodeId, Origin, ReadRound, StorageId, Term, Testimony};

/// A message with its sender and receiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// The sender's message counter, from 1.
    pub id: u64,
    pub from: NodeId,
    /// The sender's data directory.
    pub storage: StorageId,
    pub to: NodeId,
    /// The origin of the sender's log.
    pub origin: Origin,
    /// The sender's term, see the first invariant above.
    pub term: Term,
    /// The last entry that the sender knows the receiver to have flushed. See `witness`.
    pub witnessed: Option<Flushed>,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// A candidate asks for a vote, or for a pre-vote (paper 5.2, thesis 9.6).
    RequestVote {
        /// Whether this is a pre-vote, which is not binding on either side.
        pre: bool,
        /// Whether the leader asked for this campaign (thesis 3.10). If so, a live leader is no reason to refuse.
        transfer: bool,
        /// Index and term of the candidate's last entry.
        last: (Index, Term),
    },
    /// The response to a request for a vote or pre-vote.
    Vote {
        /// Whether this answers a request for a pre-vote.
        pre: bool,
        /// The term of the request, so that the candidate can ignore responses to an earlier campaign.
        asked: Term,
        /// Why the vote was refused; `None` if it was granted.
        refused: Option<VoteRefusal>,
    },
    /// The leader sends entries (paper 5.3).
    Append(Append),
    /// The follower acknowledges an append: its log matches the leader's up to `index`, and is on disk.
    Appended {
        index: Index,
        /// The follower's disk is damaged, so this acknowledgement must not count towards a majority.
        damaged: bool,
    },
    /// The follower rejects an append, usually because it lacks the preceding entry.
    Rejected(Rejection),
    /// The leader shows that it is alive, and tells the follower how far it may apply.
    Heartbeat {
        /// The commit index, capped at the last entry that the follower is known to have.
        commit: Index,
        /// The leader's latest read round.
        read: ReadRound,
        /// The hash of the leader's state machine.
        state: Option<StateHash>,
        testimony: Testimony,
    },
    /// The follower responds to a heartbeat, without waiting for its log writes to finish.
    HeartbeatReply {
        /// The round of the heartbeat.
        read: ReadRound,
        /// As in [`Body::Appended`].
        damaged: bool,
        /// The hash of the follower's state machine.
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
        /// How many of the following chunks the leader may send without waiting for their requests.
        chunks_ahead: u32,
    },
    /// A part of a snapshot.
    SnapshotChunk(Chunk),
    /// A message about a corrupt record or replica. It shares the transport, but the core neither sends nor reads it.
    Repair(Bytes),
}

/// A hash of the state machine, used to compare replicas. The core passes it along without interpreting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StateHash {
    /// The last entry that was applied.
    pub index: Index,
    pub hash: u64,
    /// The format of the hash. Releases that compute the same hashes may share one.
    pub release: u64,
    /// Whether a majority of the voters has this hash.
    pub is_common: bool,
}

impl StateHash {
    /// Returns whether both hashes have the same index and format, so that they should be equal.
    #[must_use]
    pub fn is_comparable(&self, other: StateHash) -> bool {
        (self.index, self.release) == (other.index, other.release)
    }
}

/// A [`Body::RequestVote`] together with the sender and term from its envelope.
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
    /// The entries, starting at `prev + 1`. Empty in a probe that only checks `prev`.
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    pub commit: Index,
}

/// The response to an append that does not fit onto the follower's log, with a hint of where the logs may match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rejection {
    /// The `prev` index of the rejected append.
    pub prev: Index,
    /// The follower's last entry at or before `prev` whose term is not above the term that the leader sent.
    pub hint: (Index, Term),
    /// The follower's disk is damaged.
    pub damaged: bool,
    /// If set, the follower accepts only a snapshot at this index or later, and the other fields are meaningless.
    pub wants_snapshot: Option<Index>,
}

/// Why a vote was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteRefusal {
    /// The candidate's term is out of date.
    StaleTerm,
    /// The voter has voted for another candidate in this term.
    AlreadyVoted(NodeId),
    /// The candidate's log lacks entries that the voter has (paper 5.4.1).
    LogBehind,
    /// The voter has heard from a leader within the minimum election timeout (thesis 4.2.3, 9.6).
    LeaderAlive(NodeId),
    /// The voter's disk is damaged, or it is installing a snapshot.
    Damaged,
}

/// Identifies a snapshot. The index is not enough, since two snapshots at the same index may differ in their bytes.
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
