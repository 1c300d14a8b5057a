//! The process lifecycle: command line, startup and shutdown.

pub(crate) mod check;
pub mod cli;
mod demo_data;
mod health_check;
mod init;
mod log;
mod log_sink;
pub mod node;
pub(crate) mod planned_stop;
mod reload_socket;
mod removal;
mod retention_scope;
pub(crate) mod service_manager;
mod signals;
mod stage;
mod tab;
mod worker;
