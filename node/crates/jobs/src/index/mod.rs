//! Indexes over the jobs. Each index depends on the job record, but not on the operations.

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
