//! Reads single jobs, schedules, limits, workers and tasks.
//!
//! A read that spans several groups is assembled by a node. Such a read is linearizable within each group, and fails if
//! any group fails. It has no single log index, so it ignores `min_index` and its reply has `applied` set to 0.

use std::time::Duration;

use futures_util::TryFutureExt as _;
use raftdeck_types::{JobState, duration::millis};
use tonic::{Code, Response};

use super::{
    Client, ClientError, jobs,
    requester::{ATTEMPT_TIMEOUT, Deadline, Repeat},
    routes::Route,
};
use crate::{groups::GroupSet, ids::JobId, states, wire};

/// How long a single request waits for a job. Keeping this short lets us move on from a node that hangs.
const WAIT_PER_REQUEST: Duration = Duration::from_secs(5);

/// The minimum interval between requests, in case a node answers without waiting.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(100);

impl Client {
    /// Reads a job, as of log index `min_index` or later in the job's group.
    pub async fn get(&self, id: JobId, min_index: u64, timeout: Duration) -> Result<wire::GetReply, ClientError> {
        let request = wire::GetRequest { id: id.0, min_index, ..Default::default() };
        let client = self.client_for_job(id);
        Ok(client.read(request, Deadline::after(timeout), |mut c, r| async move { c.get(r).await }).await?)
    }

    /// Waits until a job is completed, cancelled or discarded, riding out elections and outages. Returns `None` if the
    /// job has not finished within `timeout`.
    ///
    /// # Errors
    /// The job does not exist, or no leader answered the final request.
    pub async fn wait(&self, id: JobId, timeout: Duration) -> Result<Option<wire::Job>, ClientError> {
        let end = Deadline::after(timeout);
        loop {
            let client = self.client_for_job(id);
            let attempt = |route: Route, limit| {
                let wait_ms = millis(end.left().min(WAIT_PER_REQUEST));
                let request = client.request(wire::GetRequest { id: id.0, wait_ms, ..Default::default() }, limit);
                async move { jobs(route.channel).get(request).await.map(Response::into_inner) }
            };
            let pause = Deadline::after(REQUEST_INTERVAL_MIN);
            let deadline = Deadline::after(end.left().max(ATTEMPT_TIMEOUT))
                .with_grace(ATTEMPT_TIMEOUT)
                .with_wait(end.left().min(WAIT_PER_REQUEST));
            let reply =
                client.requester.attempt(deadline, WAIT_PER_REQUEST + ATTEMPT_TIMEOUT, Repeat::Allowed, attempt).await;
            let job = match reply.map_err(|failed| ClientError::from(failed).before_sending()) {
                // An interactive client fails immediately while all nodes are down, but we keep waiting.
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

    /// Returns the client for a job's group. Until the group count is known, returns `self` and relies on redirects.
    fn client_for_job(&self, id: JobId) -> &Client {
        let group = self.requester.routes.group_count().and_then(|count| GroupSet::of_job(id.0, count).only());
        group.map_or(self, |group| self.group_client(group))
    }

    /// Reads one schedule with its history, or all schedules if the name is empty.
    pub async fn schedules(&self, name: &str, timeout: Duration) -> Result<wire::SchedulesReply, ClientError> {
        let deadline = Deadline::after(timeout);
        let request = || wire::SchedulesRequest { name: name.to_owned(), min_index: 0 };
        self.read_queue("", |client| {
            client.read(request(), deadline, |mut c, r| async move { c.schedules(r).await }).err_into()
        })
        .await
    }

    /// Finds the first job that a submit would refuse as invalid or forbidden, or for its unknown handler.
    pub async fn check_jobs(
        &self,
        jobs: Vec<wire::NewJob>,
        timeout: Duration,
    ) -> Result<wire::CheckJobsReply, ClientError> {
        self.check(wire::CheckJobsRequest { jobs, as_bulks: false }, timeout).await
    }

    /// Returns whether each group would now accept its part of these jobs as one bulk.
    #[doc(hidden)]
    pub async fn would_accept(&self, jobs: Vec<wire::NewJob>, timeout: Duration) -> Result<bool, ClientError> {
        Ok(self.check(wire::CheckJobsRequest { jobs, as_bulks: true }, timeout).await?.position.is_none())
    }

    async fn check(
        &self,
        request: wire::CheckJobsRequest,
        timeout: Duration,
    ) -> Result<wire::CheckJobsReply, ClientError> {
        Ok(self.read(request, Deadline::after(timeout), |mut c, r| async move { c.check_jobs(r).await }).await?)
    }

    /// Returns the caller's unfinished imports, and which of these exported jobs still exist.
    #[doc(hidden)]
    pub async fn imports(
        &self,
        exported: Vec<wire::ExportedJob>,
        timeout: Duration,
    ) -> Result<wire::ImportsReply, ClientError> {
        let request = wire::ImportsRequest { exported };
        Ok(self.read(request, Deadline::after(timeout), |mut c, r| async move { c.imports(r).await }).await?)
    }

    /// Lists the queues that have limits.
    pub async fn limits(&self, timeout: Duration) -> Result<wire::LimitsReply, ClientError> {
        let deadline = Deadline::after(timeout);
        let request = wire::LimitsRequest::default();
        self.read_queue("", |client| {
            client.read(request, deadline, |mut c, r| async move { c.limits(r).await }).err_into()
        })
        .await
    }

    /// Lists the registered workers.
    pub async fn workers(&self, timeout: Duration) -> Result<wire::WorkersReply, ClientError> {
        let deadline = Deadline::after(timeout);
        let request = wire::WorkersRequest::default();
        self.read_queue("", |client| {
            client.read(request, deadline, |mut c, r| async move { c.workers(r).await }).err_into()
        })
        .await
    }

    /// Lists the tasks that workers have declared, by name and queue.
    pub async fn tasks(&self, timeout: Duration) -> Result<Vec<wire::Task>, ClientError> {
        let deadline = Deadline::after(timeout);
        let mut tasks = Vec::new();
        let mut after = String::new();
        loop {
            let request = wire::TasksRequest { after, with_arguments: true };
            let page = match self.read(request, deadline, |mut c, r| async move { c.tasks(r).await }).err_into().await {
                // During an upgrade, there are no declarations yet.
                Err(ClientError::Refused { code: Code::Unimplemented, .. }) => return Ok(Vec::new()),
                page => page?,
            };
            tasks.extend(page.tasks);
            if page.next.is_empty() {
                return Ok(tasks);
            }
            after = page.next;
        }
    }

    /// Runs `read` with the client for a queue's groups, or for all groups if the queue name is empty.
    pub(super) async fn read_queue<'a, T, F: Future<Output = Result<T, ClientError>>>(
        &'a self,
        queue: &str,
        read: impl Fn(&'a Client) -> F,
    ) -> Result<T, ClientError> {
        let several = |count| read(self.client_for_groups(GroupSet::of_queue(queue, count)));
        Box::pin(self.one_or_several(read(self), several)).await
    }
}
