//! Queues: their list, their limits, and `pause` and `resume`.

pub mod limit;
pub mod limit_rows;
pub mod limits;
pub mod list;
pub mod pause;
pub mod rows;
pub(crate) mod undo;
