//! Runs the programs of a scenario on a real cluster, as clients of etcd's protocol.

use std::time::{Duration, Instant};

use raftdeck_keys::{KeyValue, LeaseId, Span};
use raftdeck_scenario::programs::{Changes, Host};
use raftdeck_shared::{
    client::{Channel, admin},
    etcd::etcdserverpb::{
        self as pb,
        compare::{CompareTarget, TargetUnion},
        kv_client::KvClient,
        lease_client::LeaseClient,
        request_op,
        watch_client::WatchClient,
        watch_create_request::FilterType,
        watch_request::RequestUnion,
    },
    ids::NodeId,
    wire::{LinkState, StatusRequest},
};
use tokio::runtime::Handle;
use tokio_stream::once;
use tonic::{Request, metadata::MetadataValue};

#[derive(Clone, Debug)]
pub struct RealHost {
    pub(super) runtime: Handle,
    pub(super) channel: Channel,
    pub(super) started: Instant,
}

/// A request that a node without a leader refuses at once.
fn with_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

impl Host for RealHost {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    async fn sleep_until(&self, at_us: u64) {
        tokio::time::sleep_until((self.started + Duration::from_micros(at_us)).into()).await;
    }

    async fn neighbours(&self) -> Vec<NodeId> {
        let status = admin(self.channel.clone()).status(StatusRequest::default()).await;
        let peers = status.map(|status| status.into_inner().peers).unwrap_or_default();
        peers.iter().filter(|peer| peer.link() == LinkState::Up).map(|peer| NodeId(peer.node)).collect()
    }

    async fn grant(&self, lease: LeaseId, ttl: i64) -> Option<()> {
        let request = with_leader(pb::LeaseGrantRequest { id: lease.0, ttl });
        LeaseClient::new(self.channel.clone()).lease_grant(request).await.ok().map(drop)
    }

    async fn renew(&self, lease: LeaseId) -> Option<()> {
        let request = with_leader(once(pb::LeaseKeepAliveRequest { id: lease.0 }));
        let mut replies = LeaseClient::new(self.channel.clone()).lease_keep_alive(request).await.ok()?.into_inner();
        (replies.message().await.ok()??.ttl > 0).then_some(())
    }

    async fn revoke(&self, lease: LeaseId) -> Option<()> {
        let request = with_leader(pb::LeaseRevokeRequest { id: lease.0 });
        LeaseClient::new(self.channel.clone()).lease_revoke(request).await.ok().map(drop)
    }

    async fn put(&self, key: &str, value: &str, lease: LeaseId, fence: Option<&KeyValue>) -> Option<()> {
        let exists = fence.map(|fence| pb::Compare {
            key: fence.key.clone(),
            target: CompareTarget::Create.into(),
            target_union: Some(TargetUnion::CreateRevision(fence.created)),
            ..Default::default()
        });
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let put = pb::PutRequest { key, value, lease: lease.0, ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
        let request = with_leader(pb::TxnRequest { compare: Vec::from_iter(exists), success, failure: Vec::new() });
        KvClient::new(self.channel.clone()).txn(request).await.ok()?.into_inner().succeeded.then_some(())
    }

    async fn list(&self, span: Span) -> Option<(i64, Vec<KeyValue>)> {
        let request = with_leader(pb::RangeRequest { key: span.key, range_end: span.end, ..Default::default() });
        let found = KvClient::new(self.channel.clone()).range(request).await.ok()?.into_inner();
        let keys = found.kvs.into_iter().map(|key| KeyValue {
            key: key.key,
            value: key.value,
            created: key.create_revision,
            modified: key.mod_revision,
            version: key.version,
            lease: LeaseId(key.lease),
        });
        Some((found.header?.revision, keys.collect()))
    }

    async fn watch(&self, span: Span, after: i64, changes: Changes) -> Option<()> {
        let create = pb::WatchCreateRequest {
            key: span.key,
            range_end: span.end,
            start_revision: after + 1,
            filters: if changes == Changes::Deletions { vec![FilterType::Noput.into()] } else { Vec::new() },
            ..Default::default()
        };
        let request = once(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        let mut replies = WatchClient::new(self.channel.clone()).watch(request).await.ok()?.into_inner();
        while replies.message().await.ok()?.filter(|reply| !reply.canceled)?.events.is_empty() {}
        Some(())
    }
}
