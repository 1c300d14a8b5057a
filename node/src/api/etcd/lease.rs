//! etcd's Lease service.

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use raftdeck_keys::{LeaseId, Op, Outcome, Reply};
use raftdeck_shared::{
    cluster_time,
    etcd::etcdserverpb::{self as pb, lease_server::Lease},
};
use raftdeck_types::Millis;
use tonic::{Code, Request, Response, Status, Streaming};

use super::{bulky::respond, convert::unexpected, store::Store, streams::StreamEnd};

/// Maximum number of renewals per batch. A stream can have up to `BATCHES_MAX` batches in flight.
const RENEWALS_MAX: usize = 1024;
const BATCHES_MAX: usize = 8;

impl Store {
    /// Grants a lease. The TTL is raised to outlast an election, or the lease would expire on every leader failure.
    pub(super) async fn grant(&self, lease: i64, ttl_s: i64) -> Result<pb::LeaseGrantResponse, Status> {
        // The minimum TTL is 1.5 times the longest election timeout, rounded up to whole seconds.
        let min_ttl_s = (self.context.cluster.timing.election_max_ms * 3).div_ceil(2000);
        let ttl_s = ttl_s.max(min_ttl_s.try_into().unwrap_or(i64::MAX));
        let lease = if lease == 0 { random_id() } else { lease };
        let reply = self.run(Op::Grant { lease: LeaseId(lease), ttl_s }).await?;
        let Ok(Outcome::Granted { ttl_s }) = reply.outcome else { return Err(unexpected(&reply.outcome)) };
        Ok(pb::LeaseGrantResponse { header: self.header(reply.revision), id: lease, ttl: ttl_s, error: String::new() })
    }

    async fn renew(&self, lease: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let reply = self.run(Op::Renew { lease: LeaseId(lease) }).await?;
        let Ok(Outcome::Renewed { ttl_s }) = reply.outcome else { return Err(unexpected(&reply.outcome)) };
        Ok(pb::LeaseKeepAliveResponse { header: self.header(reply.revision), id: lease, ttl: ttl_s })
    }

    /// Renews a batch of leases from one stream. Returns a response for each request.
    async fn renew_all(
        self,
        requests: Vec<Result<pb::LeaseKeepAliveRequest, Status>>,
    ) -> Vec<Result<pb::LeaseKeepAliveResponse, Status>> {
        // If there are several requests and all of them are valid, renew their leases in a single operation.
        let leases: Option<Vec<_>> = requests.iter().map(|request| Some(LeaseId(request.as_ref().ok()?.id))).collect();
        if let Some(leases) = leases.filter(|leases| leases.len() > 1) {
            match self.run(Op::RenewAll { leases: leases.clone() }).await {
                Ok(Reply { revision, outcome: Ok(Outcome::RenewedAll { ttls_s }) }) => {
                    let header = self.header(revision);
                    return leases
                        .into_iter()
                        .zip(ttls_s)
                        .map(|(LeaseId(id), ttl)| Ok(pb::LeaseKeepAliveResponse { header, id, ttl }))
                        .collect();
                }
                Err(status) if status.code() == Code::Unavailable => return vec![Err(status)],
                // One renewal was refused, or a member is too old for batches. Renew them individually instead.
                _ => {}
            }
        }
        let store = &self;
        let renewals =
            Vec::from_iter(requests.into_iter().map(|request| async move { store.renew(request?.id).await }));
        stream::iter(renewals).buffered(RENEWALS_MAX / 16).collect().await
    }
}

/// Returns a random positive lease ID.
fn random_id() -> i64 {
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    i64::try_from((high ^ low.rotate_left(32)) >> 1).unwrap_or(1).max(1)
}

#[tonic::async_trait]
impl Lease for Store {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let store = self.enter(&request).await?;
        let pb::LeaseGrantRequest { ttl, id } = request.into_inner();
        store.grant(id, ttl).await.map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let store = self.enter(&request).await?;
        let reply = store.run(Op::Revoke { lease: LeaseId(request.into_inner().id) }).await?;
        Ok(Response::new(pb::LeaseRevokeResponse { header: store.header(reply.revision) }))
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let store = self.enter(&request).await?;
        let end = StreamEnd::of(&store, &request);
        let chunks = request.into_inner().ready_chunks(RENEWALS_MAX);
        let renewed = chunks.map(move |requests| store.clone().renew_all(requests)).buffered(BATCHES_MAX);
        Ok(Response::new(end.wrap(renewed.flat_map(stream::iter))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let store = self.enter(&request).await?;
        let pb::LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        let lease = LeaseId(id);
        let reply = store.run(if keys { Op::Lease { lease } } else { Op::LeaseTime { lease } }).await?;
        let header = store.header(reply.revision);
        let Ok(Outcome::Lease(lease)) = reply.outcome else { return Err(unexpected(&reply.outcome)) };
        // As in etcd, a TTL of -1 means that the lease does not exist.
        let response = match lease {
            None => pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() },
            Some(lease) => pb::LeaseTimeToLiveResponse {
                header,
                id,
                ttl: i64::try_from((lease.ends_ms - cluster_time::unix_ms()) / Millis::SECOND)
                    .unwrap_or(i64::MAX)
                    .min(lease.ttl_s),
                granted_ttl: lease.ttl_s,
                keys: lease.keys,
            },
        };
        Ok(respond(response.keys.len(), response))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let store = self.enter(&request).await?;
        let reply = store.run(Op::Leases).await?;
        let header = store.header(reply.revision);
        let Ok(Outcome::Leases(leases)) = reply.outcome else { return Err(unexpected(&reply.outcome)) };
        let leases: Vec<_> = leases.into_iter().map(|lease| pb::LeaseStatus { id: lease.0 }).collect();
        Ok(respond(leases.len(), pb::LeaseLeasesResponse { header, leases }))
    }
}
