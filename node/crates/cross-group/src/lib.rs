//! What nodes ask each other, and the algorithms that span groups.
//!
//! A [`PeerRequest`] goes to the leader of a group with [`ask`], and has a typed reply. Nothing here knows a clock, a socket or a
//! thread: the server and the simulator each provide a [`Host`], and run the same code.
//!
//! | module | algorithm |
//! |---|---|
//! | [`fan_out`] | sends an operation to the groups that it concerns, and merges their replies |
//! | [`claims`] | a claim over several groups |
//! | [`schedule_names`] | keeps the names of schedules unique |
//! | [`bulk`], [`dependents`] | acts on all jobs that match a query, and retries a pipeline |
//! | [`retention`] | holds all groups together to `keep_finished` |
//! | [`dependencies`] | reads what a job waits for, and which jobs wait for it |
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
    host::{Caller, Host, Kind, LEADER_MAX, OTHER_GROUP_MAX, PeerRequest, ask, at_leader, serve, timeout},
    local_group::{LocalGroup, Pending},
    volatile_state::VolatileState,
};
