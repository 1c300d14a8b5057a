//! Bulk actions. The node that gets a request runs it (`run`), and the leader of each group takes its steps (`steps`). An action is a
//! future, so it stops after the current step when its caller leaves.

pub(crate) mod action;
mod run;
pub mod steps;

pub use self::{action::Counts, run::BulkRun};
