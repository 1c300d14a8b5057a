//! Networking: the listeners, and the transport for everything that nodes send each other.

pub(crate) mod listener;
pub mod ports;
pub mod transport;
