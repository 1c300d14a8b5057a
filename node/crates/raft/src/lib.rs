//! Raftdeck's consensus core: a deterministic implementation of Raft that does no I/O.
//!
//! Raft (Ongaro and Ousterhout 2014, "the paper"; Ongaro's dissertation, "the thesis") replicates a log across a group
//! of nodes. A leader is elected for a *term*, and only the leader appends entries. Once a majority has an entry on
//! disk, the entry is *committed* and will be in the log of every later leader. Every node applies the committed
//! entries in order.
//!
//! # Driving a node
//!
//! [`Raft`] has no clock, disk, network or source of randomness. The code that owns it, the *driver*, feeds it inputs
//! by calling [`tick`](Raft::tick), [`receive`](Raft::receive), [`propose`](Raft::propose) and
//! [`persisted`](Raft::persisted). The driver then takes an [`Output`], which lists what to write, send, apply and
//! answer. Inputs are batched: a hundred proposals between two outputs become one write, and one message per peer.
//! `Raft` is `Clone + Eq + Hash`, so the same code runs in production, in the simulator and in the model checker.
//!
//! # Ordering writes and messages
//!
//! The driver may send the messages in `send_now` immediately. These include a leader's appends and heartbeats, which
//! go out while the leader's own write is still in flight (thesis 10.2.1). The driver must hold back the messages in
//! `send_durable` until the write `after` is on disk. These are votes, vote requests and acknowledgements, each of
//! which promises that something is on this node's disk. For the same reason, a leader counts itself towards a majority
//! only for entries that are on its own disk.
//!
//! # Files
//!
//! The files are listed in reading order: first the data types, then the node, then the protocol.
//!
//! | file | content |
//! |---|---|
//! | `ids` | ids of data directories, writes and reads |
//! | `quorum`, `membership` | majorities, voters and learners, joint consensus |
//! | `log`, `archive` | the log in memory; compacted entries that are kept on disk for slow followers |
//! | `message`, `output`, `observation`, `config` | a node's inputs and outputs |
//! | `progress` | a leader's record of one follower: match index, next index, batches in flight |
//! | `random`, `timer` | the randomised election timeout |
//! | `role` | follower, candidate and leader, with the state specific to each |
//! | `node` | the state common to all roles |
//! | `raft` | the main entry points, term changes and role changes |
//! | `status` | read-only accessors |
//! | `refusal` | detecting messages that no correct node would send |
//! | `origin` | telling apart logs from different bootstraps or recoveries of a group |
//! | `election`, `fitness` | pre-votes and votes; which nodes may lead |
//! | `replication` | appends, log matching, heartbeats and commits |
//! | `thrift` | how a busy leader delays appends that it does not need for a majority |
//! | `leader` | a leader's periodic work, and when it gives up leadership |
//! | `read` | linearizable reads without a log entry |
//! | `reconfigure` | membership changes and the promotion of learners |
//! | `transfer` | leadership transfer |
//! | `snapshot` | sending a snapshot to a follower that needs compacted entries |
//! | `damage`, `lost_state`, `lost_disk` | recovering from the loss of entries, the state machine or the whole disk |
//! | `witness` | how peers notice a node that has gone back in time |
//! | `model`, `test_leader` | tests only: the model checker, and a leader fixture |
//!
//! # Invariants
//!
//! Assertions stay enabled in release builds, so a node stops if it finds an invariant broken. A peer cannot trigger
//! this, because a message that would break an invariant is refused.
//!
//! 1. The term never decreases. A vote is never withdrawn or changed (paper 5.2).
//! 2. A leader never overwrites or removes entries of its own log (paper 5.3).
//! 3. An entry at or below the commit index is never truncated (paper 5.4).
//! 4. A leader counts acknowledgements only for entries of its own term (paper 5.4.2, figure 8).
//! 5. A node only confirms votes and entries that are on its disk.
//! 6. There is at most one leader in a term.
//! 7. A membership takes effect as soon as it is appended, and only one change runs at a time (thesis 4.1, 4.3).
//! 8. If a node's disk has lost entries, its acknowledgements do not count towards a majority.
//!
//! # Caveats
//!
//! - Entries are held in memory until they are compacted.
//! - A member is bound to its data directory when a leader first hears from it. If the member loses its disk before
//!   then, nobody notices.
//! - A node whose data directory was replaced by an older copy only finds out from a peer that knows of a later entry.
//! - There are no leader leases: a read costs a round of heartbeats, which all waiting reads share.
//!
//! `docs/design/raft-pitfalls.md` lists bugs found in other implementations, and our tests against each of them.

mod archive;
mod condition;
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
mod witness;

pub use self::{
    archive::Archive,
    condition::{Condition, Database, Wait},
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
    witness::{Flushed, Testimony, Witnessed},
};
pub use raftdeck_types::{GroupId, Index, NodeId, Term};
