//! The interface between a scenario and its cluster, simulated or real.

use std::collections::BTreeMap;

use raftdeck_shared::wire;
use raftdeck_types::NodeId;
use thiserror::Error;

use crate::{
    group_rows::GroupRows,
    programs::Host,
    statement::{RequestState, Statement},
};

/// The state of each node; `None` if it is down.
pub type Nodes = BTreeMap<NodeId, Option<wire::NodeStatus>>;

/// The answer to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub state: RequestState,
    /// The reply as text, for comparison with other replies.
    pub reply: String,
}

/// Why a command stops a scenario.
#[derive(Debug, Error)]
pub enum Stop {
    /// The simulator has detected a broken invariant.
    #[error("{0}")]
    Violation(String),
    /// An expectation failed, or the command could not be executed.
    #[error("{0}")]
    Unexpected(String),
}

/// A simulated or real cluster on which scenarios run. `Player` implements the commands that are the same for both.
pub trait World {
    type Host: Host;

    /// Returns a node's machine, for a program to run on.
    ///
    /// # Errors
    /// The address of the node is unknown.
    fn host(&mut self, node: NodeId) -> Result<Self::Host, Stop>;

    /// Runs a command on the cluster. Returns what it prints, and the events that it caused.
    ///
    /// # Errors
    /// The command cannot be executed.
    fn act(&mut self, command: &Statement) -> Result<Vec<String>, Stop>;

    /// Lets time pass until something happens, but no later than `until_us`. Returns the events.
    ///
    /// # Errors
    /// The cluster broke an invariant.
    fn pass(&mut self, until_us: u64) -> Result<Vec<String>, Stop>;

    /// The time since the start.
    fn now_us(&self) -> u64;

    /// The state of each node.
    fn nodes(&mut self) -> Nodes;

    /// The state of each group, if there are several.
    fn groups(&mut self) -> GroupRows {
        GroupRows::new()
    }

    /// Returns the answer to the request with this number, if it has arrived.
    fn answer(&mut self, client: u64) -> Option<Answer>;

    /// The time at which the answer arrived; `None` if this cluster does not record it.
    fn answered_us(&self, _client: u64) -> Option<u64> {
        None
    }

    /// Tries to make `node` the leader: by a transfer from `leader`, or by an election timeout if there is no leader.
    ///
    /// # Errors
    /// The transfer or the timeout cannot be requested.
    fn lead(&mut self, node: NodeId, leader: Option<NodeId>) -> Result<(), Stop>;
}
