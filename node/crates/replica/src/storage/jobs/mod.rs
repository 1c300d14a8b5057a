//! The tables of `state.db` that hold jobs, and the searches and deletions that run on them.

pub(super) mod blocks;
pub(super) mod deletion;
pub mod dependents;
pub(super) mod expired;
pub(super) mod expiries;
pub(super) mod failed;
pub(super) mod finish_times;
pub(super) mod finished_bytes;
pub(super) mod inputs;
pub(super) mod payloads;
pub(super) mod retention;
pub(super) mod rows;
pub mod search;
pub(super) mod store;

pub use self::{failed::estimate_bytes as failed_bytes, inputs::find as kept_input};
