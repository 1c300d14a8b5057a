//! The nodes' Raft logs: their newest entries, and how far each has been replicated.

pub(super) mod captions;
pub mod entries;
pub mod followed;
pub mod repair;
pub mod replication;
pub mod runs;
