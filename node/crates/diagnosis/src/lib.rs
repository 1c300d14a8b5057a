//! Detects problems with a node and with the queues that it leads. This crate has no clock and does no I/O.
//!
//! The main rules look at outcomes:
//!
//! - Does each group commit? See [`commits`].
//! - Are requests being served? See [`refusals`] and [`credentials`].
//! - Does due work get done, and is none of it lost? See [`queues`].
//! - Is a limit about to be reached? See [`capacity`].
//!
//! The rules in [`node`] and [`replica`] look for the underlying causes. A node evaluates all rules once a second. Each
//! finding has a [`Kind`], and the [`Tracker`] records when it starts and ends.
//! `tui/crates/cluster/src/diagnosis` merges the reports and journals of all nodes.

pub mod capacity;
pub mod clock_steps;
pub mod commits;
pub mod credentials;
mod kind;
pub mod links;
pub mod node;
pub mod pauses;
pub mod queues;
pub mod refusals;
mod remedy;
pub mod replica;
mod tracker;
pub mod waiting;

pub use self::{
    kind::{Kind, Rank, Severity},
    remedy::{Command, Remedy},
    tracker::{Identity, Tracker},
};
