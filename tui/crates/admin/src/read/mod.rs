//! One read model for each kind of object: how it is read, its row, and its JSON.
//!
//! The console and the command line both call these. A read of several groups or nodes returns what it got, and names the rest.

pub mod access;
pub mod audit;
pub mod certificates;
pub mod entries;
pub mod errors;
pub mod faults;
pub mod groups;
pub mod incidents;
pub mod jobs;
pub mod keys;
pub mod limits;
pub mod nodes;
pub mod problems;
pub mod queues;
mod reader;
pub mod schedules;
pub mod users;
pub mod workers;

pub use self::reader::{Contact, Missing, NameOf, Partial, Reader, Routes};
