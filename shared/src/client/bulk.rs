//! Bulk actions. The client sends a single request, and a node applies the action to every matching job.

use std::{fmt, str::FromStr, time::Duration};

use raftdeck_types::JobState;
use tonic::{Code, Response, Status, Streaming};

use super::{
    API_MESSAGE_BYTES_MAX, Channel, Client, ClientError, describe,
    requester::{Deadline, Repeat, is_outcome_unknown},
    routes::Route,
};
use crate::{
    cluster_time,
    plain::shown,
    query::Query,
    wire::{BulkReply, BulkRequest, bulk_actions_client::BulkActionsClient},
};

/// An action to apply to all jobs that match a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BulkAction {
    Cancel,
    Retry,
    /// Deletes finished jobs.
    Purge,
    /// Cancels jobs without waiting for their workers.
    Terminate,
    Suspend,
    Unsuspend,
}

/// Why a bulk action is not possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BulkError {
    #[error("action is \"{0}\", expected cancel, retry, purge, terminate, suspend or unsuspend")]
    UnknownAction(String),
    #[error("the query is empty, expected at least one condition, such as queue:* for all queues")]
    EmptyQuery,
    #[error("{state} jobs cannot be {}, only {}", action.participle(), action.state_names())]
    WrongState { action: BulkAction, state: JobState },
    #[error(
        "`waiting` includes delayed, blocked and suspended jobs; name the states to change, such as available, or say \
         `state:unfinished !state:running` for all of them"
    )]
    Waiting,
}

impl BulkAction {
    /// Builds the request that applies this action to the jobs matching `query`.
    #[must_use]
    pub fn on(self, query: &Query) -> BulkRequest {
        BulkRequest { action: self.to_string(), query: query.to_string(), ..BulkRequest::default() }
    }

    /// Returns the query for the jobs that this action will affect. If `query` names no state, a retry defaults to
    /// discarded jobs, and any other action defaults to all states that it applies to.
    ///
    /// # Errors
    /// The query is empty, says `waiting`, or names a state to which the action does not apply.
    #[doc(hidden)]
    pub fn selection(self, query: Query) -> Result<Query, BulkError> {
        if query.is_empty() {
            return Err(BulkError::EmptyQuery);
        }
        if query.says_waiting() {
            return Err(BulkError::Waiting);
        }
        if !query.names_states() {
            let states = if self == BulkAction::Retry { vec![JobState::Discarded] } else { self.states() };
            return Ok(Query::default().in_states(&states).and(query));
        }
        match query.states().into_iter().find(|state| !self.states().contains(state)) {
            Some(state) => Err(BulkError::WrongState { action: self, state }),
            None => Ok(query),
        }
    }

    /// Restricts a query to the states that this action applies to. Unlike [`BulkAction::selection`], a retry does not
    /// default to discarded jobs.
    ///
    /// # Errors
    /// The query is empty, or the action applies to none of the query's states.
    #[doc(hidden)]
    pub fn among(self, query: Query) -> Result<Query, BulkError> {
        if query.is_empty() {
            return Err(BulkError::EmptyQuery);
        }
        let chosen = query.states();
        let mut states = self.states();
        states.retain(|state| chosen.contains(state));
        match chosen.first() {
            // The query's conditions contradict each other. Leave it alone, so that it still matches nothing.
            None => Ok(query),
            Some(&state) if states.is_empty() => Err(BulkError::WrongState { action: self, state }),
            Some(_) => Ok(Query::default().in_states(&states).and(query.in_any_state())),
        }
    }

    /// Returns the action's past participle, such as `cancelled`.
    #[doc(hidden)]
    #[must_use]
    pub fn participle(self) -> &'static str {
        match self {
            BulkAction::Cancel => "cancelled",
            BulkAction::Retry => "retried",
            BulkAction::Purge => "purged",
            BulkAction::Terminate => "terminated",
            BulkAction::Suspend => "suspended",
            BulkAction::Unsuspend => "unsuspended",
        }
    }

    /// Returns the job states that the action applies to.
    #[doc(hidden)]
    #[must_use]
    pub fn states(self) -> Vec<JobState> {
        match self {
            BulkAction::Suspend => vec![JobState::Scheduled, JobState::Available, JobState::Retryable],
            BulkAction::Unsuspend => vec![JobState::Suspended],
            BulkAction::Cancel | BulkAction::Terminate => {
                JobState::ALL.into_iter().filter(|state| !state.is_final()).collect()
            }
            BulkAction::Retry => {
                vec![JobState::Discarded, JobState::Cancelled, JobState::Retryable, JobState::Scheduled]
            }
            BulkAction::Purge => JobState::ALL.into_iter().filter(|state| state.is_final()).collect(),
        }
    }

    fn state_names(self) -> String {
        Vec::from_iter(self.states().into_iter().map(JobState::as_str)).join(", ")
    }
}

impl fmt::Display for BulkAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BulkAction::Cancel => "cancel",
            BulkAction::Retry => "retry",
            BulkAction::Purge => "purge",
            BulkAction::Terminate => "terminate",
            BulkAction::Suspend => "suspend",
            BulkAction::Unsuspend => "unsuspend",
        })
    }
}

impl FromStr for BulkAction {
    type Err = BulkError;

    fn from_str(word: &str) -> Result<BulkAction, BulkError> {
        use BulkAction::*;
        let mut all = [Cancel, Retry, Purge, Terminate, Suspend, Unsuspend].into_iter();
        all.find(|action| action.to_string() == word).ok_or_else(|| BulkError::UnknownAction(shown(word)))
    }
}

impl Client {
    /// Applies an action to the matching jobs in all groups. Build the request with [`BulkAction::on`].
    ///
    /// `progress` receives the running counts several times a second. `timeout` limits how long the node may be silent,
    /// not how long the action takes. Dropping the future stops the action.
    ///
    /// # Errors
    /// After [`ClientError::Unknown`], the action may be partly done. It is safe to repeat the request.
    pub async fn bulk(
        &self,
        request: BulkRequest,
        timeout: Duration,
        progress: impl FnMut(&BulkReply),
    ) -> Result<BulkReply, ClientError> {
        let begin = |mut service: BulkActionsClient<Channel>| {
            let request = BulkRequest { progress: true, ..request.clone() };
            async move { service.act(request).await }
        };
        self.follow_action(begin, timeout, progress).await
    }

    /// Starts an action on any node, and reads the stream of replies to its end.
    pub(super) async fn follow_action<Started: Future<Output = Result<Response<Streaming<BulkReply>>, Status>>>(
        &self,
        begin: impl Fn(BulkActionsClient<Channel>) -> Started,
        timeout: Duration,
        mut progress: impl FnMut(&BulkReply),
    ) -> Result<BulkReply, ClientError> {
        let attempt = |route: Route, _| {
            begin(BulkActionsClient::new(route.channel).max_decoding_message_size(API_MESSAGE_BYTES_MAX))
        };
        let deadline = Deadline::after(timeout);
        let mut replies = self.requester.attempt(deadline, timeout, Repeat::Forbidden, attempt).await?.into_inner();
        let mut done = 0;
        loop {
            let next = tokio::time::timeout(cluster_time::real_limit(timeout), replies.message()).await;
            let is_silent = matches!(next, Ok(Ok(None)) | Err(_));
            let status = match next {
                Ok(Ok(Some(reply))) if reply.finished => return Ok(reply),
                Ok(Ok(Some(reply))) => {
                    done = reply.done;
                    progress(&reply);
                    continue;
                }
                Ok(Err(status)) => status,
                Ok(Ok(None)) | Err(_) => Status::unknown("the node has fallen silent"),
            };
            // A node cuts off the stream when the user's permissions change, even in the middle of the action.
            let is_cut_off = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied);
            // If any job may have been changed, the outcome is unknown. Otherwise we can report that nothing was done.
            return Err(if done > 0 || is_cut_off || is_outcome_unknown(&status) {
                // Add the count if the connection broke (the status has a source). A node's own errors include it.
                let count = if std::error::Error::source(&status).is_some() || is_silent {
                    format!("stopped after at least {done} jobs: ")
                } else {
                    String::new()
                };
                ClientError::Unknown(format!("{count}{}; repeat the request for the rest", describe(&status)))
            } else if status.code() == Code::FailedPrecondition {
                ClientError::NotDone(describe(&status))
            } else {
                ClientError::refused(&status)
            });
        }
    }
}
