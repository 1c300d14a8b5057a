//! Resumes a pipeline by retrying the jobs that were cancelled because a parent failed.
//!
//! Normally a node does this, using an index. For older clusters, the client lists all cancelled jobs and walks the
//! dependencies itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{StreamExt as _, future::OptionFuture, stream};
use tonic::Code;

use super::{Channel, Client, ClientError, requester::Deadline};
use crate::{
    groups::GroupSet,
    ids::JobId,
    wire::{self, bulk_actions_client::BulkActionsClient},
};

/// Maximum number of retries in flight.
const CONCURRENT_RETRIES_MAX: usize = 32;

impl wire::Job {
    /// Returns the names by which other jobs refer to this job in `waits_for`: its own and its batch's.
    #[doc(hidden)]
    #[must_use]
    pub fn awaited_as(&self) -> Vec<String> {
        let batch = (!self.batch.is_empty()).then(|| format!("batch {} of queue {}", self.batch, self.queue));
        [format!("job {}", self.id)].into_iter().chain(batch).collect()
    }
}

/// The result of retrying a job's dependents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revived {
    /// The jobs that are waiting for their parents again.
    pub retried: Vec<JobId>,
    /// The jobs that stay cancelled, each with the reason.
    pub refused: BTreeMap<JobId, String>,
}

impl Revived {
    fn from_reply(reply: wire::BulkReply) -> Revived {
        Revived {
            retried: reply.dependents.into_iter().map(JobId).collect(),
            refused: reply.refusals.into_iter().map(|(id, why)| (JobId(id), why)).collect(),
        }
    }
}

impl wire::RetryReply {
    /// Returns true if the job is not, or is no longer, in a failed state, so that its dependents can be retried.
    #[must_use]
    pub fn frees_dependents(&self) -> bool {
        self.refused.is_empty() || matches!(self.state(), wire::JobState::Running | wire::JobState::Completed)
    }
}

impl Client {
    /// Retries a job and then its dependents (see [`Client::retry_dependents`]) in a single request.
    ///
    /// # Errors
    /// See [`ClientError`]. Some jobs may have been retried, and it is safe to repeat the call.
    pub async fn retry_with_dependents(
        &self,
        request: wire::RetryRequest,
        timeout: Duration,
    ) -> Result<(wire::RetryReply, Revived), ClientError> {
        let begin = |mut service: BulkActionsClient<Channel>| async move {
            let retry = Some(request);
            service.retry_dependents(wire::RetryDependentsRequest { parents: Vec::new(), progress: true, retry }).await
        };
        let mut reply = match self.follow_action(begin, timeout, |_| ()).await {
            Err(ClientError::Refused { code: Code::Unimplemented, .. }) => wire::BulkReply::default(),
            reply => reply?,
        };
        if let Some(job_reply) = reply.retry.take() {
            return Ok((job_reply, Revived::from_reply(reply)));
        }
        // The node runs an older release and has done nothing, so retry in two steps.
        let job_reply = self.call(wire::RetryRequest { keep_waiting: true, ..request }, timeout).await?;
        if !job_reply.frees_dependents() {
            return Ok((job_reply, Revived::default()));
        }
        match self.retry_dependents(&[JobId(request.id)], timeout).await {
            Ok(revived) => Ok((job_reply, revived)),
            Err(error) => Err(ClientError::Unknown(format!("it was retried, but not all its dependents: {error}"))),
        }
    }

    /// Recursively retries the jobs that were cancelled because `parents` failed. Each retried job waits for its
    /// parents again. A job that still has a failed parent stays cancelled. If the user is restricted to certain
    /// queues, only those are searched. `timeout` limits how long the node may be silent.
    ///
    /// # Errors
    /// See [`ClientError`]. Some jobs may have been retried, and it is safe to repeat the call.
    pub async fn retry_dependents(&self, parents: &[JobId], timeout: Duration) -> Result<Revived, ClientError> {
        let begin = |mut service: BulkActionsClient<Channel>| async move {
            let parents = parents.iter().map(|id| id.0).collect();
            service.retry_dependents(wire::RetryDependentsRequest { parents, progress: true, retry: None }).await
        };
        match self.follow_action(begin, timeout, |_| ()).await {
            Ok(reply) => Ok(Revived::from_reply(reply)),
            // The node runs an older release.
            Err(ClientError::Refused { code: Code::Unimplemented, .. }) => {
                self.retry_dependents_with(parents, timeout, |retry| self.call(retry, timeout)).await
            }
            Err(error) => Err(error),
        }
    }

    /// Like [`Client::retry_dependents`], but walks the dependencies in this process. The client is used only for
    /// reading, and `retry` is called to retry each job.
    pub async fn retry_dependents_with<Retry: Future<Output = Result<wire::RetryReply, ClientError>>>(
        &self,
        parents: &[JobId],
        timeout: Duration,
        retry: impl Fn(wire::RetryRequest) -> Retry,
    ) -> Result<Revived, ClientError> {
        // `waiting` maps the name of a job or batch to the jobs that wait for it. `own_names` maps each of those jobs
        // to whether it is blocked, and to the names by which its own dependents refer to it.
        let mut waiting = BTreeMap::<String, Vec<u64>>::new();
        let mut own_names = BTreeMap::new();
        // Index the cancelled jobs by what they wait for. Include blocked jobs, because an interrupted earlier call may
        // have retried them but not their dependents.
        let states = [wire::JobState::Cancelled, wire::JobState::Blocked].map(Into::into).into();
        let request =
            wire::ListRequest { states, limit: 1000, allow_empty: true, before_ms: Some(0), ..Default::default() };
        let groups = GroupSet::all(self.group_count(timeout).await?);
        let mut requests = Vec::from_iter(groups.iter().map(|group| (group, request.clone())));
        while let Some((group, request)) = requests.pop() {
            let page = match self.group_client(group).list_group(request.clone(), Deadline::after(timeout)).await {
                // An older leader requires a queue name, so search the parents' queues.
                Err(ClientError::Refused { code: Code::PermissionDenied, .. }) if request.queue.is_empty() => {
                    let mut queues = BTreeSet::new();
                    for id in parents {
                        queues.extend(self.get(*id, 0, timeout).await?.job.map(|job| job.queue));
                    }
                    requests.extend(
                        queues.into_iter().map(|queue| (group, wire::ListRequest { queue, ..request.clone() })),
                    );
                    continue;
                }
                page => page?,
            };
            for job in page.jobs {
                let is_blocked = job.state() == wire::JobState::Blocked;
                if is_blocked || !job.cancelled_by.is_empty() {
                    job.waits_for.iter().for_each(|name| waiting.entry(name.clone()).or_default().push(job.id));
                    own_names.insert(job.id, (is_blocked, job.awaited_as()));
                }
            }
            if page.more {
                requests.push((group, wire::ListRequest { before_id: page.next_before, ..request }));
            }
        }
        let mut level = parents.iter().map(|id| format!("job {id}")).collect::<BTreeSet<_>>();
        if waiting.keys().any(|name| name.starts_with("batch ")) {
            for id in parents {
                level.extend(self.get(*id, 0, timeout).await?.job.iter().flat_map(wire::Job::awaited_as));
            }
        }
        // Walk the dependencies breadth first, so that parents are retried before their children.
        let mut revived = Revived::default();
        while !level.is_empty() {
            let children =
                level.iter().filter_map(|name| waiting.get(name)).flatten().copied().collect::<BTreeSet<_>>();
            let children = Vec::from_iter(children.into_iter().filter_map(|id| Some((id, own_names.get(&id)?.0))));
            let retries = Vec::from_iter(children.into_iter().map(|(id, is_blocked)| {
                // A blocked job needs no retry, but we still visit its dependents.
                let retry = OptionFuture::from(
                    (!is_blocked).then(|| retry(wire::RetryRequest { id, keep_waiting: true, ..Default::default() })),
                );
                async move { (id, retry.await) }
            }));
            let mut retries = stream::iter(retries).buffered(CONCURRENT_RETRIES_MAX);
            level.clear();
            while let Some((id, reply)) = retries.next().await {
                match reply {
                    None => {}
                    Some(Ok(reply)) if reply.changed => {
                        revived.refused.remove(&JobId(id));
                        revived.retried.push(JobId(id));
                    }
                    // We will try this job again if another of its parents is retried.
                    Some(Ok(reply)) if reply.state() == wire::JobState::Unspecified => {
                        revived.refused.insert(JobId(id), reply.refused);
                        continue;
                    }
                    // The job was already retried, perhaps by an attempt of ours whose reply was lost.
                    Some(Ok(_)) => {}
                    Some(Err(ClientError::Refused { code: Code::NotFound, .. })) => continue,
                    Some(Err(error)) => return Err(error),
                }
                level.extend(own_names.remove(&id).into_iter().flat_map(|(_, names)| names));
            }
        }
        Ok(revived)
    }
}
