//! The steps of an operator's submit, as the console follows and records them.

use serde::{Deserialize, Serialize};

/// Recordings have these. A node is named by the address of its API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    Began,
    Sent {
        api: String,
    },
    /// An attempt has failed, and the client tries again.
    Failed {
        api: String,
        why: String,
    },
    Ended(Told),
    /// The command is over, with an answer or without.
    Left,
}

/// What the client was told in the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Told {
    Done { job: u64, index: u64 },
    Refused(String),
    Unknown(String),
}
