//! Starts and stops nodes on this machine.
//!
//! All state is kept on disk, since the command that starts a node exits and later commands must find the node again.

pub mod audit;
pub mod binary;
pub mod bit_flip;
pub mod certificates;
pub mod directory;
pub mod keeper;
pub mod log;
pub mod machines;
pub mod owner;
pub mod ports;
pub mod process;
pub mod tab;
pub mod temporary;
pub mod terminal;
pub mod terminals;

pub use self::{
    directory::{CLUSTER_FILE, ClusterDirectory, Started, Stopped, needs_tls, new_cluster_id, new_file, own_tls},
    log::Log,
    terminal::{Shape, Terminal},
};
