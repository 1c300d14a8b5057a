//! Networking: the listeners, and the transport for Raft messages between nodes.

pub(crate) mod listener;
pub mod ports;
pub mod transport;
