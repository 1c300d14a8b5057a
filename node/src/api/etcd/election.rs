//! etcd's Election service, for leader election among clients.

use futures_util::stream::{self, BoxStream};
use raftdeck_keys::{Action, Delete, LeaseId, Put, Span, Txn};
use raftdeck_shared::etcd::v3electionpb::{self as pb, election_server::Election};
use tonic::{Code, Request, Response, Status};

use super::{
    convert::key_value,
    lock_queue::{QueueEntry, key_still_exists, queue_span},
    store::Store,
    streams::StreamEnd,
};

fn require_key(leader: Option<pb::LeaderKey>) -> Result<pb::LeaderKey, Status> {
    leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))
}

#[tonic::async_trait]
impl Election for Store {
    async fn campaign(&self, request: Request<pb::CampaignRequest>) -> Result<Response<pb::CampaignResponse>, Status> {
        let store = self.enter(&request).await?;
        let pb::CampaignRequest { name, lease, value } = request.into_inner();
        let (revision, entry) = QueueEntry::enqueue(&store, &name, lease, value).await?.wait_until_first(&name).await?;
        let leader = pb::LeaderKey { name, key: entry.key.clone(), rev: entry.created, lease: entry.lease };
        Ok(Response::new(pb::CampaignResponse { header: store.header(revision), leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<pb::ProclaimRequest>) -> Result<Response<pb::ProclaimResponse>, Status> {
        let store = self.enter(&request).await?;
        let pb::ProclaimRequest { leader, value } = request.into_inner();
        let pb::LeaderKey { key, rev, lease, .. } = require_key(leader)?;
        let put = Put { key: key.clone(), value, lease: LeaseId(lease), ..Put::default() };
        // Only update the value if the caller's key still exists, which means that it has not lost its place.
        let txn =
            Txn { compares: vec![key_still_exists(&key, rev)], success: vec![Action::Put(put)], failure: Vec::new() };
        match store.transact(txn).await? {
            (revision, true) => Ok(Response::new(pb::ProclaimResponse { header: store.header(revision) })),
            (_, false) => Err(Status::unknown("election: not leader")),
        }
    }

    async fn leader(&self, request: Request<pb::LeaderRequest>) -> Result<Response<pb::LeaderResponse>, Status> {
        let store = self.enter(&request).await?;
        let (revision, leader) = store.oldest_key(&request.into_inner().name, 0).await?;
        let leader = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(pb::LeaderResponse { header: store.header(revision), kv: Some(key_value(leader)) }))
    }

    type ObserveStream = BoxStream<'static, Result<pb::LeaderResponse, Status>>;

    async fn observe(&self, request: Request<pb::LeaderRequest>) -> Result<Response<Self::ObserveStream>, Status> {
        let store = self.enter(&request).await?;
        let end = StreamEnd::of(&store, &request);
        let name = request.into_inner().name;
        // The stream state is the revision of the last leader key sent, and the revision we have read up to.
        let leaders = stream::try_unfold((0, 0), move |(sent_revision, read_revision)| {
            let (store, name) = (store.clone(), name.clone());
            async move {
                let mut read_revision = read_revision;
                loop {
                    let next = if read_revision > 0 {
                        store.next_change(queue_span(&name), read_revision).await?
                    } else {
                        None
                    };
                    // Read the leader as of that change. If that revision has been compacted, read the current leader.
                    let (revision, leader) = match (next, store.oldest_key(&name, next.unwrap_or(0)).await) {
                        (Some(_), Err(compacted)) if compacted.code() == Code::OutOfRange => {
                            store.oldest_key(&name, 0).await?
                        }
                        (Some(next), found) => (next, found?.1),
                        (None, found) => found?,
                    };
                    read_revision = revision;
                    // Changes to other candidates' keys wake us too, so only respond if the leader's key has changed.
                    if let Some(leader) = leader.filter(|leader| leader.modified != sent_revision) {
                        let sent_revision = leader.modified;
                        let response =
                            pb::LeaderResponse { header: store.header(revision), kv: Some(key_value(leader)) };
                        return Ok(Some((response, (sent_revision, read_revision))));
                    }
                }
            }
        });
        Ok(Response::new(end.wrap(leaders)))
    }

    async fn resign(&self, request: Request<pb::ResignRequest>) -> Result<Response<pb::ResignResponse>, Status> {
        let store = self.enter(&request).await?;
        let pb::LeaderKey { key, rev, .. } = require_key(request.into_inner().leader)?;
        let compares = vec![key_still_exists(&key, rev)];
        let success = vec![Action::Delete(Delete { span: Span::one(key), ..Delete::default() })];
        let (revision, ..) = store.transact(Txn { compares, success, failure: Vec::new() }).await?;
        Ok(Response::new(pb::ResignResponse { header: store.header(revision) }))
    }
}
