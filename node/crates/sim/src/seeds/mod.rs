//! Runs seeds. `swarm` runs a single seed, `parallel` runs many on all cores, and `shrink` minimises a failing one.

pub(crate) mod parallel;
pub mod shrink;
pub(crate) mod swarm;
