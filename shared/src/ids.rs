//! Typed wrappers for the ids on the wire.
//!
//! Bare `u64` ids should only appear in generated messages. The receiver wraps them before use.

pub use raftdeck_types::{GroupId, Index, JobId, LeaseToken, NodeId, Term};
