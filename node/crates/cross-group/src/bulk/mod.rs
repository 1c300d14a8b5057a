//! Bulk actions. The node that receives the request coordinates it (`run`), and each group's leader executes the steps
//! (`steps`). An action is a future, so it stops after the current step if its caller disconnects.

pub(crate) mod action;
mod run;
pub mod steps;

pub use self::{action::Counts, run::BulkRun};
