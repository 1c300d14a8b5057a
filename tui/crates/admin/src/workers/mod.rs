//! Workers: the `workers` list and the `quiet` command.

pub mod list;
pub mod quiet;
