//! Cluster membership: the list of members, and the commands that change members or move their replicas.

pub mod add;
pub mod drain;
pub mod list;
pub mod move_replica;
pub mod read;
pub mod remove;
pub mod restart;
pub mod snapshot;
pub mod transfer;
