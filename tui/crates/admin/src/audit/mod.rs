//! The audit log, which records the requests of operators.

pub mod backups;
pub mod list;
pub mod rows;
