//! What is wrong with a node and with the queues that it leads. Nothing here has a clock or does I/O.
//!
//! The rules judge outcomes: does a group commit ([`commits`]), are requests served ([`refusals`], [`credentials`]), does due work get
//! done and is none lost ([`queues`]), and is a limit near ([`capacity`])? The rules in [`node`] and [`replica`] explain the answers.
//!
//! A node applies them once a second, and each names a [`Kind`] of problem. The [`Tracker`] gives problems their starts and ends.
//! `tui/crates/admin/src/cluster/diagnosis` merges the reports and the journals of all nodes.

pub mod capacity;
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
