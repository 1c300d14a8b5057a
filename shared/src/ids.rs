//! The ids on the wire, as types.
//!
//! A bare `u64` exists only inside generated messages: the receiver first gives it its type.

pub use raftdeck_types::{GroupId, Index, JobId, LeaseToken, NodeId, Term};
