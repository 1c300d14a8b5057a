//! Messages between nodes: one stream for each ordered pair, shared by all groups, on the peer listener.
//!
//! Raft tolerates lost, late and duplicate messages; those on one stream arrive in order, unless a link fault reorders them.
//! So nothing is retried here. Each peer has a bounded queue. Messages that do not fit, or that find the link down or cut,
//! are dropped, and the core learns that its messages in flight are lost.
//!
//! Chunks of snapshots use a connection of their own: a heartbeat behind a megabyte would be late, and its follower would
//! start an election.

mod cable;
mod delay_line;
mod links;
mod peer_queues;
mod receiver;
mod round_trip;
mod sender;
mod tap;

use std::time::Duration;

use raftdeck_raft::NodeId;
use raftdeck_replica::storage::RestoredFrom;
use raftdeck_shared::{client::Credentials, wire};

use crate::runtime::config::SharedConfig;

pub use self::{
    links::Links,
    peer_queues::Outbox,
    receiver::{Receiver, UnknownStreams, serve},
};

/// Version of the protocol between nodes.
const PROTOCOL: u32 = 1;

/// For [`Me::answer_timeout`], with the default timing.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Largest frame: a whole bulk is one entry.
const FRAME_BYTES_MAX: usize = 16 << 20;

/// The identity that this node shows to its peers.
#[derive(Clone, Debug)]
pub struct Me {
    pub cluster_id: String,
    pub node: NodeId,
    /// The number of Raft groups.
    pub groups: u32,
    /// Memory for jobs and keys.
    pub state_bytes_max: u64,
    /// Of the data directory.
    pub storage_id: String,
    pub restored_from: RestoredFrom,
    pub address: wire::MemberAddress,
    pub config: SharedConfig,
    pub credentials: Credentials,
    /// Time for a peer to answer in each step of a connection.
    pub answer_timeout: Duration,
}
