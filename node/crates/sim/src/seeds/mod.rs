//! Runs seeds: one, many on all cores, or one with ever fewer faults.

pub(crate) mod parallel;
pub mod shrink;
pub(crate) mod swarm;
