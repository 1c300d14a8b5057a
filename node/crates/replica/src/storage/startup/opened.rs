//! The open files and the state with which a node starts.

use tokio_rusqlite::rusqlite::Connection;

use crate::{
    group::Machine,
    storage::{
        log::store::{LoadedLog, LogStore},
        state::store::StateStore,
    },
};

/// The open files of a node.
#[derive(Debug)]
pub struct OpenedNode {
    /// The connection to `log.db`.
    pub log: Connection,
    pub log_store: LogStore,
    pub groups: Vec<OpenedGroup>,
}

/// The open state of one group. See [`Opened`] for the fields.
#[derive(Debug)]
pub struct OpenedGroup {
    pub state: Connection,
    pub state_store: StateStore,
    pub found: LoadedLog,
    pub machine: Machine,
}

/// The open files of a node with one group.
#[derive(Debug)]
pub struct Opened {
    /// The connection to `log.db`.
    pub log: Connection,
    pub log_store: LogStore,
    /// The connection to `state.db`.
    pub state: Connection,
    pub state_store: StateStore,
    /// The content of `log.db`.
    pub found: LoadedLog,
    /// The state machine, restored from `state.db`.
    pub machine: Machine,
}
