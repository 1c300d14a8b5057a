//! The messages between nodes: those that are in flight, those that were lost, and the votes of each election.

pub mod lost;
pub mod trace;
pub mod traffic;
pub mod votes;
