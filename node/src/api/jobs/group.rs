//! What the requests to the job service share: the replica, the state database, and how a refusal is reported.

use std::{sync::Arc, time::Duration};

use raftdeck_jobs::Jobs;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::{Applied, Machine, Refused};
use raftdeck_shared::client::Client;
use tonic::Status;

use super::peers::Peers;
use crate::{
    api::{
        call::refusal::{refused, stopping},
        etcd,
        state_db::StateDb,
    },
    context::NodeContext,
    handle::{Handle, Proposal, ReplicaState, RequestError},
    net::listener::no_group,
};

/// What the api needs of one group.
#[derive(Debug)]
pub(crate) struct GroupParts {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) state_db: StateDb,
    pub(crate) keys: etcd::Store,
}

/// The job service of one group. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct JobsService {
    pub(crate) context: Arc<NodeContext>,
    pub(super) state_db: StateDb,
    pub(crate) groups: Arc<[GroupParts]>,
    pub(super) peers: Arc<Peers>,
}

impl JobsService {
    /// Returns the job service of group 1. `client` reaches the other nodes.
    pub(crate) fn new(groups: Arc<[GroupParts]>, client: &Client) -> JobsService {
        let (context, state_db) = (Arc::clone(&groups[0].context), groups[0].state_db.clone());
        JobsService { context, state_db, peers: Arc::new(Peers::new(client, groups.len())), groups }
    }

    /// Returns the job service of a group.
    pub(crate) fn in_group(&self, group: GroupId) -> Result<JobsService, Status> {
        let served = self.groups.get(group.position()).ok_or_else(|| no_group(group.0, self.groups.len()))?;
        let (groups, peers) = (Arc::clone(&self.groups), Arc::clone(&self.peers));
        Ok(JobsService { context: Arc::clone(&served.context), state_db: served.state_db.clone(), groups, peers })
    }

    pub(super) fn leads(&self) -> bool {
        self.handle().replica_state().borrow().leads
    }

    /// Redirects unless this node leads the group.
    pub(super) fn must_lead(&self) -> Result<(), Status> {
        let ReplicaState { leads, leader, .. } = *self.handle().replica_state().borrow();
        if leads { Ok(()) } else { Err(self.status(&Refused::NotLeader { leader }.into())) }
    }

    /// Hands an operation to the replica as it is. The caller sets the time limit.
    pub(super) async fn propose(&self, proposal: Proposal) -> Result<Applied, Status> {
        self.handle().request(proposal).await.map(Applied::of_jobs).map_err(|error| self.status(&error))
    }

    pub(super) async fn read_machine<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Machine) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.handle().query(move |replica, _| read(replica.machine())).await.map_err(|_| stopping())
    }

    /// Reads the jobs. `read` also gets the last index that was applied.
    pub(super) async fn read_jobs<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Jobs, u64) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.read_machine(move |machine| read(&machine.service().jobs, machine.applied())).await
    }

    /// See [`NodeContext::limit`].
    pub(crate) fn limit(&self, default: Duration) -> Duration {
        self.context.limit(default)
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.context.handle
    }

    /// Converts the reason why a request has no reply.
    pub(crate) fn status(&self, error: &RequestError) -> Status {
        refused(&self.context, error)
    }
}
