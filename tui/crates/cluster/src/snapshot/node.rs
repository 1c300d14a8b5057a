//! What this program knows about one node, whether from polling the node or from its status stream.

use std::sync::Arc;

use raftdeck_shared::{cluster::Address, ids::NodeId, plain::plain, wire::Problem};

use super::Status;

pub const FAULTS_OFF: &str = "fault injection is off; set enable_faults = true in cluster.toml and restart the nodes";

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    /// `None` if the node has never answered and no cluster file lists it.
    pub id: Option<NodeId>,
    /// The node's name, or its address if the name is unknown.
    pub name: String,
    pub api: String,
    pub peer: Option<String>,
    pub reach: Reach,
    /// The problem that stops this program from using the node, for the diagnosis.
    pub problem: Option<Problem>,
    /// True if we know that the node has no process.
    pub is_stopped: bool,
    /// The last status that arrived. Use [`Node::status`] to get it only if it is current.
    pub last_status: Option<Arc<Status>>,
    /// When that status arrived, by this program's clock.
    pub received_ms: u64,
}

/// Whether this program can reach a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    Up,
    /// The connection is open, but nothing has arrived lately.
    Silent,
    /// The program at the node's address refuses this client, for the given reason.
    Refused(String),
    #[default]
    Unreachable,
}

impl Node {
    pub fn answers(&self) -> bool {
        self.reach == Reach::Up
    }

    pub(crate) fn is_on_loopback(&self) -> bool {
        Address::try_from(self.api.clone()).is_ok_and(|address| address.is_local())
    }

    pub fn status(&self) -> Option<&Status> {
        if self.answers() { self.last_status.as_deref() } else { None }
    }

    pub fn check_reachable(&self) -> Result<(), String> {
        let why = match &self.reach {
            Reach::Up => return Ok(()),
            Reach::Refused(why) => format!(": {}", plain(why)),
            Reach::Silent | Reach::Unreachable => String::new(),
        };
        Err(format!("{} is not reachable at {}{why}", self.name, self.api))
    }

    /// Fails unless faults can be injected into the node now.
    pub fn check_faults(&self) -> Result<(), String> {
        self.check_reachable()?;
        if self.status().is_some_and(|status| !status.faults_enabled) {
            return Err(format!("{}: {FAULTS_OFF}", self.name));
        }
        Ok(())
    }
}
