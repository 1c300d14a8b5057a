//! Algorithms that span several Raft groups, and the requests that nodes send each other to run them.
//!
//! [`call_leader`] sends a [`PeerRequest`] to a group's leader and returns a typed reply. This crate does not use clocks,
//! sockets or threads directly. The server and the simulator each provide a [`Host`], so both run the same code.
//!
//! | module | algorithm |
//! |---|---|
//! | [`fan_out`] | sends an operation to the groups that it affects, and merges their replies |
//! | [`claims`] | claims jobs from several groups |
//! | [`schedule_names`] | keeps schedule names unique across groups |
//! | [`bulk`], [`dependents`] | acts on all jobs that match a query, and retries a pipeline |
//! | [`retention`] | enforces `keep_finished` across all groups |
//! | [`dependencies`] | reads a job's dependencies and dependents |
//! | [`lookups`] | reads the parents and the lock that an operation needs |

mod as_of;
pub mod bulk;
pub mod claims;
pub mod dependencies;
pub mod dependents;
mod error;
pub mod fan_out;
mod host;
mod local_group;
pub mod lookups;
pub mod requests;
pub mod retention;
pub mod schedule_names;
pub mod search;
mod volatile_state;

pub use self::{
    as_of::AsOf,
    error::{Cause, NotDone, PeerError, Refusal, Unknown, unexpected},
    host::{
        Caller, Host, Kind, LEADER_TIMEOUT, OTHER_GROUP_TIMEOUT, PeerRequest, at_leader, call_leader, serve, timeout,
    },
    local_group::{LocalGroup, PeerFuture},
    volatile_state::VolatileState,
};
