//! Classifies actions on a cluster: scenario lines, faults that a simulation seed injects, and operator commands.

use serde::{Deserialize, Serialize};

/// What an action does to the cluster. Recordings keep using the names from the first release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActionKind {
    /// A comment, which does nothing.
    Comment,
    /// Time passes, or a client sends a request.
    #[serde(rename = "life")]
    Request,
    /// A process ends.
    Kill,
    /// Any other fault begins.
    #[serde(rename = "break")]
    Fault,
    /// A fault ends.
    #[serde(rename = "repair")]
    Repair,
    /// A process starts.
    Start,
    /// The leader or the members change on request.
    Change,
    /// An expectation holds.
    #[serde(rename = "proof")]
    Check,
}

impl ActionKind {
    /// Whether the action begins a fault.
    #[must_use]
    pub fn is_fault(self) -> bool {
        matches!(self, ActionKind::Kill | ActionKind::Fault)
    }
}
