//! The cluster client, which finds the leader and follows it across elections.
//!
//! Use [`Client`] for jobs and members, and [`Keys`] and [`Lock`] for coordination.
//!
//! The caller passes a request and a timeout. The client picks a node (`guess`, `search`) and retries until a node
//! executes or refuses the request (`requester`). Retries can deliver a request more than once, so every job operation
//! is sent in a session, which lets the cluster detect duplicates (`sessions`).
//!
//! Invariants:
//! - Every call returns by its deadline, plus scheduling delay.
//! - An error reports one of three cases: nothing was done ([`ClientError::NotDone`]), the request was refused
//!   ([`ClientError::Refused`]), or the outcome is unknown ([`ClientError::Unknown`]). An unknown outcome is never
//!   reported as one of the other two.
//! - A request is never executed twice.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tonic::{Request, Response, Status};

use self::{
    groups::{NO_GROUP, Router},
    requester::{ATTEMPT_TIMEOUT, Deadline, Failed, PAUSE, Repeat, Requester},
    routes::{Purpose, Route, Routes},
    sessions::Sessions,
};
use crate::{
    groups::{GROUP_HEADER, ROUTES_HEADER},
    ids::{GroupId, JobId, LeaseToken},
    operations::OperationRequest,
    wire::{self, jobs_client::JobsClient},
};

mod attempt;
mod bulk;
mod call_stream;
mod claims;
mod cluster_credentials;
mod config;
mod connection;
mod credentials;
mod dial;
pub(crate) mod error;
mod forward;
mod groups;
mod guess;
mod keys;
mod lists;
mod lock;
mod names;
mod not_connected;
mod operator;
#[doc(hidden)]
pub mod parts;
mod pipelines;
#[cfg(feature = "_test-pipes")]
#[doc(hidden)]
pub mod pipes;
mod reads;
mod requester;
mod routes;
mod search;
mod sessions;
mod shares;
mod token;

pub(crate) use self::error::is_failure_of_connection;
pub use self::{
    bulk::{BulkAction, BulkError},
    cluster_credentials::ClusterCredentials,
    credentials::Credentials,
    error::ClientError,
    keys::{KeyRange, Keys},
    lock::{Lock, LockError, Lost},
    pipelines::Revived,
};
#[doc(hidden)]
pub use self::{
    connection::{API_MESSAGE_BYTES_MAX, Passage, admin, channel, jobs},
    credentials::ALPN,
    dial::{Dial, Io},
    error::{
        LEADER_HEADER, MEMBERS_HEADER, SESSION_EXPIRED, SESSION_HEADER, describe, is_from_other_cluster, never_sent,
        refusal,
    },
    forward::{Carrier, FORWARD_BYTES_MAX, Forwarded, Forwarding},
    lists::PAGE_BYTES,
    not_connected::NotConnected,
    requester::{AttemptListener, error_of_attempt},
    sessions::SessionPool,
    token::Channel,
};

/// Maximum time that a claim waits for a job.
#[doc(hidden)]
pub const CLAIM_WAIT_MAX: Duration = Duration::from_secs(30);

/// Submits, claims and manages jobs, and changes the cluster. Share it behind an `Arc`: calls run concurrently.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
///
/// use raftdeck_shared::{client::Client, ids::JobId, wire::NewJob};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::new(["127.0.0.1:7101".to_owned()])?;
/// let timeout = Duration::from_secs(10);
/// let job = NewJob { handler: "echo".into(), payload: "hello".into(), ..NewJob::default() };
/// let submitted = client.submit(job, timeout).await?;
/// if let Some(job) = client.wait(JobId(submitted.id), timeout).await? {
///     println!("{}", String::from_utf8_lossy(job.result()?));
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Client {
    requester: Requester,
    sessions: Arc<Sessions>,
    session_pool: Option<SessionPool>,
    /// `None` if this client is bound to a single group.
    router: Option<Router>,
}

impl Client {
    /// Creates a client without TLS, given the nodes' api addresses (`HOST:PORT`). Connects on first use.
    ///
    /// # Errors
    /// The list is empty.
    pub fn new(addresses: impl IntoIterator<Item = String>) -> Result<Client, ClientError> {
        Client::with_credentials(Credentials::None, addresses)
    }

    /// Like [`Client::new`], but connects with the given TLS credentials.
    ///
    /// # Errors
    /// The list is empty.
    pub fn with_credentials(
        credentials: Credentials,
        addresses: impl IntoIterator<Item = String>,
    ) -> Result<Client, ClientError> {
        ClusterCredentials::from(credentials).client(addresses)
    }

    fn of_cluster(credentials: ClusterCredentials, addresses: Vec<String>) -> Result<Client, ClientError> {
        let routes = Routes::new(addresses, credentials, Purpose::Jobs)?;
        Ok(Client {
            requester: Requester::new(routes),
            sessions: Arc::default(),
            session_pool: None,
            router: Some(Router::default()),
        })
    }

    /// Configures the client for interactive use. A call then fails immediately if every node refuses the connection,
    /// instead of waiting for the cluster to come back. If a call is delayed for another reason, such as an election,
    /// `on_wait` is called once with a message.
    #[doc(hidden)]
    #[must_use]
    pub fn interactive(self, on_wait: fn(&str)) -> Client {
        Client { requester: Requester { on_wait: Some(on_wait), ..self.requester }, ..self }
    }

    /// Reports each attempt to `listener`. Used by the console; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn with_listener(self, listener: Arc<dyn AttemptListener>) -> Client {
        Client { requester: Requester { listener: Some(listener), ..self.requester }, ..self }
    }

    /// Reuses the sessions of earlier clients of the same cluster and user. Used by the console; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn with_sessions(self, pool: SessionPool) -> Client {
        let group = self.router.is_none().then_some(self.requester.routes.group);
        Client { sessions: pool.for_group(group), session_pool: Some(pool), ..self }
    }

    /// Returns a client that sends all calls to one Raft group. The two clients share their connections.
    #[must_use]
    pub fn in_group(&self, group: GroupId) -> Client {
        let requester = Requester {
            routes: self.requester.routes.in_group(group),
            on_wait: self.requester.on_wait,
            listener: self.requester.listener.clone(),
        };
        let sessions = self.session_pool.as_ref().map(|pool| pool.for_group(Some(group))).unwrap_or_default();
        Client { requester, sessions, session_pool: None, router: None }
    }

    /// Executes an operation at most once. The client fills in the request's session.
    ///
    /// An operation that spans several groups is not atomic: if only some groups execute it, the error is
    /// [`ClientError::Unknown`]. The reply to such an operation has index 0, because each group has its own log.
    pub async fn call<O: OperationRequest>(&self, request: O, timeout: Duration) -> Result<O::Reply, ClientError> {
        let outcome = if self.has_one_group() {
            self.call_with(request.into_call(), timeout, ATTEMPT_TIMEOUT)
        } else {
            self.route(request.into_call(), Deadline::after(timeout))
        };
        reply_to::<O>(outcome.await?)
    }

    /// Submits one job.
    pub async fn submit(&self, job: wire::NewJob, timeout: Duration) -> Result<wire::Submitted, ClientError> {
        let reply = self.call(wire::SubmitRequest { job: Some(job), session: None }, timeout).await?;
        reply.job.ok_or_else(|| ClientError::Unknown("the node replied without a job".into()))
    }

    /// Submits several jobs atomically. All the jobs must belong to the same group.
    pub async fn submit_bulk(
        &self,
        jobs: Vec<wire::NewJob>,
        timeout: Duration,
    ) -> Result<Vec<wire::Submitted>, ClientError> {
        Ok(self.call(wire::SubmitBulkRequest { jobs, session: None }, timeout).await?.jobs)
    }

    /// Renews leases.
    ///
    /// # Errors
    /// See [`ClientError`]. A lost lease is reported in the reply, not as an error.
    pub async fn heartbeat(
        &self,
        request: wire::HeartbeatLeasesRequest,
        timeout: Duration,
    ) -> Result<wire::HeartbeatLeasesReply, ClientError> {
        self.call(request, timeout).await
    }

    /// Completes a job.
    ///
    /// # Errors
    /// See [`ClientError`]. A stale lease is reported in the reply, not as an error.
    pub async fn ack(
        &self,
        job: JobId,
        token: LeaseToken,
        result: Bytes,
        timeout: Duration,
    ) -> Result<wire::Settled, ClientError> {
        let lease = Some(wire::LeaseRef { job: job.0, token: token.0 });
        only_outcome(self.ack_all(vec![wire::Ack::of(lease, result)], timeout).await?)
    }

    /// Completes many jobs and returns an outcome for each.
    ///
    /// # Errors
    /// See [`ClientError`]. A stale lease is reported in the reply, not as an error.
    pub async fn ack_all(&self, acks: Vec<wire::Ack>, timeout: Duration) -> Result<Vec<wire::Settled>, ClientError> {
        Ok(self.call(wire::AckRequest { acks, session: None }, timeout).await?.settled)
    }

    /// Reports that an attempt at a job has failed.
    ///
    /// # Errors
    /// See [`ClientError`]. A stale lease is reported in the reply, not as an error.
    pub async fn fail(&self, failure: wire::Failure, timeout: Duration) -> Result<wire::Settled, ClientError> {
        only_outcome(self.call(wire::FailRequest { failures: vec![failure], session: None }, timeout).await?.settled)
    }

    /// Returns an unfinished job to its queue, to run again after `delay_ms`. The attempt does not count.
    ///
    /// # Errors
    /// See [`ClientError`]. A stale lease is reported in the reply, not as an error.
    pub async fn release(
        &self,
        lease: wire::LeaseRef,
        delay_ms: u64,
        timeout: Duration,
    ) -> Result<wire::Settled, ClientError> {
        only_outcome(
            self.call(
                wire::ReleaseRequest { leases: vec![lease], delay_ms, session: None, misfit: String::new() },
                timeout,
            )
            .await?
            .settled,
        )
    }

    /// Cancels a job.
    pub async fn cancel(&self, id: JobId, timeout: Duration) -> Result<wire::CancelReply, ClientError> {
        self.call(wire::CancelRequest { id: id.0, session: None }, timeout).await
    }

    /// Makes a waiting job available immediately, or puts a failed job back into its queue.
    ///
    /// # Errors
    /// See [`ClientError`]. If the job is running or has completed, the reply says so.
    pub async fn retry(&self, id: JobId, timeout: Duration) -> Result<wire::RetryReply, ClientError> {
        self.call(wire::RetryRequest { id: id.0, ..Default::default() }, timeout).await
    }

    /// Pauses a queue: workers get none of its jobs until it is resumed.
    pub async fn pause_queue(&self, queue: &str, timeout: Duration) -> Result<wire::PauseQueueReply, ClientError> {
        self.call(wire::PauseQueueRequest { queue: queue.to_owned(), paused: true, session: None }, timeout).await
    }

    /// Resumes a paused queue.
    pub async fn resume_queue(&self, queue: &str, timeout: Duration) -> Result<wire::PauseQueueReply, ClientError> {
        self.call(wire::PauseQueueRequest { queue: queue.to_owned(), paused: false, session: None }, timeout).await
    }

    /// Executes an operation in this client's group. The future is boxed so that the code is compiled only once, not
    /// for every operation and crate.
    fn call_with(
        &self,
        request: wire::call::Request,
        timeout: Duration,
        base_timeout: Duration,
    ) -> BoxFuture<'_, Result<wire::answer::Outcome, ClientError>> {
        let wait =
            if let wire::call::Request::Claim(claim) = &request { claims::poll_wait(claim) } else { Duration::ZERO };
        let deadline = Deadline::after(timeout).with_wait(wait);
        Box::pin(
            self.in_session(deadline, base_timeout, move |route, session| self.send(route, request.clone(), session)),
        )
    }

    /// Makes a single attempt at a session call.
    async fn send<O: OperationRequest>(
        &self,
        route: Route,
        mut request: O,
        session: wire::SessionCall,
    ) -> Result<O::Reply, Status> {
        *request.session() = Some(session);
        let outcome = route.calls.call(self.requester.routes.group, request.into_call()).await?;
        O::reply(outcome).ok_or_else(|| Status::unknown("the node replied to another operation"))
    }

    /// Retries an operation under one session and sequence number, so that the cluster can detect duplicates. If the
    /// session has expired, switches to a new session, but only if no earlier attempt can have been executed.
    async fn in_session<Rep, Fut: Future<Output = Result<Rep, Status>>>(
        &self,
        deadline: Deadline,
        base_timeout: Duration,
        send: impl Fn(Route, wire::SessionCall) -> Fut,
    ) -> Result<Rep, ClientError> {
        loop {
            let session = match self.sessions.take() {
                Some(session) => session,
                None => self.sessions.opened(self.open_session(deadline.with_wait(Duration::ZERO)).await?),
            };
            let call = session.call();
            let attempt = |route, _| send(route, call);
            match self.requester.attempt(deadline, base_timeout, Repeat::Allowed, attempt).await {
                Ok(reply) => return Ok(reply),
                Err(Failed::SessionExpired { maybe_done, error }) => {
                    let was_new = session.expired();
                    // Even a brand-new session has expired, so pause instead of opening sessions in a tight loop.
                    if was_new && !maybe_done {
                        tokio::time::sleep(PAUSE.min(deadline.left())).await;
                    }
                    if maybe_done || deadline.left().is_zero() {
                        return Err(error);
                    }
                }
                Err(Failed::Final(error)) => return Err(error),
            }
        }
    }

    /// Opens a session. A failure is never `Unknown`, because the call that needs the session has not been sent.
    async fn open_session(&self, deadline: Deadline) -> Result<u64, ClientError> {
        let request = wire::OpenSessionRequest {};
        match self.read(request, deadline, |mut c, r| async move { c.open_session(r).await }).await {
            Ok(reply) => {
                if self.router.is_some() {
                    // With several groups, the node would have refused a session that names no group.
                    self.requester.routes.set_group_count(1);
                }
                Ok(reply.session)
            }
            Err(Failed::Final(ClientError::Unknown(reason))) => Err(ClientError::NotDone(reason)),
            Err(failed) => Err(failed.into()),
        }
    }

    /// Wraps a message in a request with the timeout and the routing headers.
    fn request<T>(&self, message: T, limit: Duration) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(limit);
        let (name, value) = match (&self.router, self.requester.routes.group) {
            (Some(_), _) => (ROUTES_HEADER, 1),
            (None, NO_GROUP) => return request,
            (None, group) => (GROUP_HEADER, group.0),
        };
        request.metadata_mut().insert(name, value.into());
        request
    }

    /// Sends an idempotent request, with retries.
    async fn read<Req, Rep, Rpc, Fut>(&self, request: Req, deadline: Deadline, rpc: Rpc) -> Result<Rep, Failed>
    where
        Req: Clone,
        Rpc: Fn(JobsClient<Channel>, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Rep>, Status>>,
    {
        let attempt = |route: Route, limit| {
            let request = self.request(request.clone(), limit);
            let reply = rpc(jobs(route.channel), request);
            async move { reply.await.map(Response::into_inner) }
        };
        self.requester.attempt(deadline, self.base_timeout(), Repeat::Allowed, attempt).await
    }
}

fn reply_to<O: OperationRequest>(outcome: wire::answer::Outcome) -> Result<O::Reply, ClientError> {
    O::reply(outcome).ok_or_else(|| ClientError::Unknown("the node replied to another operation".into()))
}

/// Returns the outcome of a request that named a single lease.
pub(crate) fn only_outcome(settled: Vec<wire::Settled>) -> Result<wire::Settled, ClientError> {
    settled.into_iter().next().ok_or_else(|| ClientError::Unknown("the node replied without an outcome".into()))
}
