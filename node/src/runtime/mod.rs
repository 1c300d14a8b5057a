//! The tasks that drive a replica: they bring inputs, write to the disk, and execute effects.
//!
//! | file | content |
//! |---|---|
//! | `driver` | the task that owns the replica of one group |
//! | `handle` | sends requests from the rest of the process to that task |
//! | `disk` | the disk as one group uses it |
//! | `log_writer` | writes the logs of all groups with one flush |
//! | `ticks` | the timer of a driver |
//! | `snapshots` | makes, sends, receives and installs snapshots |

pub(crate) mod controller;
pub mod disk;
pub mod driver;
pub(crate) mod log_writer;
pub(crate) mod setup;
pub(crate) mod snapshots;
pub(crate) mod ticks;
