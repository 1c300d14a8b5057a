//! Workers and their tasks: the `workers` list, and the commands `quiet` and `forget`.

pub mod forget;
pub mod list;
pub mod quiet;
pub mod tasks;
