//! A client for the keys of a cluster. Every node serves them, so it asks the next one when a node does not answer.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use raftdeck_shared::{
    client::{Channel, describe, never_sent},
    etcd::etcdserverpb::{
        LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, RangeRequest, RangeResponse, WatchCreateRequest,
        WatchRequest, WatchResponse, kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status, Streaming};

use super::{CALL_WITHIN, Target};
use crate::failure::Failure;

/// A node that does not answer within this time is left for the next one.
const NODE_WITHIN: Duration = Duration::from_secs(6);

const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Keys {
    nodes: Vec<Channel>,
    /// The node that answered last.
    at: AtomicUsize,
}

impl Keys {
    pub fn of(target: &Target) -> Result<Keys, Failure> {
        let nodes = target.addresses().map(|address| target.credentials.channel(&address)).collect::<Result<_, _>>()?;
        Ok(Keys { nodes, at: AtomicUsize::new(0) })
    }

    /// Makes a call, and makes it again on the next node if it certainly had no effect.
    pub async fn call<T, F>(&self, call: impl Fn(Channel) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = Instant::now();
        loop {
            let at = self.at.load(Ordering::Relaxed) % self.nodes.len();
            let answer = timeout(NODE_WITHIN, call(self.nodes[at].clone())).await;
            let status = match answer {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded(format!("no reply within {} s", NODE_WITHIN.as_secs())),
            };
            self.at.store(at + 1, Ordering::Relaxed);
            let had_no_effect =
                never_sent(&status) || (status.code() == Code::Unavailable && status.message().ends_with("no leader"));
            if !had_no_effect || started.elapsed() > CALL_WITHIN {
                return Err(describe(&status).into());
            }
            sleep(PAUSE).await;
        }
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        self.call(async |node| KvClient::new(node).range(request.clone()).await).await
    }

    /// Begins to watch. The stream breaks with its node.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Streaming<WatchResponse>, Failure> {
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
        self.call(async |node| WatchClient::new(node).watch(tokio_stream::iter([request.clone()])).await).await
    }

    pub async fn grant(&self, ttl: Duration) -> Result<i64, Failure> {
        let request = LeaseGrantRequest { ttl: ttl.as_secs().max(1).cast_signed(), id: 0 };
        Ok(self.call(async |node| LeaseClient::new(node).lease_grant(request).await).await?.id)
    }

    /// Renews a lease. Returns whether it still exists.
    pub async fn renew(&self, lease: i64) -> Result<bool, Failure> {
        let request = LeaseKeepAliveRequest { id: lease };
        let renew = async |node| LeaseClient::new(node).lease_keep_alive(tokio_stream::iter([request])).await;
        let answer = self.call(renew).await?.message().await?;
        Ok(answer.is_some_and(|answer| answer.ttl > 0))
    }

    pub async fn revoke(&self, lease: i64) -> Result<(), Failure> {
        self.call(async |node| LeaseClient::new(node).lease_revoke(LeaseRevokeRequest { id: lease }).await)
            .await
            .map(drop)
    }
}

/// The end of the range of keys that begin with `prefix`.
pub fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}
