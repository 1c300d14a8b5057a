//! The consensus core of Raftdeck: Raft as a value that takes inputs and gives outputs.
//!
//! Raft (Ongaro and Ousterhout 2014, "the paper"; Ongaro's dissertation, "the thesis") keeps the same log on a majority
//! of nodes. A leader is elected for a *term*, and only the leader appends entries. An entry that a majority has on
//! disk is *committed* and will be in the log of every later leader. Every node applies the committed entries in order.
//!
//! # Shape
//!
//! [`Raft`] has no clock, no disk, no network and no source of randomness. Its driver calls [`tick`](Raft::tick),
//! [`receive`](Raft::receive), [`propose`](Raft::propose) and [`persisted`](Raft::persisted) as often as needed, and
//! then takes one [`Output`]: what to write, send, apply and answer. A hundred proposals between two outputs become one
//! write and one message for each peer. The value is `Clone + Eq + Hash`, so the same code runs in production, in the
//! simulator and in the model checker.
//!
//! # Order of disk and network
//!
//! The messages of an output come in two parts. `send_now` may leave at once: appends and heartbeats of a leader, whose
//! own write is in flight at the same time (thesis 10.2.1). `send_durable` may leave only when the write `after` is on
//! disk: votes, requests for votes and acknowledgements, because each of them vouches for something on this node's
//! disk. A leader counts itself towards a majority by the same rule.
//!
//! # Files
//!
//! Each file uses only those above it.
//!
//! | file | content |
//! |---|---|
//! | `ids` | numbers as types: node, term, index |
//! | `quorum`, `membership` | majorities; voters; joint memberships; the data directory of each member |
//! | `log` | the entries in memory, and how much of them is on disk |
//! | `message`, `output`, `observation`, `config` | the values that go in and out |
//! | `progress` | what a leader knows of one follower: match index, next index, unanswered batches |
//! | `random`, `timer` | the election timeout |
//! | `role` | follower, candidate, leader, and the state that only one role has |
//! | `node` | the state that a node has in every role |
//! | `raft` | the inputs and the output; terms and changes of the role |
//! | `status` | what can be read from a node |
//! | `refusal` | messages that no correct node sends |
//! | `origin` | which founding a log descends from; generations of a group that was recovered |
//! | `election` | timeouts, pre-votes and votes |
//! | `replication` | appends, agreement of logs, heartbeats, commitment |
//! | `thrift` | a busy leader sends at once only to a majority |
//! | `leader` | what a leader does at each tick, and when it should no longer lead |
//! | `read` | linearizable reads without a log entry |
//! | `reconfigure` | changes of the membership, promotion of learners, removed leaders |
//! | `transfer` | transfer of leadership |
//! | `snapshot` | how a follower gets what was compacted |
//! | `damage`, `lost_disk` | a disk that lost entries; a member with a new disk |
//!
//! # Invariants
//!
//! Assertions keep them in release builds too: a node that finds one broken stops. No message can bring that about: one
//! that breaks an invariant is refused.
//!
//! 1. The term never falls. A vote is never taken back or changed (paper 5.2).
//! 2. A leader never overwrites or removes entries of its own log (paper 5.3).
//! 3. An entry at or below the commit index is never truncated (paper 5.4).
//! 4. A leader counts acknowledgements only for entries of its own term (paper 5.4.2, figure 8).
//! 5. A node vouches to its peers only for what is on its disk.
//! 6. There is at most one leader in a term.
//! 7. A membership is in force from the moment it is appended, and there is one change at a time (thesis 4.1, 4.3).
//! 8. The acknowledgements of a node whose disk has lost entries count towards no majority.
//!
//! # Caveats
//!
//! - Entries are held in memory until they are compacted.
//! - A member is bound to its data directory when a leader first hears from it. A disk that is lost before that goes
//!   unnoticed.
//! - An old copy of a whole directory has lost votes and entries without a trace. The host must detect it.
//! - There are no leader leases: a read costs a round of heartbeats, which all waiting reads share.
//!
//! `docs/design/raft-pitfalls.md` lists the bugs of other implementations and the tests which show that this one does not have them.

mod archive;
mod config;
mod damage;
mod election;
mod fitness;
mod ids;
mod leader;
mod log;
mod lost_disk;
mod lost_state;
mod membership;
mod message;
#[cfg(test)]
mod model;
mod node;
mod observation;
mod origin;
mod output;
mod progress;
mod quorum;
mod raft;
mod random;
mod read;
mod reconfigure;
mod refusal;
mod replication;
mod role;
mod snapshot;
mod status;
#[cfg(test)]
mod test_leader;
mod thrift;
mod timer;
mod transfer;

pub use self::{
    archive::Archive,
    config::{Config, Restart},
    ids::{ReadId, ReadRound, StorageId, WriteSeq},
    log::{Entry, EntryKind, Log, LogStart},
    membership::{Learner, Membership},
    message::{Append, Body, Chunk, Envelope, Rejection, SnapshotId, SnapshotMeta, StateHash, VoteRefusal},
    observation::{Cause, Observation, Observed, TransferOutcome},
    origin::Origin,
    output::{Damage, HardState, Output, ReadError, SnapshotTask, Write},
    progress::Sending,
    quorum::majority,
    raft::{ProposeError, Raft},
    reconfigure::ChangeError,
    refusal::MessageRefusal,
    role::RoleKind,
    status::PeerView,
    transfer::TransferError,
};
pub use raftdeck_types::{GroupId, Index, NodeId, Term};
