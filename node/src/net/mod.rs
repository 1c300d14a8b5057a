//! Connections: the listeners, and the transport of Raft messages between nodes.

pub(crate) mod listener;
pub mod ports;
pub mod transport;
