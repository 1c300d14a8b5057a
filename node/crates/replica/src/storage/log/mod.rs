//! The Raft log on disk: `log.db`, and the mark that records how far the log must reach.

pub(super) mod mark;
pub(super) mod read;
mod replay;
pub(super) mod rows;
pub(super) mod store;
pub(super) mod tail;
mod write;
