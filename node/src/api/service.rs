//! What the requests to the job service share: the replica, the state database, and how a refusal is reported.

use std::{sync::Arc, time::Duration};

use raftdeck_raft::GroupId;
use tokio_rusqlite::Connection;
use tonic::Status;

use super::refusal::refused;
use crate::{
    etcd,
    handle::{Handle, RequestError},
    listener::no_group,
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

/// What the api needs of one group.
#[derive(Debug)]
pub(crate) struct Served {
    pub(crate) view: Arc<NodeView>,
    pub(crate) state_db: StateDb,
    pub(crate) keys: etcd::Store,
}

/// The job service of one group. Clones share everything.
#[derive(Clone, Debug)]
pub(super) struct JobsService {
    pub(super) view: Arc<NodeView>,
    pub(super) state_db: StateDb,
    pub(super) groups: Arc<[Served]>,
}

impl JobsService {
    /// Returns the job service of a group.
    pub(super) fn of(groups: &Arc<[Served]>, group: GroupId) -> Result<JobsService, Status> {
        let served = groups.get(group.position()).ok_or_else(|| no_group(group.0, groups.len()))?;
        Ok(JobsService {
            view: Arc::clone(&served.view),
            state_db: served.state_db.clone(),
            groups: Arc::clone(groups),
        })
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.view.handle
    }

    /// Converts the reason why a request has no reply.
    pub(super) fn status(&self, error: &RequestError) -> Status {
        refused(&self.view, error)
    }
}
