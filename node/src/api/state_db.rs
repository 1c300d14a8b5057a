//! Read access to a group's state database, for the services.

use std::sync::Arc;

use raftdeck_replica::storage::{Files, StateStore};

use crate::state_thread::StateThread;

#[derive(Clone, Debug)]
pub struct StateDb {
    pub thread: StateThread,
    /// The queries to run on that thread.
    pub store: StateStore,
    /// The directory that contains the database.
    pub files: Arc<dyn Files>,
}
