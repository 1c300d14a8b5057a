//! Types shared by Raftdeck's clients and nodes: ids, job states, roles, scales of time and request limits.
//!
//! This crate uses no clock, I/O or source of randomness, so the state machines can use all of it.

#[doc(hidden)]
pub mod command_words;
pub mod duration;
pub mod histogram;
mod job_ids;
mod job_state;
pub mod keys;
pub mod limits;
mod not_started;
mod progress;
pub mod query;
mod queue_name;
mod raft_ids;
pub mod random;
mod role;
#[doc(hidden)]
pub mod round_trip;
pub mod size;
mod subject;
mod time;
pub mod validation;

pub use self::{
    job_ids::{JobId, LeaseToken, Name, scoped},
    job_state::{JobState, UnknownState},
    not_started::not_started,
    progress::Progress,
    queue_name::{check_queue_name, partitions, queue_name, tag},
    raft_ids::{GroupId, Index, NodeId, Term},
    role::Role,
    subject::Subject,
    time::{ForwardTime, LogTime, Millis, ReplicaTime, Stamp, SteadyTime, Uptime, WallTime},
};
