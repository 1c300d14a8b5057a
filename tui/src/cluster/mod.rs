//! Verbs that set up a cluster, or show its state.

pub mod audit;
pub mod cert;
pub mod config;
pub mod doctor;
pub mod faults;
pub mod groups;
pub mod init;
pub mod logs;
pub mod members;
pub mod placement;
pub mod reload;
pub mod share;
pub mod status;
pub mod tab_args;
pub mod up;
pub mod user;
pub mod watch;
