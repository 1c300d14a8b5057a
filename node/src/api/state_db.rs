//! Read access to a group's state database, for the services.

use std::sync::Arc;

use raftdeck_replica::storage::{Files, StateStore};

use crate::runtime::state_thread::StateThread;

/// A handle for reading a group's state database.
#[derive(Clone, Debug)]
pub struct StateDb {
    /// The thread that owns the connection.
    pub thread: StateThread,
    /// The queries to run on that thread.
    pub store: StateStore,
    /// The directory that contains the database.
    pub files: Arc<dyn Files>,
}
