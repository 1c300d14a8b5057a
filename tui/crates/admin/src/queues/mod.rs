//! Queues: their list, their limits, and `pause` and `resume`.

pub mod limit;
pub mod limits;
pub mod list;
pub mod pause;
pub mod throttled;
pub(crate) mod undo;
