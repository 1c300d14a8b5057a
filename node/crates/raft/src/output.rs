//! A node's output: what the driver must write, send, apply and answer.

use crate::{
    Chunk, Entry, Envelope, Index, LogStart, NodeId, Observed, ReadId, SnapshotId, SnapshotMeta, Term, TransferOutcome,
    WriteSeq,
};

/// The persistent state of a node besides its log (paper, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest term that the node has seen.
    pub term: Term,
    /// The candidate that got this node's vote in that term.
    pub voted_for: Option<NodeId>,
    /// Set while the disk lacks entries that the node has acknowledged.
    pub damage: Option<Damage>,
}

/// The extent of the entries that a damaged disk has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Damage {
    /// The node has acknowledged entries up to this index.
    pub until: Index,
    /// The node has acknowledged entries and voted up to this term.
    pub term: Term,
}

impl Damage {
    /// The `term` of a node that was rolled back. That node cannot know how far it has voted and acknowledged, and
    /// `until` is only a lower bound.
    pub const UNKNOWN_TERM: Term = Term(u64::MAX >> 1);
}

/// A write that must become durable atomically, and only after all writes with lower numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// The number to pass to [`Raft::persisted`](crate::Raft::persisted) once the write is on disk.
    pub seq: WriteSeq,
    /// The current term and vote.
    pub hard: HardState,
    /// The new start of the log, if it has changed. It replaces everything stored up to its index.
    pub start: Option<LogStart>,
    /// The driver keeps the stored entries below this index, and replaces the rest with `entries`. If a snapshot has
    /// replaced the log, this is the first index after `start`.
    pub from: Index,
    /// The entries, starting at `from`. Empty if only the term or vote has changed.
    pub entries: Vec<Entry>,
    /// The number of compacted entries, counting back from the start, to keep in the [`Archive`](crate::Archive).
    pub archived: usize,
}

/// The work that the driver must carry out in response to the inputs so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[must_use = "an output that is not carried out loses votes and entries"]
pub struct Output {
    /// To be written to disk.
    pub write: Option<Write>,
    /// Messages to send immediately.
    pub send_now: Vec<Envelope>,
    /// Messages to send once the write `after` is durable.
    pub send_durable: Vec<Envelope>,
    /// Appends that the driver must first fill from the [`Archive`](crate::Archive), up to the given index.
    pub send_archived: Vec<(Envelope, Index)>,
    /// The newest write, in this output or an earlier one.
    pub after: WriteSeq,
    /// Newly committed entries, to be applied in order.
    pub committed: Vec<Entry>,
    /// Finished reads. A successful read may be served once the state machine has applied the given index.
    pub reads: Vec<(ReadId, Result<Index, ReadError>)>,
    /// The outcome of a transfer of leadership that the caller requested.
    pub transferred: Option<TransferOutcome>,
    /// Work on snapshots, in order.
    pub snapshots: Vec<SnapshotTask>,
    /// The events that occurred, in order.
    pub observations: Vec<Observed>,
}

/// Why a read was not confirmed. Nothing was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadError {
    /// This node is not the leader.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// No majority confirmed in time that this node still leads.
    TimedOut,
    /// Too many reads are waiting.
    TooMany { limit: usize },
}

/// Snapshot I/O that the driver performs for the core.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotTask {
    /// Take a snapshot at this index or a later one that is applied and durable. Answered by
    /// [`Raft::snapshot_taken`](crate::Raft::snapshot_taken).
    Take {
        /// Followers need the entries after this index.
        at_least: Index,
    },
    /// Read a chunk for a follower. Answered by [`Raft::chunk_read`](crate::Raft::chunk_read), or by
    /// [`Raft::snapshot_lost`](crate::Raft::snapshot_lost) if the file is missing or has changed.
    Read {
        /// The follower.
        to: NodeId,
        id: SnapshotId,
        /// The offset of the chunk in bytes.
        offset: u64,
    },
    /// Look up how much of this snapshot is stored already, and delete any other partial one. Answered by
    /// [`Raft::chunk_stored`](crate::Raft::chunk_stored).
    Begin(SnapshotMeta),
    /// Store a chunk if its checksum is right. Answered by [`Raft::chunk_stored`](crate::Raft::chunk_stored) in either
    /// case.
    Store(Chunk),
    /// Verify the downloaded snapshot and replace the state machine with it. Answered by
    /// [`Raft::snapshot_installed`](crate::Raft::snapshot_installed), or by
    /// [`Raft::snapshot_refused`](crate::Raft::snapshot_refused) if verification fails.
    Install(SnapshotMeta),
}
