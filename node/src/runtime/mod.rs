//! The tasks that host the schedulers: they bring inputs, write to the disk, and pass on the output.

pub mod config;
pub(crate) mod controller;
pub mod disk;
pub mod driver;
pub(crate) mod log_writer;
pub(crate) mod publisher;
pub(crate) mod sampler;
pub(crate) mod setup;
pub(crate) mod state_thread;
pub(crate) mod ticks;
