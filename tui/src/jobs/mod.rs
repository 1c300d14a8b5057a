//! Verbs on jobs, queues, schedules and workers.

pub mod limits;
pub mod list;
pub mod load;
mod moment;
mod named;
mod options;
pub mod queues;
pub mod schedule;
pub mod submit;
pub mod workers;
