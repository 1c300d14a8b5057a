//! The updates that an observer of a simulated cluster receives.

use std::{ops::ControlFlow, sync::Arc};

use raftdeck_shared::wire;
use raftdeck_types::NodeId;

use crate::action::ActionKind;

/// A callback that receives each frame and returns whether to continue.
pub type Observer = Arc<dyn Fn(Frame) -> ControlFlow<()> + Send + Sync>;

/// Everything that changed since the last frame.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Virtual time in microseconds.
    pub at_us: u64,
    pub updates: Vec<Update>,
}

/// One change.
#[derive(Clone, Debug)]
pub enum Update {
    /// There is a new node.
    Joined(NodeId),
    /// A node has started.
    Up(NodeView),
    /// The present state of a node.
    State(NodeView),
    /// A node is down, with the reason.
    Down(NodeId, String),
    /// The keys or the watches of a node have changed.
    Keys(NodeId, Arc<wire::KeysSummary>),
    /// The newest job has changed. Only reported in slow motion.
    Job(Arc<wire::Job>),
    /// A node observed something.
    Observed(Box<wire::Observation>),
    /// A node sent a message.
    Sent(wire::SentMessage),
    /// A scenario line was run, or the seed injected a fault.
    Action(String, ActionKind),
    /// The answer to a client.
    Answer(String),
}

/// A node's status, and the faults that the node does not know of.
#[derive(Clone, Debug)]
pub struct NodeView {
    pub status: Box<wire::NodeStatus>,
    /// The faults, each with the affected peer, if any.
    pub faults: Vec<(Option<NodeId>, String)>,
}

/// The result of an observed run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// No invariant was broken, and every expectation held.
    pub ok: bool,
    /// Describes the result, naming the broken invariant if there is one.
    pub message: String,
}
