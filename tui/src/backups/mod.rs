//! Commands that back up, restore and recover the data of a cluster.

pub mod backup;
pub mod recover;
pub mod release;
pub mod restore;
mod salvage;
