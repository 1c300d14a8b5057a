//! Runs a scenario's client programs against a real cluster, using the etcd protocol.

use std::time::{Duration, Instant};

use raftdeck_keys::{KeyValue, LeaseId, Span};
use raftdeck_scenario::programs::{Changes, Host};
use raftdeck_shared::{
    client::{Channel, KeyRange, Keys, admin},
    etcd::etcdserverpb::{PutRequest, WatchCreateRequest, watch_create_request::FilterType},
    ids::NodeId,
    wire::{LinkState, StatusRequest},
};
use tokio::runtime::Handle;

/// The environment of a client program: a clock, and access to the key-value store through one node.
#[derive(Clone, Debug)]
pub struct RealHost {
    pub(super) runtime: Handle,
    /// The channel and `keys` both connect only to the node that this host represents.
    pub(super) channel: Channel,
    pub(super) keys: Keys,
    pub(super) started: Instant,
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

    async fn grant(&self, lease: LeaseId, ttl_s: i64) -> Option<()> {
        self.keys.grant(lease.0, Duration::from_secs(ttl_s.unsigned_abs())).await.ok().map(drop)
    }

    async fn renew(&self, lease: LeaseId) -> Option<()> {
        self.keys.renew(lease.0).await.ok()?.then_some(())
    }

    async fn revoke(&self, lease: LeaseId) -> Option<()> {
        self.keys.revoke(lease.0).await.ok()
    }

    async fn put(&self, key: &str, value: &str, lease: LeaseId, fence: Option<&KeyValue>) -> Option<()> {
        let put = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            lease: lease.0,
            ..Default::default()
        };
        self.keys.put_if(fence.map(|fence| (fence.key.clone(), fence.created)), put).await.ok()?.map(drop)
    }

    async fn list(&self, Span { key, end }: Span) -> Option<(i64, Vec<KeyValue>)> {
        let found = self.keys.range(KeyRange { key, end }.read()).await.ok()?;
        let keys = found.kvs.into_iter().map(|key| KeyValue {
            key: key.key,
            value: key.value,
            absent_bytes: 0,
            created: key.create_revision,
            modified: key.mod_revision,
            version: key.version,
            lease: LeaseId(key.lease),
        });
        Some((found.header?.revision, keys.collect()))
    }

    async fn watch(&self, Span { key, end }: Span, after: i64, changes: Changes) -> Option<()> {
        // To watch only for deletions, ask etcd to filter out puts.
        let filters = Vec::from_iter((changes == Changes::Deletions).then_some(FilterType::Noput.into()));
        self.keys.changed(WatchCreateRequest { filters, ..KeyRange { key, end }.watch(after + 1) }).await.then_some(())
    }
}
