//! Converts the values of the consensus core and the replica to the wire, and back.

mod job_event;
pub mod membership;
pub mod message;
pub mod observation;
pub mod summary;
