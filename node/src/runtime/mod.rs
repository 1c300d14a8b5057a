//! The tasks that drive a replica: they bring inputs, write to the disk, and carry out effects.
//!
//! | file | content |
//! |---|---|
//! | `driver` | the task that owns the replica |
//! | `guard` | refuses operations that must not enter the log |
//! | `handle` | sends requests from the rest of the process to that task |
//! | `disk` | writes to the log and to the state database |
//! | `snapshots` | makes, sends, receives and installs snapshots |

pub mod disk;
pub mod driver;
mod guard;
pub mod handle;
pub(crate) mod snapshots;
