//! The steps that the console goes through when the operator submits a job.

use serde::{Deserialize, Serialize};

/// A step of a submit. These are stored in recordings. Nodes are identified by their API address.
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
    Ended(SubmitOutcome),
    /// The command has ended, with or without a reply.
    Left,
}

/// The final answer that the client received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubmitOutcome {
    Done { job: u64, index: u64 },
    Refused(String),
    Unknown(String),
}
