//! The life of the process: its command line, its start and its end.

pub(crate) mod check;
pub mod cli;
mod health_check;
pub mod node;
pub(crate) mod planned_stop;
mod retention_scope;
pub(crate) mod service_manager;
mod tab;
