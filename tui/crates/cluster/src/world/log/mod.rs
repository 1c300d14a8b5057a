//! The nodes' Raft logs: their newest entries, and how far each has been replicated.

pub mod entries;
pub mod followed;
pub(super) mod news;
pub mod replication;
