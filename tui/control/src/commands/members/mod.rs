//! Commands on the members of a cluster and on their replicas.

pub mod add;
pub mod drain;
pub mod move_replica;
pub mod remove;
pub mod restart;
pub mod snapshot;
pub mod transfer;
