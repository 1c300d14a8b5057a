//! The output of a replica: writes, messages, and answers to requests.

use raftdeck_jobs::{JobEvent, Limit};
use raftdeck_placement::NoMajority;
use raftdeck_raft::{Envelope, Index, Membership, NodeId, Observed, SnapshotTask, Term, Write};
use raftdeck_shared::wire::{DiskSpace, StoredRecord};
use thiserror::Error;

use super::{Reply, input::Ticket, memory::MemoryUse};

/// The reply to a request that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied<R> {
    /// The index of the entry that ran the call. For a retried call, this is the entry of the original.
    pub index: Index,
    pub reply: R,
}

/// Why a request was refused. Except for [`Refused::Unknown`], the request definitely did not run.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refused {
    /// The caller should retry at `leader`, if known.
    #[error("this node is not the leader")]
    NotLeader { leader: Option<NodeId> },
    /// Another node may lead by now.
    #[error("the leader has lost contact with the majority")]
    NoMajority,
    /// The membership change would not be able to commit.
    #[error("the change would leave {}", .0.describe(|node| node.to_string()))]
    LosesQuorum(NoMajority),
    #[error("more than {limit_bytes} bytes of entries are waiting to be committed")]
    Overloaded { limit_bytes: usize },
    /// The disks of these nodes are low on space, and the operation would add data.
    #[error("{}", low_disks(.0, NodeId::to_string))]
    LowDisks(Vec<(NodeId, DiskSpace)>),
    /// A member has reached its memory limit, and the operation would add data. The text names the largest consumer.
    #[error("{}", .0.describe(.0.node, .1.as_deref()))]
    NoMemory(MemoryUse, Option<String>),
    /// A limit of the service is reached.
    #[error("{0}")]
    Full(Full),
    #[error("another leader took over before this was committed")]
    Superseded,
    /// Another node will lead soon.
    #[error("leadership is being handed over to {target}")]
    Transferring { target: NodeId },
    #[error("leadership was lost before the request committed; its outcome is unknown")]
    Unknown,
    /// Something else has to finish first. The same request may succeed a moment later.
    #[error("{0}")]
    AskAgain(String),
    /// The request is impossible in the current state, or was tried and failed.
    #[error("{0}")]
    NotNow(String),
    #[error("{0}")]
    UnknownHandler(String),
    #[error("the lease of job {job} belongs to another user")]
    ForeignLease { job: u64 },
    #[error("{0} runs an older release, which does not know this operation, or is down; upgrade or start it first")]
    OlderRelease(NodeId),
}

/// The limit that was reached.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Full {
    #[error(transparent)]
    Jobs(Limit),
    #[error("{0}")]
    KeyStore(String),
    #[error("{0}")]
    CeleryQuota(String),
    /// The disk space for changes that accumulate while a backup is read.
    #[error("{0}")]
    BackupSpace(String),
}

/// Describes [`Refused::LowDisks`] with the names of the nodes.
pub fn low_disks(disks: &[(NodeId, DiskSpace)], name: impl Fn(&NodeId) -> String) -> String {
    let disks: Vec<String> = disks.iter().map(|(node, space)| format!("{} ({space})", name(node))).collect();
    format!("no disk space for more jobs: {}; `raftdeck status` says how to free some", disks.join(", "))
}

/// The outcome of a request.
pub(super) type Outcome<R> = Result<Applied<R>, Refused>;

/// Answers to requests other than operations. A successful answer is the log index at which it holds.
pub(super) type Answers = Vec<(Ticket, Result<Index, Refused>)>;

/// An event for observers of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Something happened in the consensus core.
    Core(Observed, Details),
    /// An applied operation changed something.
    Applied {
        /// The term of this node when it applied the entry.
        term: Term,
        index: Index,
        what: JobEvent,
    },
    /// A record of the state database was found corrupt.
    Corrupt { term: Term, record: StoredRecord },
    /// A record is no longer corrupt. `peer` sent the copy. If `peer` is `None`, the record was overwritten or deleted.
    Repaired { term: Term, record: StoredRecord, peer: Option<NodeId> },
}

/// Extra information for an observation of the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Details {
    None,
    /// The new membership.
    Membership(Box<Membership>),
    /// The voters that have acknowledged the entry that a leader committed.
    OnDisk(Box<[NodeId]>),
}

/// The work that the scheduler must carry out after a round.
#[derive(Debug, Default)]
#[must_use]
pub struct Effects {
    /// A log write to make durable and then report as [`Input::Persisted`](super::Input::Persisted).
    pub write: Option<Write>,
    /// Messages that can be sent immediately.
    pub send: Vec<Envelope>,
    pub replies: Vec<(Ticket, Outcome<Reply>)>,
    /// Answers to reads, transfers, membership changes and compactions.
    pub answers: Answers,
    /// Appends whose entries, up to the given index, must first be read from disk.
    pub send_archived: Vec<(Envelope, Index)>,
    /// Snapshot work, in order.
    pub snapshots: Vec<SnapshotTask>,
    /// What happened, in order.
    pub events: Vec<Event>,
    /// Set if our state at this index differs from the majority's. The replica must start over.
    pub diverged: Option<Index>,
}
