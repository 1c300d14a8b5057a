//! The inputs that a replica handles.

use bytes::Bytes;
use raftdeck_raft::{Chunk, Envelope, Index, Membership, NodeId, SnapshotId, SnapshotMeta, WriteSeq};
use raftdeck_shared::{faults::LateVoters, wire::DiskSpace};
use raftdeck_types::LogTime;
use raftdeck_users::audit::Note;

use super::{Call, Machine};

/// Identifies a request until it is answered. Later requests have greater tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

impl Ticket {
    /// The ticket for a node's own internal requests. Nobody waits for the answer.
    pub const OWN: Ticket = Ticket(0);
}

#[derive(Clone, Debug)]
pub enum Input {
    Tick,
    /// The host slept through this many ticks. They only advance timers. An [`Input::Tick`] follows to do what is due.
    SkippedTicks(u64),
    /// A wall clock reading in unix milliseconds, from this node or from a peer that sent a message.
    Clock(NodeId, LogTime),
    /// The disk space of this node or of a peer that sent a message. `None` if the space is not low.
    DiskSpace(NodeId, Option<DiskSpace>),
    /// Whether the certificate of this node, or of a peer that sent a message, has expired.
    CertificateExpired(NodeId, bool),
    Message(Envelope),
    /// An operation to append to the log. If the call belongs to a session, it runs only once.
    Request(Ticket, Call),
    /// Like a request, but a long poll that gets no jobs waits for up to this many ticks.
    Wait(Ticket, Call, u64),
    /// This log write and all earlier ones are durable.
    Persisted(WriteSeq),
    /// A peer has connected, and may need to be told that the group was recovered.
    Connected(NodeId),
    /// Tell this peer what it is known to have flushed.
    Remind(NodeId),
    /// Another group has found that this node was rolled back.
    RolledBack,
    /// Messages on their way to this peer are lost.
    LinkLost(NodeId),
    /// As [`Input::LinkLost`], and the peer's host reports that the peer's process has ended.
    PeerGone(NodeId),
    /// Begin an election at once, without a pre-vote.
    Campaign(LateVoters),
    /// This process did not run for longer than an election timeout.
    Slept,
    /// Answer when a linearizable read is possible.
    Read(Ticket),
    /// Transfer leadership.
    Transfer(Ticket, NodeId),
    /// Change the membership without checking that the voters respond.
    Change(Ticket, Change),
    /// Change the membership if enough voters respond to commit the change.
    GuardedChange(Ticket, Change, ChangeMode),
    /// The state database has everything up to this index on disk.
    StatePersisted(Index),
    /// Compact the log as far as possible.
    Compact(Ticket),
    /// The compacted entries up to this index can no longer be read from disk.
    ArchiveLost(Index),
    /// This follower has no room for the entries that it lacks.
    PreferSnapshot,
    /// A snapshot can be sent.
    SnapshotTaken(SnapshotMeta),
    /// A snapshot that was made here can no longer be sent.
    SnapshotLost(SnapshotId),
    /// A chunk was read, for a follower.
    ChunkRead(NodeId, Chunk),
    /// This many bytes of a snapshot are stored.
    ChunkStored(SnapshotId, u64),
    /// A snapshot has been installed, and this machine was restored from it.
    SnapshotInstalled(SnapshotMeta, Box<Machine>),
    /// A snapshot that was received is damaged.
    SnapshotRefused(SnapshotId),
}

/// A membership change as an operator asks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A node joins, as a learner first.
    Add {
        node: NodeId,
        /// The node's address, encoded by the transport.
        address: Bytes,
        /// Whether to promote the node to voter once it has caught up.
        promote: bool,
    },
    Remove {
        node: NodeId,
    },
    /// Make exactly these members the voters.
    Voters(Vec<NodeId>),
    /// Replace the whole membership.
    To(Box<Membership>),
    /// A change with its audit log entry. The leader appends the audit entry directly after the new membership. It
    /// therefore commits only if the change does, and before a leader that removes itself steps down.
    Audited {
        change: Box<Change>,
        note: Box<Note>,
    },
}

impl Change {
    /// Adds an entry for the audit log, if there is one.
    #[must_use]
    pub fn with_note(self, note: Option<Box<Note>>) -> Change {
        match note {
            Some(note) => Change::Audited { change: Box::new(self), note },
            None => self,
        }
    }

    /// The node that this change removes.
    #[must_use]
    pub fn removed_node(&self) -> Option<NodeId> {
        match self {
            Change::Remove { node } => Some(*node),
            Change::Audited { change, .. } => change.removed_node(),
            Change::Add { .. } | Change::Voters(_) | Change::To(_) => None,
        }
    }
}

/// What to do once a guarded change has passed its check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeMode {
    Apply,
    DryRun,
}

/// A request that has no answer yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) ticket: Ticket,
    pub(super) since_tick: u64,
}
