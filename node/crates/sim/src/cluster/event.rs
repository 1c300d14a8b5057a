//! The events that a simulated cluster reports to its caller.

use std::time::Duration;

use raftdeck_raft::{Index, NodeId};
use raftdeck_replica::group::{Applied, Event, Refused, Ticket};

/// The length of a tick, the unit in which replicas measure time.
pub(crate) const TICK: Duration = Duration::from_micros(TICK_US);

pub(crate) const TICK_US: u64 = 10_000;

#[derive(Clone, Debug)]
pub enum ClusterEvent {
    /// An event of a node's replica.
    Observed(NodeId, Event),
    /// The answer to a state machine operation, or `None` if the node crashed.
    Answered(Ticket, Option<Result<Applied, Refused>>),
    /// The answer to a control request, or `None` if the node crashed.
    ControlAnswered(Ticket, Option<Result<Index, Refused>>),
    /// A node's process ended because its disk failed.
    DiskFailed(NodeId, String),
}
