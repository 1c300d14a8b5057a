//! Reads of single jobs, schedules, limits and workers.
//!
//! A node serves a read that concerns several groups. It is linearizable in each of them, fails if any group fails, and has no log
//! index: it ignores `min_index`, and `applied` of its reply is 0.

use std::time::Duration;

use raftdeck_types::{JobState, duration::millis};
use tonic::Response;

use super::{
    Client, ClientError, jobs,
    requester::{ATTEMPT_MAX, Deadline, Repeat},
    routes::Route,
};
use crate::{
    groups::GroupSet,
    ids::JobId,
    states,
    wire::{self, forward_request::Method},
};

/// How long one request waits for a job. A node that hangs is left after this time.
const WAIT_AT_ONCE: Duration = Duration::from_secs(5);

/// The pause after a node has answered without waiting.
const WAIT_PAUSE: Duration = Duration::from_millis(100);

impl Client {
    /// Reads one job, from a state that includes at least the log of its group up to `min_index`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get(&self, id: JobId, min_index: u64, timeout: Duration) -> Result<wire::GetReply, ClientError> {
        let request = wire::GetRequest { id: id.0, min_index, wait_ms: 0 };
        self.of_job(id)
            .read_as(Method::Get, request, Deadline::after(timeout), |mut c, r| async move { c.get(r).await })
            .await
    }

    /// Waits until a job is completed, cancelled or discarded, also through elections and outages. Returns `None` if it has not
    /// finished after `timeout`.
    ///
    /// # Errors
    /// There is no such job, or no leader has answered in the end.
    pub async fn wait(&self, id: JobId, timeout: Duration) -> Result<Option<wire::Job>, ClientError> {
        let end = Deadline::after(timeout);
        loop {
            let client = self.of_job(id);
            let attempt = |route: Route, limit| {
                let wait_ms = millis(end.left().min(WAIT_AT_ONCE));
                let request = client.request(wire::GetRequest { id: id.0, min_index: 0, wait_ms }, limit);
                async move { jobs(route.channel).get(request).await.map(Response::into_inner) }
            };
            let pause = Deadline::after(WAIT_PAUSE);
            let deadline = Deadline::after(end.left().max(ATTEMPT_MAX))
                .with_grace(ATTEMPT_MAX)
                .with_wait(end.left().min(WAIT_AT_ONCE));
            let reply = client.requester.attempt(deadline, WAIT_AT_ONCE + ATTEMPT_MAX, Repeat::Allowed, attempt).await;
            let job = match reply.map_err(|failed| ClientError::from(failed).before_sending()) {
                // An interactive client gives up at once while all nodes are down.
                Err(ClientError::NotDone(_)) if !end.left().is_zero() => None,
                reply => reply?.job,
            };
            let finished = job.filter(|job| states::from_number(job.state).is_some_and(JobState::is_final));
            if finished.is_some() || end.left().is_zero() {
                return Ok(finished);
            }
            tokio::time::sleep(pause.left().min(end.left())).await;
        }
    }

    /// The client of the group of a job, once the number of groups is known. Until then, nodes redirect this one.
    fn of_job(&self, id: JobId) -> &Client {
        let group = self.requester.routes.group_count().and_then(|count| GroupSet::of_job(id.0, count).only());
        group.map_or(self, |group| self.of(group))
    }

    /// Reads one schedule with its history, or all schedules if the name is empty.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn schedules(&self, name: &str, timeout: Duration) -> Result<wire::SchedulesReply, ClientError> {
        let deadline = Deadline::after(timeout);
        let request = || wire::SchedulesRequest { name: name.to_owned(), min_index: 0 };
        self.read_queue("", |client| {
            client.read_as(Method::Schedules, request(), deadline, |mut c, r| async move { c.schedules(r).await })
        })
        .await
    }

    /// Lists the queues with limits.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn limits(&self, timeout: Duration) -> Result<wire::LimitsReply, ClientError> {
        let deadline = Deadline::after(timeout);
        let request = wire::LimitsRequest::default();
        self.read_queue("", |client| {
            client.read_as(Method::Limits, request, deadline, |mut c, r| async move { c.limits(r).await })
        })
        .await
    }

    /// Lists the registered workers.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn workers(&self, timeout: Duration) -> Result<wire::WorkersReply, ClientError> {
        let deadline = Deadline::after(timeout);
        let request = wire::WorkersRequest::default();
        self.read_queue("", |client| {
            client.read_as(Method::Workers, request, deadline, |mut c, r| async move { c.workers(r).await })
        })
        .await
    }

    /// Reads with the client for the groups of a queue, or of all queues if the name is empty.
    pub(super) async fn read_queue<'a, T, F: Future<Output = Result<T, ClientError>>>(
        &'a self,
        queue: &str,
        read: impl Fn(&'a Client) -> F,
    ) -> Result<T, ClientError> {
        let several = |count| read(self.of_groups(GroupSet::of_queue(queue, count)));
        Box::pin(self.one_or_several(read(self), several)).await
    }
}
