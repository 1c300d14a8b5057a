//! Tracks a node's memory and disk space.

pub mod free_space;
pub mod memory;
