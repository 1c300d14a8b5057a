//! Indexes over the jobs. Each knows the record of a job, and nothing of the other indexes or of the operations.

pub(crate) mod counts;
pub(crate) mod due;
pub(crate) mod fences;
pub(crate) mod ordering;
pub(crate) mod paused;
pub(crate) mod ready;
pub(crate) mod recent;
pub(crate) mod rotations;
pub(crate) mod setbacks;
pub(crate) mod sorted;
