//! What the requests to the job service share: the replica, the state database, and how a refusal is reported.

use std::{sync::Arc, time::Duration};

use tokio_rusqlite::Connection;
use tonic::Status;

use super::refusal::refused;
use crate::{
    handle::{Handle, RequestError},
    status::NodeView,
    storage::{Files, StateStore},
};

/// Time limit of an operation, after which its outcome is unknown. The caller's own deadline may be shorter.
pub(super) const OPERATION_MAX: Duration = Duration::from_secs(5);

/// The state database, for reads.
#[derive(Clone, Debug)]
pub struct StateDb {
    /// The thread that has it open.
    pub thread: Connection,
    /// Its queries.
    pub store: StateStore,
    /// The directory that it is in.
    pub files: Arc<dyn Files>,
}

/// The job service of this node. Clones share everything.
#[derive(Clone, Debug)]
pub(super) struct JobsService {
    pub(super) view: Arc<NodeView>,
    pub(super) state_db: StateDb,
}

impl JobsService {
    pub(super) fn handle(&self) -> &Handle {
        &self.view.handle
    }

    /// Converts the reason why a request has no reply.
    pub(super) fn status(&self, error: &RequestError) -> Status {
        refused(&self.view.book, self.view.node, error)
    }
}
