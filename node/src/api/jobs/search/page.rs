//! Serves `List` for one group, returning either a page of jobs or a partial count.
//!
//! A page says where the next one begins (`next_before`, `next_before_ms`), and the caller passes that back
//! (`before_id`, `before_ms`). Ids only order the jobs of one group, so the time is needed with several groups.

use std::{ops::ControlFlow, time::Instant};

use futures_util::future::BoxFuture;
use prost::Message as _;
use raftdeck_cross_group::{
    AsOf, LocalGroup as _, PeerError,
    search::{Collector, SLICE, Search, Step},
};
use raftdeck_jobs::{Job, JobId};
use raftdeck_replica::codec::job::job_to_wire;
use raftdeck_shared::{
    client::PAGE_BYTES,
    cluster_time,
    groups::group_of_job,
    query::{error_line, error_pattern},
    summary::Tally,
    wire,
};
use raftdeck_state_machine::Skipped;
use raftdeck_types::LogTime;
use tonic::Status;

use super::{
    position::{self, Position},
    query_of,
};
use crate::{
    access::Caller,
    api::{
        call::{peer_error::to_status, read_barrier},
        jobs::{convert::ERROR_CHARS, group::Group, options},
    },
};

const LIST_DEFAULT: u32 = 50;
const LIST_MAX: u32 = 1000;

/// Maximum number of discarded jobs to count per list request.
const DISCARDED_MAX: u32 = 100_000;

/// As `before_id`, asks for the first page. As `next_before`, says that there is no further page.
const NO_JOB: u64 = 0;

/// As `before_ms` or `next_before_ms`, says that the id alone gives the position.
const NO_TIME: u64 = 0;

/// Returns a page of matching jobs, newest first. If the request asks for a summary, counts the jobs instead.
pub(crate) fn list<'a>(
    group: &'a Group,
    request: &'a wire::ListRequest,
    caller: &'a Caller,
) -> BoxFuture<'a, Result<wire::ListReply, Status>> {
    Box::pin(async move {
        let query = query_of(request, &caller.principal)?;
        let limit = limit_of(request)?;
        let mut as_of = AsOf::parse(&request.as_of).map_err(to_status)?;
        read_barrier(&group.context, request.min_index).await?;
        let before = start_of_page(group, request).await.map_err(to_status)?;
        let search = Search { group, query: query.into(), now: *as_of.now.get_or_insert_with(cluster_time::unix_ms) };
        let mut reply = if request.summary {
            count(&search, before, as_of).await.map_err(to_status)?
        } else {
            let step = |before, rows| search.step(before, Rows { with_details: request.with_details, ..rows });
            page(step, before, limit, Instant::now() + SLICE, accepts_empty_page(request)).await.map_err(to_status)?
        };
        reply.next_before_ms = Some(NO_TIME);
        if group.group_count() > 1 && !request.summary {
            add_times(group, &mut reply).await.map_err(to_status)?;
        }
        reply.more = reply.next_before != NO_JOB;
        // Count the discarded jobs in the caller's queues.
        let allowed_queues = Vec::from_iter(caller.principal.queues().into_iter().flatten().map(ToString::to_string));
        reply.discarded = group
            .read_state_db(move |conn, store| store.count_discarded(conn, &allowed_queues, DISCARDED_MAX))
            .await
            .map_err(to_status)?;
        Ok(reply)
    })
}

/// Returns the id below which the page begins.
async fn start_of_page(group: &Group, request: &wire::ListRequest) -> Result<JobId, PeerError> {
    let id = request.before_id;
    if id == NO_JOB {
        return Ok(JobId(u64::MAX));
    }
    let submitted_at_ms = request.before_ms.unwrap_or(NO_TIME);
    let has_ended_elsewhere = group.group_count() > 1 && group_of_job(id) != group.id();
    if has_ended_elsewhere && submitted_at_ms != NO_TIME {
        return position::seek(group, Position { submitted_at_ms: LogTime(submitted_at_ms), id }).await;
    }
    Ok(JobId(id))
}

/// Adds the times by which this page is merged with those of other groups, and by which the next page is found.
async fn add_times(group: &Group, page: &mut wire::ListReply) -> Result<(), PeerError> {
    let order = group.read_jobs(|jobs, _| jobs.submit_order()).await?;
    if !order.is_by_submit_time() {
        page.order_ms =
            page.jobs.iter().map(|job| order.time_ms(JobId(job.id), LogTime(job.submitted_at_ms)).0).collect();
    }
    if page.next_before == NO_JOB {
        return Ok(());
    }
    match position::time_before(group, JobId(page.next_before), &order).await? {
        Some(time_ms) => page.next_before_ms = Some(time_ms.0),
        // No older job exists, so this was the last page.
        None => page.next_before = NO_JOB,
    }
    Ok(())
}

/// Returns whether the caller can handle an empty page. That requires resuming from `next_before`, and not after a
/// page's last job. A search or a summary implies that the caller does so.
fn accepts_empty_page(request: &wire::ListRequest) -> bool {
    let wire::ListRequest { allow_empty, summary, words, error, older_than_ms, newer_than_ms, batch, .. } = request;
    *allow_empty
        || *summary
        || !words.is_empty()
        || !batch.is_empty()
        || !error.is_empty()
        || *older_than_ms > 0
        || *newer_than_ms > 0
}

/// Returns the requested page size, where 0 means the default.
pub(crate) fn limit_of(request: &wire::ListRequest) -> Result<usize, Status> {
    match request.limit {
        0 => Ok(LIST_DEFAULT as usize),
        n @ ..=LIST_MAX => Ok(n as usize),
        n => Err(Status::invalid_argument(format!("{n} jobs were asked for, the limit is {LIST_MAX}"))),
    }
}

/// Truncates a page to `limit` jobs and [`PAGE_BYTES`]. If it removed any jobs, returns the last one kept.
pub(crate) fn truncate(jobs: &mut Vec<wire::Job>, limit: usize) -> Option<&wire::Job> {
    let mut bytes = 0;
    let fits = |job: &&wire::Job| {
        bytes += job.encoded_len();
        bytes <= PAGE_BYTES
    };
    let kept = jobs.iter().take(limit).take_while(fits).count().max(1);
    let is_truncated = jobs.len() > kept;
    jobs.truncate(kept);
    if is_truncated { jobs.last() } else { None }
}

#[derive(Clone, Default)]
struct Rows {
    jobs: Vec<wire::Job>,
    wanted: usize,
    bytes: usize,
    with_details: bool,
}

impl Collector for Rows {
    fn add(&mut self, job: &Job, skipped: Skipped) -> ControlFlow<()> {
        let mut row = job_to_wire(job, skipped, self.with_details);
        if self.with_details {
            row.options = Some(Box::new(options::to_wire(job)));
        }
        self.bytes += row.encoded_len();
        self.jobs.push(row);
        let is_full = self.jobs.len() == self.wanted || self.bytes > PAGE_BYTES;
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn needs_payloads(&self) -> bool {
        self.with_details
    }
}

/// Searches until the page is full, or until the deadline has passed and the caller has a position to resume from.
async fn page<Next: Future<Output = Result<Step<Rows>, PeerError>>>(
    step: impl Fn(JobId, Rows) -> Next,
    mut before: JobId,
    limit: usize,
    until: Instant,
    may_be_empty: bool,
) -> Result<wire::ListReply, PeerError> {
    let mut reply = wire::ListReply::default();
    let mut first_index = None;
    loop {
        // Ask for one extra job, to find out whether there are more.
        let step = step(before, Rows { wanted: limit + 1 - reply.jobs.len(), ..Rows::default() }).await?;
        reply.applied = *first_index.get_or_insert(step.read.index);
        reply.scanned += step.searched.jobs;
        reply.jobs.extend(step.found.jobs);
        if let Some(last) = truncate(&mut reply.jobs, limit) {
            return Ok(wire::ListReply { next_before: last.id, ..reply });
        }
        let Some(next) = step.searched.next else { return Ok(reply) };
        if Instant::now() >= until && (may_be_empty || !reply.jobs.is_empty()) {
            return Ok(wire::ListReply { next_before: next.0, ..reply });
        }
        before = next;
    }
}

/// The approximate size of a stored job, excluding its payload, result and error.
const RECORD_BYTES: usize = 200;

#[derive(Clone)]
struct Counter {
    tally: Tally,
    now: LogTime,
}

impl Collector for Counter {
    fn add(&mut self, job: &Job, _: Skipped) -> ControlFlow<()> {
        let error = job.end.error.as_deref().unwrap_or_default();
        self.tally.add_bytes((RECORD_BYTES + job.payload_bytes() + job.end.result.len() + error.len()) as u64);
        let expires_at_ms = job.expires_at_ms().map(u64::from);
        self.tally.add_timing(wire::JobTiming::of_job(job.state, job.run_at_ms.0, expires_at_ms, self.now.0));
        self.tally.add_group(wire::JobGroup {
            state: job.state.number().into(),
            handler: job.handler.to_string(),
            error: error_line(error).chars().take(ERROR_CHARS).collect(),
            pattern: error_pattern(error),
            jobs: 1,
            newest: job.id.0,
        });
        ControlFlow::Continue(())
    }
}

/// Counts matching jobs until `SLICE` has elapsed. The client resumes from `next_before` to count the rest.
async fn count(search: &Search<'_, Group>, before: JobId, mut as_of: AsOf) -> Result<wire::ListReply, PeerError> {
    let until = Instant::now() + SLICE;
    let mut reply = wire::ListReply::default();
    let mut tally = Tally::default();
    let mut next = Some(before);
    while let Some(before) = next {
        let step = search.step(before, Counter { tally: Tally::default(), now: search.now }).await?;
        reply.applied = *as_of.applied.entry(search.group.id()).or_insert(step.read.index);
        reply.scanned += step.searched.jobs;
        tally.add_summary(step.found.tally.into_summary());
        next = step.searched.next;
        if Instant::now() >= until {
            break;
        }
    }
    let summary = wire::JobSummary { as_of: as_of.to_string(), ..tally.into_summary() };
    Ok(wire::ListReply { summary: Some(summary), next_before: next.map_or(NO_JOB, |next| next.0), ..reply })
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::ReadAt;
    use raftdeck_replica::storage::jobs::search::Searched;

    use super::*;

    /// Lists a page from 100 jobs, of which 7 and 40 match. Each step examines one job at a later log index, and the
    /// deadline has already passed.
    async fn late_page(before: u64, may_be_empty: bool) -> wire::ListReply {
        let step = |before: JobId, mut found: Rows| {
            let id = before.0 - 1;
            found.jobs.extend(matches!(id, 7 | 40).then(|| wire::Job { id, ..Default::default() }));
            let searched = Searched { next: (id > 1).then_some(JobId(id)), jobs: 1 };
            std::future::ready(Ok(Step { found, searched, read: ReadAt { index: 200 - id, finished: 0 } }))
        };
        page(step, JobId(before), 50, Instant::now(), may_be_empty).await.unwrap()
    }

    fn ids_and_next(page: &wire::ListReply) -> (Vec<u64>, u64) {
        (page.jobs.iter().map(|job| job.id).collect(), page.next_before)
    }

    #[tokio::test]
    async fn paging_by_the_last_id_finds_every_job() {
        assert_eq!(ids_and_next(&late_page(101, false).await), (vec![40], 40));
        assert_eq!(ids_and_next(&late_page(40, false).await), (vec![7], 7));
        assert_eq!(ids_and_next(&late_page(7, false).await), (vec![], 0));
    }

    #[tokio::test]
    async fn a_list_names_the_index_of_its_first_step() {
        assert_eq!(late_page(101, false).await.applied, 100);
    }

    #[tokio::test]
    async fn a_caller_that_knows_next_before_gets_its_page_in_time() {
        assert_eq!(ids_and_next(&late_page(101, true).await), (vec![], 100));
    }

    #[test]
    fn a_page_is_cut_by_bytes() {
        let mut jobs =
            Vec::from_iter((0..1000).map(|id| wire::Job { id, error: "x".repeat(4096), ..Default::default() }));
        assert_eq!(truncate(&mut jobs, 1000).map(|last| last.id), Some(510));
    }
}
