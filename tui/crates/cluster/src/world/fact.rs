//! A *fact* is anything that the console learns from outside, such as a node's report or an operator's command.
//! Applying facts in order builds the `World`, the console's model of the cluster.
//!
//! A recording is a list of these facts as JSON, so all names here are part of its format.

use std::sync::Arc;

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{Job, JournalPage, KeysSummary, ListReply, Observation, SentMessage},
};
use raftdeck_text::tone::Tone;
use serde::{Deserialize, Serialize};

use super::{calls::CallStep, submit_step::Step};
use crate::snapshot::status::Status;

/// A sentinel time for something that will never happen.
pub const NEVER: u64 = u64::MAX;

/// A timestamp in two forms: the time since the console started (run time), for measuring, and Unix time, for display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Time {
    pub run_ms: u64,
    pub unix_ms: u64,
}

/// A node's index in the list of nodes. We use this because the node's id may not be known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Slot(pub usize);

pub type KeysRead = Result<Arc<KeysSummary>, String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    pub at: Time,
    pub fact: Fact,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// A node for the console to watch. Each new member gets the next [`Slot`].
    Member {
        id: Option<NodeId>,
        name: String,
        api: String,
    },
    /// A node's API address has changed.
    Moved {
        slot: Slot,
        api: String,
    },
    Node(Slot, NodeMsg),
    /// The operator has selected another group.
    Group(GroupId),
    /// The newest jobs, listed by the leader.
    Jobs(Arc<ListReply>),
    /// The details of one job.
    Job(Arc<Job>),
    /// The picture follows this job from now on, or none.
    Follow(Option<u64>),
    /// A node's key summary, or the error from reading it. `None` when the console stops polling it.
    Keys(Slot, Option<KeysRead>),
    /// A command that the operator ran.
    Did {
        text: String,
        action: ActionKind,
    },
    /// Progress of a job that the operator is submitting. The number identifies the submit.
    Submit(u64, Step),
    /// Progress of a write or read of the key `x`. The number identifies the call.
    Call(u64, CallStep),
    /// An event that this console noticed itself.
    Own(Tone, String),
    /// The cluster refused a job that this console submitted.
    Refused(String),
    /// The scenario line that is running, or a fault generated from a seed.
    Script {
        text: String,
        #[serde(alias = "cue")]
        action: ActionKind,
    },
    /// The simulator found a broken invariant.
    Broken(String),
    /// A page of a node's journal. Recordings omit these, since they only hold what happened while recording.
    #[serde(skip)]
    Journal(Arc<JournalPage>),
}

/// A message from a node's stream, or a change in the state of that stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeMsg {
    Connecting,
    /// The first status on a new stream.
    Snapshot(Arc<Status>),
    Status(Arc<Status>),
    Observed(Arc<Observation>),
    Sent(SentMessage),
    /// An observation made before its group was selected. It appears in the events, but does not update the status.
    Earlier(Arc<Observation>),
    /// This many observations were dropped, at the node or here, because this console was too slow.
    Dropped(u64),
    /// The stream is open, but nothing has arrived since this time.
    Silent {
        since_run_ms: u64,
    },
    /// The stream is no longer silent.
    Heard,
    /// The connection was lost; the next attempt is at this time, or `NEVER`.
    Retrying {
        #[serde(alias = "at")]
        at_run_ms: u64,
        why: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<super::node::Disconnect>,
    },
}
