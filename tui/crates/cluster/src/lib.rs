//! A model of a cluster, built from what its nodes report. This crate uses neither the terminal nor the network.
//!
//! - [`snapshot`] describes the cluster at one moment;
//! - [`health`] says who leads each group, and whether the group can commit;
//! - [`diagnosis`] lists the cluster's problems;
//! - [`world`] follows the nodes' streams over time, for the console;
//! - [`history`] rebuilds that world at any earlier moment, and reads and writes recordings.

pub mod diagnosis;
pub mod faults;
pub mod health;
pub mod history;
pub mod snapshot;
pub mod world;
