//! The logic and storage of one Raft group on one node. The server and the simulator both run this crate.
//!
//! - [`scheduler`]: decides what to do next, without a clock or I/O. Start here;
//! - [`group`]: the replica, which combines the consensus core and the state machines;
//! - [`storage`]: blocking access to the log, the state database, snapshots and backups;
//! - [`codec`]: converts messages and observations to and from their wire types;
//! - [`config`]: determines which settings and handlers are in effect;
//! - [`status`], [`key_summary`]: the status that a replica reports;
//! - [`first_table`]: the initial placement of groups in a new cluster.

pub mod codec;
pub mod config;
pub mod first_table;
pub mod group;
pub mod key_summary;
pub mod scheduler;
pub mod status;
pub mod storage;
