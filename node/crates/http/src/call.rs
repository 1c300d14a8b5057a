//! Passes a request on to the cluster, and retries it during elections.

use std::{sync::Arc, time::Duration};

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use raftdeck_shared::{
    operations::Declared,
    wire::{self, answer::Outcome, call::Request},
};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::{
    error::{Error, status_code},
    queues::{QueueDepth, WantedQueues},
};

/// How long a request waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The pending result of a call to the node.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, Status>>;

/// A handle to the node that acts with the permissions of one request's caller.
pub trait Node: Send + Sync {
    /// Checks that the caller may make the gRPC call with this path.
    ///
    /// # Errors
    /// The caller is unknown, or its role does not permit the call.
    fn check(&self, path: &str) -> Result<(), Status>;

    /// Executes an operation in the groups that it affects, wherever their leaders are.
    fn execute(&self, request: Request) -> Answer<'_, Outcome>;

    /// This and the following methods correspond to the gRPC calls of the same names, and cover all groups.
    fn get(&self, request: wire::GetRequest) -> Answer<'_, wire::GetReply>;

    fn list<'a>(&'a self, request: &'a wire::ListRequest) -> Answer<'a, wire::ListReply>;

    fn schedules<'a>(&'a self, name: &'a str) -> Answer<'a, wire::SchedulesReply>;

    fn act(&self, request: wire::BulkRequest) -> Answer<'_, wire::BulkReply>;

    fn retry_dependents(&self, request: wire::RetryDependentsRequest) -> Answer<'_, wire::BulkReply>;

    /// Returns queues in name order. A page may contain more queues than its limit.
    fn queues<'a>(&'a self, wanted: &'a WantedQueues) -> Answer<'a, Vec<QueueDepth>>;

    /// Checks that this node can serve clients now.
    ///
    /// # Errors
    /// The node is not ready, for the given reason.
    fn readiness(&self) -> Result<(), String>;
}

/// Whether an operation is idempotent, and can thus be resent if its outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Idempotency {
    Idempotent,
    NotIdempotent,
}

/// The context of a request: everything except its body or query.
pub(crate) struct HttpCall {
    pub(crate) node: Arc<dyn Node>,
    /// The id or name in the request's path.
    pub(crate) path_parameter: String,
    pub(crate) idempotency_key: Option<String>,
}

impl HttpCall {
    /// Parses the placeholder in the request's path as a job id.
    pub(crate) fn id(&self) -> Result<u64, Error> {
        self.path_parameter.parse().map_err(|_| Error::in_field("id", "expected the number of a job"))
    }

    /// Executes an operation, retrying during an election.
    pub(crate) async fn execute<O: Declared + Clone>(
        &self,
        request: O,
        idempotency: Idempotency,
    ) -> Result<O::Reply, Status> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        // The error of the last attempt whose outcome we do not know.
        let mut unknown_outcome = None;
        loop {
            let status = match self.node.execute(request.clone().into_call()).await {
                Ok(outcome) => {
                    return O::reply(outcome).ok_or_else(|| Status::internal("a node replied to another operation"));
                }
                Err(status) => status,
            };
            // 503 means that nothing was done, so we can always retry. 504 means that the outcome is unknown, so we
            // only retry idempotent operations.
            match status_code(status.code()) {
                StatusCode::SERVICE_UNAVAILABLE => {}
                StatusCode::GATEWAY_TIMEOUT if idempotency == Idempotency::Idempotent => {
                    unknown_outcome = Some(status.clone());
                }
                // If an earlier attempt may have succeeded, report the unknown outcome instead of this refusal. That
                // attempt may have caused the refusal, for example by filling the queue.
                _ => return Err(unknown_outcome.unwrap_or(status)),
            }
            if Instant::now() >= deadline {
                return Err(unknown_outcome.unwrap_or(status));
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Performs a read, retrying during an election.
pub(crate) async fn read<'a, T>(attempt: impl Fn() -> Answer<'a, T>) -> Result<T, Error> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        match attempt().await {
            Err(status) if status.code() == tonic::Code::FailedPrecondition && Instant::now() < deadline => {}
            outcome => return Ok(outcome?),
        }
        sleep(RETRY_DELAY).await;
    }
}
