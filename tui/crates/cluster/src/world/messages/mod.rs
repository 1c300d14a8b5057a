//! The messages between nodes: those that are in flight, and the votes and messages of each election.

pub mod trace;
pub mod traffic;
pub mod votes;
