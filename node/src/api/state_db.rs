//! The state database of a group, as the services read it.

use std::sync::Arc;

use raftdeck_replica::storage::{Files, StateStore};

use crate::runtime::state_thread::StateThread;

/// The state database, for reads.
#[derive(Clone, Debug)]
pub struct StateDb {
    /// The thread that has it open.
    pub thread: StateThread,
    /// Its queries.
    pub store: StateStore,
    /// The directory that it is in.
    pub files: Arc<dyn Files>,
}
