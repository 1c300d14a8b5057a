//! Verbs that save the data of a cluster, and bring it back.

pub mod backup;
pub mod recover;
pub mod release;
pub mod restore;
mod salvage;
