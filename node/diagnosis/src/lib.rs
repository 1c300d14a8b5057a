//! What is wrong with a node and with the queues that it leads. Nothing here has a clock or does I/O.
//!
//! There are three questions: does a group commit ([`commits`]), does each queue keep up, and is work being lost (both [`scan`])? The rules in
//! [`node`], [`replica`] and [`refusals`] explain the answers. A node applies them once a second, and each names a [`Kind`] of problem. The
//! [`Tracker`] gives problems their starts and ends. `tui/control/src/cluster/diagnosis` merges the reports and the journals of all nodes.

mod backlogs;
pub mod commits;
pub mod disk_trend;
mod kind;
mod losses;
pub mod node;
pub mod refusals;
mod remedy;
pub mod replica;
mod report;
mod runs;
pub mod scan;
mod tracker;
mod trend;
pub mod waiting;

pub use self::{
    kind::{Kind, Severity},
    remedy::{Command, Remedy},
    tracker::{Identity, Tracker},
};
