//! The audit log, which records the requests of operators.

pub mod list;
pub mod rows;
