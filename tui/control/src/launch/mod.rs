//! Starts and stops nodes on this machine.
//!
//! - [`folder`]: the folder of a cluster, with a data directory, a log and a pid for each node;
//! - [`certificates`]: makes the certificates of a cluster with TLS;
//! - [`log`]: reads the log of a node;
//! - [`process`]: a process with its start time, so that a reused pid is noticed;
//! - [`terminals`]: the terminals that nodes can be opened in; [`tab`]: the tabs and panes of nodes;
//! - [`binary`]: finds the `raftdeck-node` program;
//! - [`ports`]: free addresses for a new cluster;
//! - [`temporary`]: a cluster that ends with the call that started it;
//! - [`ready`]: waits until started nodes answer and a leader is elected.
//!
//! All state is on disk: the call that starts a node ends, and the next call must find the node.

pub mod binary;
pub mod certificates;
pub mod folder;
pub mod log;
pub mod machines;
pub mod ports;
pub mod process;
pub mod tab;
pub mod terminals;

pub use self::{
    folder::{CLUSTER_FILE, Folder, Started, Stopped, new_cluster_id, new_file},
    log::Log,
    tab::{Shape, Terminal},
};
