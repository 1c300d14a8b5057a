//! This node's replica of one group: how the job service reads it and proposes to it. Nothing here asks another node.

use std::{sync::Arc, time::Duration};

use raftdeck_jobs::{Job, JobId, Jobs, Lookup, Op};
use raftdeck_raft::GroupId;
use raftdeck_replica::{
    group::{Applied, Machine, Refused},
    storage::{StateStore, StorageError},
};
use tokio::sync::Semaphore;
use tokio_rusqlite::rusqlite::Connection;
use tonic::Status;

use super::{payloads::Payloads, waiters::Waiters};
use crate::{
    api::{
        call::{
            CHANGE_MAX,
            refusal::{refused, stopping},
            within,
        },
        state_db::StateDb,
    },
    context::NodeContext,
    handle::{Handle, Proposal, ReplicaState, RequestError},
};

/// So many idle workers look for a job at a time. Thousands would fill the queue of the replica, which would then refuse submits.
const LOOKS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) context: Arc<NodeContext>,
    pub(super) state_db: StateDb,
    pub(super) payloads: Payloads,
    pub(super) waiters: Waiters,
    /// See [`LOOKS_MAX`].
    pub(super) looks: Semaphore,
}

impl Group {
    pub(crate) fn new(context: Arc<NodeContext>, state_db: StateDb) -> Group {
        Group {
            context,
            state_db,
            payloads: Payloads::default(),
            waiters: Waiters::default(),
            looks: Semaphore::new(LOOKS_MAX),
        }
    }

    pub(super) fn id(&self) -> GroupId {
        self.context.group
    }

    /// The number of groups in the cluster.
    pub(super) fn group_count(&self) -> usize {
        self.context.handles.len()
    }

    pub(super) fn leads(&self) -> bool {
        self.handle().replica_state().borrow().leads
    }

    /// Redirects unless this node leads the group.
    pub(super) fn must_lead(&self) -> Result<(), Status> {
        let ReplicaState { leads, leader, .. } = *self.handle().replica_state().borrow();
        if leads { Ok(()) } else { Err(self.status(&Refused::NotLeader { leader }.into())) }
    }

    /// Hands an operation to the replica as it is. The caller sets the timeout.
    pub(super) async fn propose(&self, proposal: Proposal) -> Result<Applied, Status> {
        self.handle().request(proposal).await.map(Applied::of_jobs).map_err(|error| self.status(&error))
    }

    /// Checks and proposes an operation of the node itself, which is charged to no caller.
    pub(super) async fn propose_own(&self, op: Op) -> Result<Applied, Status> {
        op.validate().map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
        within(&self.context, CHANGE_MAX, self.handle().request(Proposal::of(op))).await.map(Applied::of_jobs)
    }

    pub(super) async fn read_machine<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Machine) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.handle().query(move |replica, _| read(replica.machine())).await.map_err(|_| stopping())
    }

    /// Reads the jobs in memory. `read` also gets the last index that was applied.
    pub(super) async fn read_jobs<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Jobs, u64) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.read_machine(move |machine| read(&machine.service().jobs, machine.applied())).await
    }

    /// `read` runs again after a corrupt record was repaired.
    pub(super) async fn read_state_db<T: Send + 'static>(
        &self,
        mut read: impl FnMut(&Connection, &StateStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, Status> {
        let store = self.state_db.store.clone();
        let read = self.handle().read_state(move |conn| read(conn, &store)).await;
        read.map_err(|error| match &error {
            StorageError::CorruptRecord(record, _) => Status::data_loss(format!("{error} ({record})")),
            _ => Status::data_loss(error.to_string()),
        })
    }

    /// Finds a job and the index up to which it was read.
    pub(super) async fn find_existing(&self, id: JobId) -> Result<(Job, u64), Status> {
        let lookup = self.look_up(id).await?;
        Ok((lookup.job().cloned().ok_or_else(|| no_job(id))?, lookup.index()))
    }

    pub(super) async fn look_up(&self, id: JobId) -> Result<Lookup, Status> {
        let lookup = self.read_jobs(move |jobs, applied| jobs.look_up(id, applied)).await?;
        Ok(self.completed(vec![lookup]).await?.remove(0))
    }

    /// Adds the records that only the state database has.
    pub(super) async fn completed(&self, mut lookups: Vec<Lookup>) -> Result<Vec<Lookup>, Status> {
        if lookups.iter().all(Lookup::is_complete) {
            return Ok(lookups);
        }
        self.read_state_db(move |conn, store| {
            lookups.iter_mut().try_for_each(|lookup| lookup.complete(|id| store.job(conn, id)))?;
            Ok(std::mem::take(&mut lookups))
        })
        .await
    }

    /// See [`NodeContext::limit`].
    pub(super) fn limit(&self, default: Duration) -> Duration {
        self.context.limit(default)
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.context.handle
    }

    /// Converts the reason why a request has no reply.
    pub(super) fn status(&self, error: &RequestError) -> Status {
        refused(&self.context, error)
    }
}

pub(super) fn no_job(id: JobId) -> Status {
    Status::not_found(format!("there is no job {id}"))
}
