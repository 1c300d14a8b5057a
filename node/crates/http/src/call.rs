//! The way from a request to the cluster.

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

/// Pause between two attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

pub type Answer<'a, T> = BoxFuture<'a, Result<T, Status>>;

/// A node, as the caller of one request may use it.
pub trait Node: Send + Sync {
    /// Checks that the caller may make the gRPC call with this path.
    ///
    /// # Errors
    /// The caller is unknown, or its role does not permit the call.
    fn check(&self, path: &str) -> Result<(), Status>;

    /// Executes an operation in the groups that it concerns, wherever their leaders are.
    fn execute(&self, request: Request) -> Answer<'_, Outcome>;

    /// This and the following methods are the gRPC calls of the same names, for all groups.
    fn get(&self, request: wire::GetRequest) -> Answer<'_, wire::GetReply>;

    fn list<'a>(&'a self, request: &'a wire::ListRequest) -> Answer<'a, wire::ListReply>;

    fn schedules<'a>(&'a self, name: &'a str) -> Answer<'a, wire::SchedulesReply>;

    fn act(&self, request: wire::BulkRequest) -> Answer<'_, wire::BulkReply>;

    fn retry_dependents(&self, request: wire::RetryDependentsRequest) -> Answer<'_, wire::BulkReply>;

    /// Returns queues by name. A page may have more than its limit.
    fn queues<'a>(&'a self, wanted: &'a WantedQueues) -> Answer<'a, Vec<QueueDepth>>;

    /// Checks that this node can serve clients now.
    ///
    /// # Errors
    /// Says why not.
    fn readiness(&self) -> Result<(), String>;
}

/// What an operation does when it is sent a second time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeated {
    IsHarmless,
    DoesMore,
}

/// A request, without its input.
pub(crate) struct Call {
    pub(crate) node: Arc<dyn Node>,
    /// The id or the name in its path.
    pub(crate) subject: String,
    pub(crate) idempotency_key: Option<String>,
}

impl Call {
    pub(crate) fn id(&self) -> Result<u64, Error> {
        self.subject.parse().map_err(|_| Error::in_field("id", "expected the number of a job"))
    }

    /// Executes an operation, and tries again during an election.
    pub(crate) async fn execute<O: Declared + Clone>(
        &self,
        request: O,
        repeated: Repeated,
    ) -> Result<O::Reply, Status> {
        let (deadline, mut unknown) = (Instant::now() + LEADER_TIMEOUT, None);
        loop {
            let status = match self.node.execute(request.clone().into_call()).await {
                Ok(outcome) => {
                    return O::reply(outcome).ok_or_else(|| Status::internal("a node replied to another operation"));
                }
                Err(status) => status,
            };
            match status_code(status.code()) {
                StatusCode::SERVICE_UNAVAILABLE => {}
                StatusCode::GATEWAY_TIMEOUT if repeated == Repeated::IsHarmless => unknown = Some(status.clone()),
                // The refusal of a later attempt, such as for a queue that the first has filled, must not hide that one.
                _ => return Err(unknown.unwrap_or(status)),
            }
            if Instant::now() >= deadline {
                return Err(unknown.unwrap_or(status));
            }
            sleep(PAUSE).await;
        }
    }
}

/// Reads, and tries again during an election.
pub(crate) async fn read<'a, T>(attempt: impl Fn() -> Answer<'a, T>) -> Result<T, Error> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        match attempt().await {
            Err(status) if status.code() == tonic::Code::FailedPrecondition && Instant::now() < deadline => {}
            outcome => return Ok(outcome?),
        }
        sleep(PAUSE).await;
    }
}
