//! Commands on jobs, queues and workers.

pub mod cancel;
pub mod change_job;
pub mod event;
pub mod limit;
pub mod pause;
pub mod purge;
pub mod quiet;
pub mod retry;
pub mod selection;
