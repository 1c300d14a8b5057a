//! Raft groups: their list, and how their replicas are placed on the nodes.

pub mod list;
pub mod placement;
mod placement_text;
pub mod placing;
