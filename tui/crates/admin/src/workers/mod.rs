//! Workers: their list, and the command that keeps new jobs from one.

pub mod list;
pub mod quiet;
