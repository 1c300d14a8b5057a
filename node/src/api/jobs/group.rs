//! The job service's interface to the local replica of one group. Nothing here contacts another node.

use std::{sync::Arc, time::Duration};

use raftdeck_cross_group::{Cause, LocalGroup, PeerError, Refusal};
use raftdeck_jobs::{Job, JobId};
use raftdeck_raft::GroupId;
use raftdeck_replica::{
    group::{self, Applied, Refused, Replica},
    storage::{StateStore, StorageError},
};
use raftdeck_shared::cluster::JobSettings;
use tokio::sync::Semaphore;
use tokio_rusqlite::rusqlite::Connection;
use tonic::Status;

use super::{payloads::Payloads, waiters::Waiters};
use crate::{
    api::{
        call::{
            WRITE_TIMEOUT,
            peer_error::{from_status, to_status},
            read_barrier,
            refusal::{refused, stopping},
            with_timeout,
        },
        state_db::StateDb,
    },
    context::GroupContext,
    handle::{Handle, Proposal, ReplicaState, RequestError},
};

/// Maximum number of concurrent polls by idle workers. Thousands would fill the replica's queue and crowd out submits.
const POLLS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) context: Arc<GroupContext>,
    pub(super) state_db: StateDb,
    pub(super) payloads: Payloads,
    pub(super) waiters: Waiters,
    pub(super) poll_permits: Semaphore,
}

impl Group {
    pub(crate) fn new(context: Arc<GroupContext>, state_db: StateDb) -> Group {
        Group {
            context,
            state_db,
            payloads: Payloads::default(),
            waiters: Waiters::default(),
            poll_permits: Semaphore::new(POLLS_MAX),
        }
    }

    pub(super) fn group_count(&self) -> usize {
        self.context.handles.len()
    }

    /// Returns a job and the log index at which it was read, or a "not found" error.
    pub(super) async fn find_existing(&self, id: JobId) -> Result<(Job, u64), Status> {
        let lookup = self.look_up(id).await.map_err(to_status)?;
        Ok((lookup.job().cloned().ok_or_else(|| no_job(id))?, lookup.index()))
    }

    /// See [`NodeContext::scaled`](crate::context::NodeContext::scaled).
    pub(super) fn scaled(&self, default: Duration) -> Duration {
        self.context.scaled(default)
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.context.handle
    }

    pub(super) fn status(&self, error: &RequestError) -> Status {
        refused(&self.context, error)
    }
}

impl LocalGroup for Group {
    fn id(&self) -> GroupId {
        self.context.group
    }

    fn led_term(&self) -> Option<u64> {
        let ReplicaState { leads, term, .. } = *self.handle().replica_state().borrow();
        leads.then_some(term)
    }

    fn redirect(&self) -> PeerError {
        let leader = self.handle().replica_state().borrow().leader;
        from_status(self.status(&Refused::NotLeader { leader }.into()))
    }

    fn retention(&self) -> JobSettings {
        self.context.retention()
    }

    async fn read_barrier(&self, min_index: u64) -> Result<(), PeerError> {
        read_barrier(&self.context, min_index).await.map_err(from_status)
    }

    async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Result<T, PeerError> {
        self.handle().query(|replica, _| read(replica)).await.map_err(|_| from_status(stopping()))
    }

    async fn read_state_db<T: Send + 'static>(
        &self,
        mut read: impl FnMut(&Connection, &StateStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, PeerError> {
        let store = self.state_db.store.clone();
        let read = self.handle().read_state(move |conn| read(conn, &store)).await;
        let cause = Cause::Refused(Refusal::DataLoss);
        read.map_err(|error| match &error {
            StorageError::CorruptRecord(record, _) => PeerError::new(cause, format!("{error} ({record})")),
            _ => PeerError::new(cause, error.to_string()),
        })
    }

    async fn propose(&self, proposal: Proposal) -> Result<Applied, PeerError> {
        self.handle().request(proposal).await.map(Applied::of_jobs).map_err(|error| from_status(self.status(&error)))
    }

    async fn commit(&self, op: group::GroupOp) -> Result<Applied<group::Reply>, PeerError> {
        with_timeout(&self.context, WRITE_TIMEOUT, self.handle().request(Proposal::of(op))).await.map_err(from_status)
    }
}

pub(super) fn no_job(id: JobId) -> Status {
    Status::not_found(format!("there is no job {id}"))
}
