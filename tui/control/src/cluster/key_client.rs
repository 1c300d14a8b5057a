//! A client for the keys of a cluster. Every node serves them, so it asks the next one when a node does not answer.
//!
//! After `etcdctl auth enable`, it logs in as etcdctl does: with `ETCDCTL_USER=NAME:PASSWORD`.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use raftdeck_shared::{
    client::{Channel, describe, never_sent},
    etcd::etcdserverpb::{
        AuthPasswordRequest, KeyValue, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, RangeRequest,
        RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse, auth_client::AuthClient, kv_client::KvClient,
        lease_client::LeaseClient, watch_client::WatchClient, watch_request::RequestUnion,
    },
    ids::GroupId,
};
use tokio::time::{sleep, timeout};
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
};

use super::{CALL_WITHIN, Target, ask::for_group};
use crate::failure::Failure;

/// A node that does not answer within this time is left for the next one.
const NODE_WITHIN: Duration = Duration::from_secs(6);

/// Most keys in one reply of [`Keys::read_all`].
const PAGE_KEYS: i64 = 10_000;

const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Keys {
    nodes: Vec<Channel>,
    /// The node that answered last.
    at: AtomicUsize,
    login: Login,
}

/// Adds the token of the last login and the group to each call.
#[derive(Clone, Debug, Default)]
pub struct Login {
    token: Arc<Mutex<Option<AsciiMetadataValue>>>,
    group: Option<GroupId>,
}

impl Interceptor for Login {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = self.token.lock().expect("no holder panics").clone() {
            request.metadata_mut().insert("token", token);
        }
        Ok(for_group(request, self.group))
    }
}

impl Login {
    async fn renew(&self, node: Channel) -> Result<(), Failure> {
        let user = std::env::var("ETCDCTL_USER").unwrap_or_default();
        let missing = || "the keys of this cluster need a user: set ETCDCTL_USER=NAME:PASSWORD".to_owned();
        let (name, password) = user.split_once(':').ok_or_else(missing)?;
        let request = AuthPasswordRequest { name: name.into(), password: password.into() };
        let request = for_group(Request::new(request), self.group);
        let token =
            AuthClient::new(node).authenticate(request).await.map_err(|status| describe(&status))?.into_inner().token;
        *self.token.lock().expect("no holder panics") = token.parse().ok();
        Ok(())
    }
}

impl Keys {
    pub fn of(target: &Target) -> Result<Keys, Failure> {
        let nodes = target.addresses().map(|address| target.credentials.channel(&address)).collect::<Result<_, _>>()?;
        Ok(Keys { nodes, at: AtomicUsize::new(0), login: Login { group: target.group, ..Login::default() } })
    }

    /// Makes a call, and makes it again on the next node if it certainly had no effect.
    pub async fn call<T, F>(&self, call: impl Fn(InterceptedService<Channel, Login>) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = Instant::now();
        loop {
            let at = self.at.load(Ordering::Relaxed) % self.nodes.len();
            let answer =
                timeout(NODE_WITHIN, call(InterceptedService::new(self.nodes[at].clone(), self.login.clone()))).await;
            let status = match answer {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded(format!("no reply within {} s", NODE_WITHIN.as_secs())),
            };
            let needs_login =
                matches!(status.message(), "etcdserver: user name is empty" | "etcdserver: invalid auth token");
            if needs_login && started.elapsed() < CALL_WITHIN {
                self.login.renew(self.nodes[at].clone()).await?;
                continue;
            }
            self.at.store(at + 1, Ordering::Relaxed);
            let had_no_effect =
                never_sent(&status) || (status.code() == Code::Unavailable && status.message().ends_with("no leader"));
            if !had_no_effect || started.elapsed() > CALL_WITHIN {
                return Err(describe(&status).into());
            }
            sleep(PAUSE).await;
        }
    }

    pub fn use_next_node(&self) {
        self.at.fetch_add(1, Ordering::Relaxed);
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        self.call(async |node| KvClient::new(node).range(request.clone()).await).await
    }

    /// Reads all keys from `key` to `end` in pages, as of one revision. Returns them with that revision.
    pub async fn read_all(&self, key: Vec<u8>, end: Vec<u8>) -> Result<(Vec<KeyValue>, i64), Failure> {
        let mut request =
            RangeRequest { key: key.into(), range_end: end.into(), limit: PAGE_KEYS, ..Default::default() };
        let mut keys = Vec::new();
        loop {
            let Some(page) = self.page(&request).await? else {
                request.limit /= 2;
                continue;
            };
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            keys.extend(page.kvs);
            match keys.last() {
                Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
                _ => return Ok((keys, request.revision)),
            }
        }
    }

    /// Reads a page. Returns `None` if the node refuses it, and a page with fewer keys may be small enough.
    async fn page(&self, request: &RangeRequest) -> Result<Option<RangeResponse>, Failure> {
        let read = async |node| {
            let mut client = KvClient::new(node).max_decoding_message_size(usize::MAX); // The node limits its replies.
            match client.range(request.clone()).await {
                Err(status) if status.code() == Code::InvalidArgument && request.limit > 1 => Ok(Response::new(None)),
                reply => reply.map(|reply| reply.map(Some)),
            }
        };
        self.call(read).await
    }

    /// Begins to watch. The stream ends if its node fails.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Streaming<WatchResponse>, Failure> {
        // A stream reports a missing login too late to repeat the call, so a read finds out first.
        self.range(RangeRequest {
            key: request.key.clone(),
            count_only: true,
            serializable: true,
            ..Default::default()
        })
        .await?;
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
