//! Members, the state of this node, and maintenance.

use raftdeck_keys::Refusal;
use raftdeck_raft::NodeId;
use raftdeck_shared::etcd::etcdserverpb::{self as pb, cluster_server::Cluster, maintenance_server::Maintenance};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{
    VERSION,
    store::{REQUEST_MAX, Store, refused},
};
use crate::{
    group::Replica,
    handle::{Control, RequestError},
};

impl Store {
    fn members(&self) -> Vec<pb::Member> {
        let scheme = if self.view.cluster.tls.is_some() { "https" } else { "http" };
        let url = |address: &str| format!("{scheme}://{address}");
        let member = |known: raftdeck_shared::wire::MemberAddress| {
            // A node without a port for clients of etcd serves them on its api port, except over HTTP/1.1.
            let entry = self.view.cluster.by_id(NodeId(known.node));
            let client = entry.and_then(|entry| entry.etcd.as_ref()).map_or(known.api, ToString::to_string);
            pb::Member {
                id: known.node,
                name: known.name,
                peer_ur_ls: vec![url(&known.peer)],
                client_ur_ls: vec![url(&client)],
                is_learner: false,
            }
        };
        self.view.book.members().into_iter().map(member).collect()
    }

    /// The hash of all keys as of a revision, and the revision.
    async fn hash(&self, revision: i64) -> Result<(i64, u32, i64), Status> {
        let look = move |replica: &Replica, _| {
            let keys = &replica.machine().service().keys;
            let hash = keys.content_hash(revision)?;
            Ok::<_, Refusal>((keys.revision(), u32::try_from(hash >> 32).unwrap_or(0), keys.compacted()))
        };
        self.handle().look(look).await.map_err(|_| stopped())?.map_err(refused)
    }
}

fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

#[tonic::async_trait]
impl Cluster for Store {
    async fn member_list(&self, _: Request<pb::MemberListRequest>) -> Result<Response<pb::MemberListResponse>, Status> {
        let header = self.header(self.revision());
        Ok(Response::new(pb::MemberListResponse { header, members: self.members() }))
    }
}

#[tonic::async_trait]
impl Maintenance for Store {
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        if request.get_ref().action() == pb::alarm_request::AlarmAction::Activate {
            return Err(Status::unimplemented("alarms cannot be raised: a full cluster refuses writes by itself"));
        }
        Ok(Response::new(pb::AlarmResponse { header: self.header(self.revision()), alarms: Vec::new() }))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        let look = |replica: &Replica, _| {
            let (raft, machine) = (replica.raft(), replica.machine());
            let bytes = i64::try_from(machine.service().keys.bytes()).unwrap_or(i64::MAX);
            pb::StatusResponse {
                version: VERSION.to_owned(),
                db_size: bytes,
                db_size_in_use: bytes,
                leader: raft.leader().map_or(0, |leader| leader.0),
                raft_index: raft.commit().0,
                raft_term: raft.term().0,
                raft_applied_index: machine.applied(),
                is_learner: !raft.membership().voters.contains(&raft.id()),
                errors: if raft.leader().is_none() { vec!["etcdserver: no leader".to_owned()] } else { Vec::new() },
                header: None,
            }
        };
        let status = self.handle().look(look).await.map_err(|_| stopped())?;
        Ok(Response::new(pb::StatusResponse { header: self.header(self.revision()), ..status }))
    }

    async fn defragment(&self, _: Request<pb::DefragmentRequest>) -> Result<Response<pb::DefragmentResponse>, Status> {
        Ok(Response::new(pb::DefragmentResponse { header: self.header(self.revision()) }))
    }

    async fn hash(&self, _: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let (revision, hash, _) = Store::hash(self, 0).await?;
        Ok(Response::new(pb::HashResponse { header: self.header(revision), hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Result<Response<pb::HashKvResponse>, Status> {
        let (revision, hash, compact_revision) = Store::hash(self, request.into_inner().revision.max(0)).await?;
        Ok(Response::new(pb::HashKvResponse { header: self.header(revision), hash, compact_revision }))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let target = NodeId(request.into_inner().target_id);
        if !self.leads() {
            return Err(Status::failed_precondition("etcdserver: not leader"));
        }
        match timeout(REQUEST_MAX, self.handle().control(Control::Transfer(target))).await {
            Ok(Ok(_)) => Ok(Response::new(pb::MoveLeaderResponse { header: self.header(self.revision()) })),
            Ok(Err(RequestError::Stopping)) => Err(stopped()),
            Ok(Err(_)) => Err(Status::failed_precondition("etcdserver: bad leader transferee")),
            Err(_) => Err(Status::unavailable("etcdserver: request timed out")),
        }
    }
}
