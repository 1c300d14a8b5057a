//! One Raft group on one node: everything that it decides, and how it is stored. The server and the simulator both run it.
//!
//! - [`scheduler`]: what happens when, without clock or I/O. Start here;
//! - [`group`]: the replica, which is the consensus core and the state machines in one value;
//! - [`storage`]: its log, its state database and their copies, by blocking calls;
//! - [`codec`]: its messages and observations on the wire;
//! - [`config`]: which settings and handlers are in effect;
//! - [`status`], [`key_summary`]: what it reports about itself;
//! - [`first_table`]: where the groups of a new cluster begin.

pub mod codec;
pub mod config;
pub mod first_table;
pub mod group;
pub mod key_summary;
pub mod scheduler;
pub mod status;
pub mod storage;
