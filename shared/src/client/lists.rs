//! Lists and counts jobs. Nodes evaluate a query in time slices, and the client requests one slice after another.

use std::{ops::ControlFlow, time::Duration};

use prost::Message as _;

use super::{Client, ClientError, requester::Deadline};
use crate::{
    query::{Query, QueryError},
    states,
    wire::{JobSummary, ListReply, ListRequest},
};

/// The approximate maximum size of a page of jobs.
pub const PAGE_BYTES: usize = 2 << 20;

/// The number of jobs that [`Client::search`] returns if the request has no limit.
const SEARCH_DEFAULT: usize = 50;

impl ListRequest {
    /// Combines all of the request's conditions into one query.
    ///
    /// # Errors
    /// The request has an unknown state or a malformed query.
    #[doc(hidden)]
    pub fn conditions(&self) -> Result<Query, QueryError> {
        let known =
            |number: &i32| states::from_number(*number).ok_or_else(|| QueryError::UnknownState(number.to_string()));
        let query = Query::default()
            .in_states(&self.states.iter().map(known).collect::<Result<Vec<_>, _>>()?)
            .in_queues([self.queue.as_str()])
            .of_handler(&self.handler)
            .of_batch(&self.batch)
            .with_error(&self.error)
            .older_than(Duration::from_millis(self.older_than_ms))
            .newer_than(Duration::from_millis(self.newer_than_ms));
        Ok(self.words.iter().fold(query, |query, word| query.with_word(word)).and(self.query.parse()?))
    }
}

impl Client {
    /// Lists jobs, newest first. A page may have fewer jobs than the limit: see `next_before` of the reply.
    pub async fn list(&self, request: ListRequest, timeout: Duration) -> Result<ListReply, ClientError> {
        let deadline = Deadline::after(timeout);
        let reply = self.slice(&request, deadline).await?;
        if !(request.summary && reply.more && reply.applied == 0) {
            return Ok(reply);
        }
        // Callers assume that a summary across several groups is complete, so count to the end.
        Ok(ListReply { summary: Some(self.summarize(request, deadline.left()).await?), ..ListReply::default() })
    }

    /// Counts the matching jobs. If `timeout` passes first, finishes the current page and sets `incomplete`.
    pub async fn summarize(&self, request: ListRequest, timeout: Duration) -> Result<JobSummary, ClientError> {
        let deadline = Deadline::after(timeout);
        let until_deadline =
            |_: &ListReply| if deadline.left().is_zero() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        let request = ListRequest { summary: true, min_index: 0, ..request };
        Ok(self.search(request, timeout, until_deadline).await?.summary.unwrap_or_default())
    }

    /// Searches until the page is full or no job is left. With `summary`, counts all matching jobs instead.
    ///
    /// During a long search, `progress` receives the partial reply several times a second, and can stop the search.
    /// Dropping the future also stops it. `timeout` applies to each request.
    pub async fn search(
        &self,
        request: ListRequest,
        timeout: Duration,
        progress: impl FnMut(&ListReply) -> ControlFlow<()>,
    ) -> Result<ListReply, ClientError> {
        self.continue_search(request, None, timeout, progress).await
    }

    /// Resumes a [`Client::search`] that `progress` stopped. `so_far` is the reply that the search returned.
    pub async fn continue_search(
        &self,
        mut request: ListRequest,
        so_far: Option<ListReply>,
        timeout: Duration,
        mut progress: impl FnMut(&ListReply) -> ControlFlow<()>,
    ) -> Result<ListReply, ClientError> {
        let limit = if request.limit == 0 { SEARCH_DEFAULT } else { request.limit as usize };
        request.allow_empty = true;
        request.before_ms.get_or_insert(0);
        let mut reply = match so_far {
            Some(so_far) => so_far,
            None => self.slice(&request, Deadline::after(timeout)).await?,
        };
        while reply.more && reply.next_before > 0 {
            // Stop at half the page size, to leave room for the slice that crosses that threshold.
            if let Some(last) = reply.jobs.last()
                && (reply.jobs.len() >= limit || reply.encoded_len() > PAGE_BYTES / 2)
            {
                // The page is full. Continue from its last job, so that a job id alone identifies the next page.
                reply.next_before = last.id;
                reply.next_before_ms = Some(last.submitted_at_ms);
                break;
            }
            if progress(&reply).is_break() {
                break;
            }
            request.before_id = reply.next_before;
            request.before_ms = Some(reply.next_before_ms.unwrap_or(0));
            request.limit = (limit - reply.jobs.len()) as u32;
            if let Some(summary) = &reply.summary {
                request.as_of.clone_from(&summary.as_of);
            }
            append(&mut reply, self.slice(&request, Deadline::after(timeout)).await?);
        }
        if let Some(summary) = &mut reply.summary {
            summary.incomplete = reply.more || !reply.unavailable_groups.is_empty();
            summary.sort();
        }
        Ok(reply)
    }

    /// Requests one slice of a search: the jobs that the node finds before its time is up.
    async fn slice(&self, request: &ListRequest, deadline: Deadline) -> Result<ListReply, ClientError> {
        let reply = self.read_queue(&request.queue, |client| client.list_group(request.clone(), deadline)).await;
        reply.map_err(ClientError::before_sending)
    }

    /// Sends one list request to this client's group.
    pub(super) async fn list_group(&self, request: ListRequest, deadline: Deadline) -> Result<ListReply, ClientError> {
        Ok(self.read(request, deadline, |mut c, r| async move { c.list(r).await }).await?)
    }
}

/// Adds the next slice to the reply so far.
fn append(reply: &mut ListReply, next: ListReply) {
    reply.jobs.extend(next.jobs);
    reply.scanned += next.scanned;
    reply.more = next.more;
    reply.next_before = next.next_before;
    reply.next_before_ms = next.next_before_ms;
    reply.unavailable_groups.extend(next.unavailable_groups);
    reply.unavailable_groups.sort_unstable();
    reply.unavailable_groups.dedup();
    if let (Some(summary), Some(next)) = (&mut reply.summary, next.summary) {
        summary.append(next);
    }
}
