//! How much memory and disk space a node has.

pub mod free_space;
pub mod memory;
