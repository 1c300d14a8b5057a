//! Runs scenarios on a simulated cluster.

pub(crate) mod play;
pub(crate) mod programs;
mod world;
