//! The client for the key-value store. Every node serves keys, so the client sticks with any node that answers.

use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use raftdeck_types::keys::end_of_prefix;
use tokio::time::{Instant, sleep};
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
};

use super::{
    Channel, ClientError, ClusterCredentials, Credentials,
    attempt::Attempt,
    describe, is_from_other_cluster, never_sent,
    requester::{ATTEMPT_TIMEOUT, Repeat, is_outcome_unknown},
    routes::{Purpose, Route, Routes},
};
use crate::{
    cluster_time,
    etcd::etcdserverpb::{
        self as pb, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
    },
    groups::GROUP_HEADER,
    ids::GroupId,
};

/// How long to wait for a node before moving on to the next.
const NODE_TIMEOUT: Duration = Duration::from_secs(6);

/// Maximum number of keys in one page of [`Keys::read_all`].
const PAGE_KEYS: i64 = 10_000;

/// The pause after all nodes have been tried.
const PAUSE: Duration = Duration::from_millis(100);

/// The error with which the store refuses a request that lacks a login.
const NO_USER: &str = "etcdserver: user name is empty";

/// One key, or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    pub key: Bytes,
    /// The exclusive end of the range. Empty means a single key, and a single zero byte means unbounded.
    pub end: Bytes,
}

impl KeyRange {
    pub fn one(key: impl Into<Bytes>) -> KeyRange {
        KeyRange { key: key.into(), end: Bytes::new() }
    }

    /// Returns the range of all keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> KeyRange {
        let key = prefix.into();
        KeyRange { end: end_of_prefix(&key).into(), key: if key.is_empty() { vec![0].into() } else { key } }
    }

    /// Builds a request that reads this range.
    #[must_use]
    pub fn read(self) -> pb::RangeRequest {
        pb::RangeRequest { key: self.key, range_end: self.end, ..Default::default() }
    }

    /// Builds a request that watches this range from `start_revision`, or from now if that is 0.
    #[must_use]
    pub fn watch(self, start_revision: i64) -> pb::WatchCreateRequest {
        pb::WatchCreateRequest { key: self.key, range_end: self.end, start_revision, ..Default::default() }
    }
}

/// Reads, writes and watches keys. Clones share their connections.
///
/// A write is retried only if it is known to have had no effect, so it is never executed twice. On failure, the
/// [`ClientError`] says whether the write may have taken effect.
///
/// # Examples
///
/// ```no_run
/// use raftdeck_shared::client::{Credentials, Keys};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let keys = Keys::new(&Credentials::None, ["127.0.0.1:7101".to_owned()])?;
/// keys.put("settings/colour", "blue").await?;
/// println!("{:?}", keys.get("settings/colour").await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Keys {
    routes: Routes,
    headers: Headers,
    /// `NAME:PASSWORD`.
    user: Option<Arc<str>>,
    retry_for: Duration,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("group", &self.headers.group).finish_non_exhaustive()
    }
}

/// The headers that we add to every request.
#[derive(Clone, Default)]
struct Headers {
    login: Arc<Mutex<Login>>,
    group: Option<GroupId>,
    needs_leader: bool,
}

#[derive(Default)]
struct Login {
    /// Whether a node has issued a token or told us that none is needed.
    is_resolved: bool,
    token: Option<AsciiMetadataValue>,
}

impl Headers {
    fn login(&self) -> MutexGuard<'_, Login> {
        self.login.lock().expect("no holder panics")
    }
}

impl Interceptor for Headers {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let token = self.login().token.clone();
        let needs_leader = self.needs_leader.then(|| AsciiMetadataValue::from_static("true"));
        for (name, value) in
            [("token", token), (GROUP_HEADER, self.group.map(|group| group.0.into())), ("hasleader", needs_leader)]
        {
            if let Some(value) = value {
                request.metadata_mut().insert(name, value);
            }
        }
        Ok(request)
    }
}

type Node = InterceptedService<Channel, Headers>;

fn kv(node: Node) -> KvClient<Node> {
    KvClient::new(node).max_decoding_message_size(usize::MAX) // The node limits its replies.
}

impl Keys {
    /// Creates a client, given the nodes' api addresses (`HOST:PORT`). If the store requires a user, the client logs in
    /// with `ETCDCTL_USER=NAME:PASSWORD`, as etcdctl does.
    ///
    /// # Errors
    /// There is no address, or one is malformed.
    pub fn new(credentials: &Credentials, addresses: impl IntoIterator<Item = String>) -> Result<Keys, ClientError> {
        Keys::of_cluster(&credentials.clone().into(), addresses)
    }

    pub(super) fn of_cluster(
        credentials: &ClusterCredentials,
        addresses: impl IntoIterator<Item = String>,
    ) -> Result<Keys, ClientError> {
        let routes = Routes::new(addresses.into_iter().collect(), credentials.clone(), Purpose::Keys)?;
        for address in routes.addresses() {
            routes.lock().route(&address)?;
        }
        let user = std::env::var("ETCDCTL_USER").ok().map(Arc::from);
        Ok(Keys { routes, headers: Headers::default(), user, retry_for: Duration::from_secs(10) })
    }

    /// Logs in as this user if etcd authentication is enabled.
    #[must_use]
    pub fn with_user(self, name: &str, password: &str) -> Keys {
        let headers = Headers { login: Arc::default(), ..self.headers };
        Keys { user: Some(format!("{name}:{password}").into()), headers, ..self }
    }

    /// Returns a client for the keys in another Raft group than the first. The two clients share their connections.
    #[must_use]
    pub fn in_group(&self, group: GroupId) -> Keys {
        let headers = Headers { login: Arc::default(), group: Some(group), ..self.headers };
        self.routes.lock().spread(group);
        Keys { routes: self.routes.in_group(group), headers, ..self.clone() }
    }

    /// Makes requests fail fast: each gets one attempt, and a node without a leader refuses it. By default a request is
    /// retried for 10 seconds.
    #[doc(hidden)]
    #[must_use]
    pub fn without_waiting(self) -> Keys {
        Keys { headers: Headers { needs_leader: true, ..self.headers }, retry_for: Duration::ZERO, ..self }
    }

    /// Returns a key with its value and revisions.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<pb::KeyValue>, ClientError> {
        Ok(self.range(KeyRange::one(key).read()).await?.kvs.pop())
    }

    /// Writes a key, and returns the new revision.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64, ClientError> {
        let request = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        let reply = self.call(request, |node, request| async { kv(node).put(request).await }).await?;
        Ok(reply.header.unwrap_or_default().revision)
    }

    /// Creates a key attached to `lease`. Returns the revision that created it, or `None` if the key already exists.
    pub async fn create(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: i64,
    ) -> Result<Option<i64>, ClientError> {
        let put = pb::PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() };
        self.put_if(Some((put.key.clone(), 0)), put).await
    }

    /// Performs `put` if the key in `created` has the given creation revision, where 0 means that the key does not
    /// exist. Pass a lock's key and fencing token to write only while you hold the lock. Returns the new revision, or
    /// `None` if the condition failed.
    #[doc(hidden)]
    pub async fn put_if(&self, created: Option<(Bytes, i64)>, put: pb::PutRequest) -> Result<Option<i64>, ClientError> {
        let compare = created.map(|(key, revision)| pb::Compare {
            key,
            target: pb::compare::CompareTarget::Create.into(),
            target_union: Some(pb::compare::TargetUnion::CreateRevision(revision)),
            ..Default::default()
        });
        self.put_when(compare, put).await
    }

    /// Writes a key if it was last modified at `revision`, where 0 means that the key does not exist. Returns the new
    /// revision, or `None` if the condition failed.
    pub async fn replace(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        revision: i64,
    ) -> Result<Option<i64>, ClientError> {
        let put = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        let compare = pb::Compare {
            key: put.key.clone(),
            target: pb::compare::CompareTarget::Mod.into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(revision)),
            ..Default::default()
        };
        self.put_when(Some(compare), put).await
    }

    /// Performs `put` in a transaction if `compare` holds. Returns the new revision, or `None` if it does not hold.
    async fn put_when(&self, compare: Option<pb::Compare>, put: pb::PutRequest) -> Result<Option<i64>, ClientError> {
        let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
        let reply = self.txn(pb::TxnRequest { compare: Vec::from_iter(compare), success, failure: Vec::new() }).await?;
        Ok(reply.succeeded.then(|| reply.header.unwrap_or_default().revision))
    }

    /// Deletes keys, and returns how many there were.
    pub async fn delete(&self, keys: KeyRange) -> Result<i64, ClientError> {
        let request = pb::DeleteRangeRequest { key: keys.key, range_end: keys.end, prev_kv: false };
        Ok(self.call(request, |node, request| async { kv(node).delete_range(request).await }).await?.deleted)
    }

    pub async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, ClientError> {
        self.call(request, |node, request| async { kv(node).txn(request).await }).await
    }

    pub async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, ClientError> {
        self.call_idempotent(request, |node, request| async { kv(node).range(request).await }).await
    }

    /// Reads a whole range, page by page, at a single revision. Returns the keys and that revision.
    pub async fn read_all(&self, keys: KeyRange) -> Result<(Vec<pb::KeyValue>, i64), ClientError> {
        let mut request = pb::RangeRequest { limit: PAGE_KEYS, ..keys.read() };
        let mut keys = Vec::new();
        loop {
            let page = match self.range(request.clone()).await {
                // The page may have been too large, so retry with fewer keys.
                Err(ClientError::Refused { code: Code::InvalidArgument, .. }) if request.limit > 1 => {
                    request.limit /= 2;
                    continue;
                }
                page => page?,
            };
            // Read all later pages at the revision of the first page.
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            keys.extend(page.kvs);
            // The next page starts at the smallest key after the last one, which is that key plus a zero byte.
            match keys.last() {
                Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
                _ => return Ok((keys, request.revision)),
            }
        }
    }

    /// Starts a watch. The stream ends if its node fails.
    pub async fn watch(&self, request: pb::WatchCreateRequest) -> Result<Streaming<pb::WatchResponse>, ClientError> {
        if !self.retry_for.is_zero() {
            // A stream reports a missing login too late for a retry, so trigger the login with a read first.
            let probe = KeyRange::one(request.key.clone()).read();
            self.range(pb::RangeRequest { count_only: true, serializable: true, ..probe }).await?;
        }
        let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(request)) };
        // Do not require a leader, so that the watch survives an election.
        let keys = Keys { headers: Headers { needs_leader: false, ..self.headers.clone() }, ..self.clone() };
        keys.call_idempotent(request, |node, request| async {
            WatchClient::new(node).watch(tokio_stream::once(request)).await
        })
        .await
    }

    /// Waits for the first change that the watch sees. Returns false if the watch fails first.
    pub async fn changed(&self, request: pb::WatchCreateRequest) -> bool {
        let Ok(mut changes) = self.watch(request).await else { return false };
        loop {
            match changes.message().await {
                Ok(Some(response)) if !response.events.is_empty() => return true,
                Ok(Some(response)) if !response.canceled => {}
                _ => return false,
            }
        }
    }

    /// Grants a key lease and returns its id. If `id` is 0, the cluster picks one. `ttl` is rounded down to whole
    /// seconds, with a minimum of one.
    pub async fn grant(&self, id: i64, ttl: Duration) -> Result<i64, ClientError> {
        let request = pb::LeaseGrantRequest { ttl: ttl.as_secs().max(1).cast_signed(), id };
        Ok(self
            .call(request, |node, request| async move { LeaseClient::new(node).lease_grant(request).await })
            .await?
            .id)
    }

    /// Renews a key lease. Returns whether it still exists.
    pub async fn renew(&self, id: i64) -> Result<bool, ClientError> {
        let renew = |node, request| async move {
            let mut replies = LeaseClient::new(node).lease_keep_alive(tokio_stream::once(request)).await?.into_inner();
            replies.message().await?.map(Response::new).ok_or_else(|| Status::unavailable("the node sent no reply"))
        };
        Ok(self.call(pb::LeaseKeepAliveRequest { id }, renew).await?.ttl > 0)
    }

    /// Revokes a key lease and deletes its keys.
    pub async fn revoke(&self, id: i64) -> Result<(), ClientError> {
        let revoke = |node, request| async move { LeaseClient::new(node).lease_revoke(request).await };
        self.call(pb::LeaseRevokeRequest { id }, revoke).await.map(drop)
    }

    /// Moves on to the next node after the caller has timed out, unless the search has already found a responsive node.
    pub(super) fn skip_slow_node(&self) {
        if self.is_guess_new_or_slow() {
            self.routes.move_guess_from(&self.routes.guessed());
        }
    }

    fn is_guess_new_or_slow(&self) -> bool {
        self.routes.lock().guess(self.routes.group).is_new_or_slow(Instant::now())
    }

    /// Sends a read-only request, which is safe to retry at the next node after any node failure.
    async fn call_idempotent<R: Clone, T, F>(&self, request: R, send: impl Fn(Node, R) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = cluster_time::now();
        loop {
            match self.send_with_retries(request.clone(), Repeat::Allowed, &send).await {
                Err(ClientError::Unknown(_)) if cluster_time::since(started) < self.retry_for => sleep(PAUSE).await,
                reply => return reply.map_err(ClientError::before_sending),
            }
        }
    }

    /// Sends a request that must not be executed twice.
    async fn call<R: Clone, T, F>(&self, request: R, send: impl Fn(Node, R) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.send_with_retries(request, Repeat::Forbidden, send).await
    }

    /// Tries one node after another, logging in when needed. Retries only while the request is known to have had no
    /// effect, and for at most `retry_for`.
    async fn send_with_retries<R: Clone, T, F>(
        &self,
        request: R,
        repeat: Repeat,
        send: impl Fn(Node, R) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = cluster_time::now();
        let mut failures = 0;
        let mut has_logged_in = false;
        let mut foreign_node = None;
        loop {
            let route = if self.is_guess_new_or_slow() { self.responsive_node().await? } else { self.routes.next()? };
            let mut attempt = Attempt::new(&self.routes, &route, NODE_TIMEOUT);
            attempt.may_abandon = repeat == Repeat::Allowed;
            let node = || InterceptedService::new(route.channel.clone(), self.headers.clone());
            // Log in before the first request. If we have a certificate, the node would never ask for a login, and
            // would treat us as the user named in the certificate.
            let logs_in_first = self.user().is_some() && !self.headers.login().is_resolved;
            let reply = match logs_in_first {
                true => Err(Status::invalid_argument(NO_USER)),
                false => attempt.reply(pin!(send(node(), request.clone()))).await,
            };
            let mut status = match reply {
                Ok(reply) => {
                    attempt.record_reply();
                    return Ok(reply.into_inner());
                }
                Err(status) => status,
            };
            let may_retry = cluster_time::since(started) < self.retry_for;
            let needs_login = matches!(status.message(), NO_USER | "etcdserver: invalid auth token");
            if needs_login && (may_retry || !has_logged_in) {
                has_logged_in = true;
                match self.log_in(&mut attempt, node(), logs_in_first).await {
                    Ok(()) => continue,
                    Err(failure) => status = failure,
                }
            }
            if !never_sent(&status) && !is_outcome_unknown(&status) {
                attempt.record_reply();
            }
            // Move on even after a refusal, which may be specific to this node.
            attempt.record_failure(&status);
            if is_from_other_cluster(&status) {
                foreign_node = Some(format!("{}: {}", route.address, describe(&status)));
            }
            // Retry only if the request is known to have had no effect.
            let has_no_leader = status.code() == Code::Unavailable && status.message().ends_with("no leader");
            let had_no_effect = never_sent(&status) || has_no_leader || (needs_login && is_outcome_unknown(&status));
            if !had_no_effect {
                if is_outcome_unknown(&status) {
                    return Err(ClientError::Unknown(describe(&status)));
                }
                return Err(ClientError::refused(&status));
            }
            if !may_retry {
                let reason = match foreign_node {
                    Some(foreign_node) if !has_no_leader => foreign_node,
                    _ => describe(&status),
                };
                return Err(ClientError::NotDone(reason));
            }
            failures += 1;
            // Pause after each full round of the nodes.
            if failures % self.routes.address_count() == 0 {
                sleep(PAUSE).await;
            }
        }
    }

    /// Picks a node that responds. The last node is returned unchecked if none of the others respond.
    fn responsive_node(&self) -> BoxFuture<'_, Result<Route, ClientError>> {
        Box::pin(async move {
            for _ in 1..self.routes.address_count() {
                let route = self.routes.next()?;
                let mut attempt = Attempt::new(&self.routes, &route, ATTEMPT_TIMEOUT);
                match attempt.probe(route.channel.clone()).await {
                    Ok(()) => return Ok(route),
                    // The actual request will be refused too, with an error that names the other cluster.
                    Err(status) if is_from_other_cluster(&status) => return Ok(route),
                    Err(status) => attempt.record_failure(&status),
                }
            }
            self.routes.next()
        })
    }

    fn user(&self) -> Option<(&str, &str)> {
        self.user.as_deref()?.split_once(':')
    }

    /// Logs in and stores the token. With `is_optional`, it is not an error if authentication is disabled.
    async fn log_in(&self, attempt: &mut Attempt, node: Node, is_optional: bool) -> Result<(), Status> {
        let (name, password) = self.user().ok_or_else(|| {
            Status::unauthenticated("the keys of this cluster need a user: set ETCDCTL_USER=NAME:PASSWORD")
        })?;
        *self.headers.login() = Login::default();
        let request = pb::AuthPasswordRequest { name: name.into(), password: password.into() };
        let token = match attempt.reply(pin!(AuthClient::new(node).authenticate(request))).await {
            Ok(reply) => reply.into_inner().token.parse().ok(),
            Err(status) if is_optional && status.code() == Code::FailedPrecondition && !never_sent(&status) => None,
            Err(status) if status.code() == Code::InvalidArgument => {
                return Err(Status::unauthenticated(status.message()));
            }
            Err(status) => return Err(status),
        };
        *self.headers.login() = Login { is_resolved: true, token };
        Ok(())
    }
}
