//! A running cluster, as seen from outside.
//!
//! - [`target`]: the cluster that a command line names;
//! - [`view`]: what its nodes say of it, asked at the same time;
//! - [`ask`]: requests to one node, with a time limit;
//! - [`groups`]: leader, replicas and state of each Raft group;
//! - [`placing`], [`select`]: changes of the placement table, and the option that selects a group;
//! - [`keys`]: coordination keys;
//! - [`members`]: the members as the leader lists them, and changes of them;
//! - [`quorum`]: whether the cluster has a quorum, now and after a fault;
//! - [`find`], [`wait`]: the node that a name means, and waiting for something to happen.

pub mod diagnosis;
pub mod groups;
pub mod members;
pub mod one_node;
pub mod placing;
pub mod poll;
pub mod quorum;
pub mod ready;
pub mod select;
pub mod target;
pub mod temporary;
pub mod view;

pub use self::{
    select::InGroup,
    target::{CALL_WITHIN, Caller, ClusterArgs, Member, Target, address},
    view::{Row, View},
};
