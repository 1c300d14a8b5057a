//! Jobs and queues: the backlog and the throughput over time.

pub mod attempts;
pub mod depth;
pub mod jobs;
pub mod queues;
pub mod story;
pub mod throughput;
