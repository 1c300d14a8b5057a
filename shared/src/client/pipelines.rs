//! Resumes a pipeline by retrying the jobs that were cancelled because a parent failed.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Channel, Client, ClientError,
    requester::{Deadline, Repeat},
    routes::Route,
};
use crate::{
    ids::JobId,
    wire::{self, bulk_actions_client::BulkActionsClient},
};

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
    /// Counts the jobs that depend on these jobs, directly or not. See [`wire::CountDependentsRequest`].
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn count_dependents(
        &self,
        request: wire::CountDependentsRequest,
        timeout: Duration,
    ) -> Result<u64, ClientError> {
        let attempt = |route: Route, _| {
            let request = request.clone();
            async move { BulkActionsClient::new(route.channel).count_dependents(request).await }
        };
        let reply = self.requester.attempt(Deadline::after(timeout), timeout, Repeat::Allowed, attempt).await?;
        Ok(reply.into_inner().jobs)
    }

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
        let mut reply = self.follow_action(begin, timeout, |_| ()).await?;
        let job_reply = reply.retry.take().ok_or_else(|| ClientError::Unknown("the reply lacks the job".into()))?;
        Ok((job_reply, Revived::from_reply(reply)))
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
        self.follow_action(begin, timeout, |_| ()).await.map(Revived::from_reply)
    }
}
