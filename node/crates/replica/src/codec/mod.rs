//! Converts the types of the consensus core and the replica to and from the wire types.

pub mod job;
mod job_event;
pub mod membership;
pub mod message;
pub mod observation;
pub mod summary;
