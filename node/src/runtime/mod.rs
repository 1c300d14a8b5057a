//! The tasks that run the schedulers: they feed in the inputs, perform disk I/O and dispatch the output.

pub mod config;
pub(crate) mod controller;
pub mod disk;
pub mod driver;
pub(crate) mod log_writer;
pub(crate) mod peer_backups;
pub(crate) mod publisher;
pub(crate) mod sampler;
pub(crate) mod setup;
pub(crate) mod ticks;
