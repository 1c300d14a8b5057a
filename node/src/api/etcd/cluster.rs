//! etcd's Cluster and Maintenance services.

use raftdeck_keys::{Alarm, AlarmKind, Op, Outcome, Refusal};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::Replica;
use raftdeck_shared::etcd::etcdserverpb::{
    self as pb, AlarmType, alarm_request::AlarmAction, cluster_server::Cluster, maintenance_server::Maintenance,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{
    VERSION,
    errors::{refused, stopped, timed_out},
    reader, snapshot,
    store::Store,
    streams::StreamEnd,
};
use crate::{
    access::{CHANGE_ALARM, Caller},
    handle::{Control, RequestError},
};

impl Store {
    async fn members(&self) -> Result<Vec<pb::Member>, Status> {
        let learners = self.handle().query(|replica, _| replica.raft().membership().learners.clone());
        let learners = learners.await.map_err(|_| stopped())?;
        let scheme = if self.context.cluster.tls.is_some() { "https" } else { "http" };
        let url = |address: &str| format!("{scheme}://{address}");
        let member = |known: raftdeck_shared::wire::MemberAddress| {
            // A node without an etcd port serves etcd clients on its API port, though only over gRPC.
            let client = if known.etcd.is_empty() { known.api } else { known.etcd };
            pb::Member {
                id: known.node,
                name: known.name,
                peer_ur_ls: vec![url(&known.peer)],
                client_ur_ls: vec![url(&client)],
                is_learner: learners.contains_key(&NodeId(known.node)),
            }
        };
        Ok(self.context.book.members().into_iter().map(member).collect())
    }

    /// Returns the current revision, the hash of all keys as of `revision`, and the revision of the last compaction.
    async fn hash(&self, revision: i64) -> Result<(i64, u32, i64), Status> {
        loop {
            let (now, compacted) = self.query(|keys| (keys.revision(), keys.compacted())).await?;
            // Revision 0 means the current revision. etcd's hash has 32 bits, so we return the upper half of ours.
            let as_of = if revision == 0 { now } else { revision };
            match reader::hash(self.handle(), as_of).await? {
                Err(Refusal::Compacted) if revision == 0 => {} // A compaction happened mid-scan, so retry.
                hash => return Ok((now, u32::try_from(hash.map_err(refused)? >> 32).unwrap_or(0), compacted)),
            }
        }
    }

    /// Lists the alarms raised by operators, plus a NOSPACE alarm for this node if the store is full.
    async fn alarms(&self) -> Result<Vec<Alarm>, Status> {
        self.catch_up().await?;
        let full = self.why_full().await?.map(|_| Alarm { member: self.context.node.0, kind: AlarmKind::NoSpace });
        self.query(move |keys| keys.alarms().chain(full).collect()).await
    }

    /// Raises or clears an alarm, and returns it. Returns an empty list if there was no such alarm to clear.
    async fn set_alarm(&self, caller: &Caller, alarm: Alarm, is_raised: bool) -> Result<Vec<Alarm>, Status> {
        caller.check(CHANGE_ALARM)?;
        if is_raised && alarm.member != 0 && self.context.book.find(NodeId(alarm.member)).is_none() {
            return Err(Status::not_found("etcdserver: member not found"));
        }
        let reply = self.run(Op::Alarm { alarm, is_raised }).await;
        let is_changed = reply?.outcome == Ok(Outcome::Alarm { is_changed: true });
        Ok(if is_raised || is_changed { vec![alarm] } else { Vec::new() })
    }
}

pub(super) fn alarm_type(kind: AlarmKind) -> AlarmType {
    match kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    }
}

#[tonic::async_trait]
impl Cluster for Store {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        self.admit(&request).await?;
        let header = self.header(self.revision());
        Ok(Response::new(pb::MemberListResponse { header, members: self.members().await? }))
    }
}

#[tonic::async_trait]
impl Maintenance for Store {
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let store = self.enter(&request).await?;
        let caller = Caller::from_request(&request);
        let request = request.into_inner();
        // `kind` is `None` if the request names no alarm type. Listing then returns all alarms, and changing does
        // nothing.
        let kind =
            [AlarmKind::NoSpace, AlarmKind::Corrupt].into_iter().find(|kind| alarm_type(*kind) == request.alarm());
        let alarms = match (request.action(), kind) {
            (AlarmAction::Get, _) => store.alarms().await?,
            (_, None) => Vec::new(),
            (action, Some(kind)) => {
                store
                    .set_alarm(&caller, Alarm { member: request.member_id, kind }, action == AlarmAction::Activate)
                    .await?
            }
        };
        let alarms = alarms.into_iter().filter(|alarm| kind.is_none_or(|kind| kind == alarm.kind));
        let alarms =
            alarms.map(|alarm| pb::AlarmMember { member_id: alarm.member, alarm: alarm_type(alarm.kind).into() });
        Ok(Response::new(pb::AlarmResponse { header: self.header(self.revision()), alarms: alarms.collect() }))
    }

    type SnapshotStream = snapshot::Chunks;

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<snapshot::Chunks>, Status> {
        let store = self.enter_as_root(&request).await?;
        let record = store.record(&Caller::from_request(&request), "Snapshot", Vec::new(), Vec::new());
        let chunks = record.run_audited(&self.context, snapshot::export(&store)).await?;
        Ok(Response::new(StreamEnd::of(&store, &request).wrap(chunks)))
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        self.admit(&request).await?;
        let query = |replica: &Replica, _| {
            let (raft, machine) = (replica.raft(), replica.machine());
            let bytes = i64::try_from(machine.service().keys.bytes() + raftdeck_etcd_snapshot::EMPTY_BYTES as u64)
                .unwrap_or(i64::MAX);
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
        let status = self.handle().query(query).await.map_err(|_| stopped())?;
        Ok(Response::new(pb::StatusResponse { header: self.header(self.revision()), ..status }))
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        // We only check the caller's rights, and otherwise do nothing.
        self.enter_as_root(&request).await?;
        Ok(Response::new(pb::DefragmentResponse { header: None })) // etcd sends no header either.
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        self.enter_as_root(&request).await?;
        let (revision, hash, _) = Store::hash(self, 0).await?;
        Ok(Response::new(pb::HashResponse { header: self.header(revision), hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Result<Response<pb::HashKvResponse>, Status> {
        self.enter_as_root(&request).await?;
        let (revision, hash, compact_revision) = Store::hash(self, request.into_inner().revision.max(0)).await?;
        Ok(Response::new(pb::HashKvResponse { header: self.header(revision), hash, compact_revision }))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let store = self.enter_as_root(&request).await?;
        let target = NodeId(request.get_ref().target_id);
        if !self.leads() {
            return Err(Status::failed_precondition("etcdserver: not leader"));
        }
        let transfer = async {
            match timeout(
                self.context.scaled(crate::api::call::WRITE_TIMEOUT),
                self.handle().control(Control::Transfer(target)),
            )
            .await
            {
                Ok(Ok(_)) => Ok(Response::new(pb::MoveLeaderResponse { header: self.header(self.revision()) })),
                Ok(Err(RequestError::Stopping)) => Err(stopped()),
                Ok(Err(_)) => Err(Status::failed_precondition("etcdserver: bad leader transferee")),
                Err(_) => Err(timed_out()),
            }
        };
        let record = store.record(
            &Caller::from_request(&request),
            "MoveLeader",
            vec![self.context.book.name_of(target)],
            Vec::new(),
        );
        record.run_audited(&self.context, transfer).await
    }
}
