//! Everything that a node sends to another node passes through this module, which applies the injected faults. Calls to
//! a node's API leave through the [`Door`]. The rest of the module carries Raft's messages, for which each node opens
//! one stream to each peer's listener. All groups share that stream.
//!
//! Raft tolerates lost, late and duplicate messages, so the transport never retries. Messages on a stream arrive in
//! order, unless a link fault reorders them. Each peer has a bounded queue, and messages are dropped if the queue is
//! full or the link is down or cut. When a link breaks, we tell the Raft core that its messages in flight were lost.
//!
//! Snapshot chunks use a separate connection. A heartbeat stuck behind a megabyte of data could arrive so late that the
//! follower starts an election.

mod cable;
mod delay_line;
mod door;
mod links;
mod passage;
mod peer_queues;
mod receiver;
mod round_trip;
mod sender;
mod tap;

use std::time::Duration;

use raftdeck_raft::NodeId;
use raftdeck_replica::storage::RestoredFrom;
use raftdeck_shared::{client::Credentials, wire};

use crate::handle::SharedConfig;

pub use self::{
    door::Door,
    links::Links,
    peer_queues::Outbox,
    receiver::{Receiver, UnknownStreams},
};
pub(crate) use self::{door::Timeouts, receiver::serve};

/// Version of the protocol between nodes.
const PROTOCOL: u32 = 1;

/// The value of [`Me::answer_timeout`] under the default timing.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum frame size. It must fit the largest log entry, which can hold an entire bulk request.
const FRAME_BYTES_MAX: usize = 16 << 20;

/// The identity that this node presents to its peers.
#[derive(Clone, Debug)]
pub struct Me {
    pub cluster_id: String,
    pub node: NodeId,
    /// The number of Raft groups.
    pub groups: u32,
    /// The node's memory budget for jobs and keys.
    pub state_bytes_max: u64,
    /// The unique ID of the data directory.
    pub storage_id: String,
    pub restored_from: RestoredFrom,
    pub address: wire::MemberAddress,
    pub config: SharedConfig,
    pub credentials: Credentials,
    /// How long a peer has to respond at each step of connecting.
    pub answer_timeout: Duration,
}
