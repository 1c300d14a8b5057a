//! The tasks that drive a replica: they bring inputs, write to the disk, and execute effects.

pub(crate) mod controller;
pub mod disk;
pub mod driver;
pub(crate) mod log_writer;
pub(crate) mod setup;
pub(crate) mod snapshots;
pub(crate) mod state_thread;
pub(crate) mod ticks;
