//! What is wrong with a node and with the queues that it leads. Nothing here has a clock or does I/O.
//!
//! Once a second, a node takes samples and passes them to the rules in [`node`], [`replica`], [`queues`] and [`refusals`]. Each rule
//! names a [`Kind`] of problem. The [`Tracker`] reports those that have lasted, with their start times. They are then in the node's
//! status, log and metrics. `tui/control/src/cluster/diagnosis` merges the reports of all nodes for `status`, `doctor` and the console.

pub mod disk_trend;
mod kind;
pub mod node;
pub mod queues;
pub mod refusals;
pub mod replica;
pub mod scan;
mod tracker;
pub mod waiting;

pub use self::{
    kind::{Kind, Severity},
    tracker::{Identity, Tracker},
};
