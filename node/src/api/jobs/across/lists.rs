//! Lists and counts jobs across all the groups that a query covers.
//!
//! Each group searches for one time slice, newest jobs first, and reports the [`Position`] that it reached. The merged
//! page ends at the newest of those positions, since older jobs could still be missing.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use raftdeck_cross_group::{AsOf, Host as _, LEADER_TIMEOUT, search::SLICE};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    groups::{GroupSet, job_id_offset},
    wire::{self, ListReply, ListRequest, forward_request::Method},
};
use raftdeck_types::LogTime;
use tokio::time::Instant;
use tonic::Status;

use super::forward::Forwarder;
use crate::{
    access::Caller,
    api::{
        call::peer_error::{is_not_done, to_status},
        jobs::search::{self, page, position::Position},
    },
    net::transport::Timeouts,
};

/// The shorter timeout for a group that did not answer last time, used if the caller can skip unavailable groups.
const SILENT_TIMEOUT: Duration = Duration::from_millis(150);

/// The positions of the jobs that the groups have returned.
#[derive(Default)]
struct Positions {
    /// The times that stand in for submit times, by job. Only a group whose time was set back reports any.
    order_ms: BTreeMap<u64, LogTime>,
}

impl Positions {
    fn add(&mut self, reply: &ListReply) {
        self.order_ms.extend(reply.jobs.iter().map(|job| job.id).zip(reply.order_ms.iter().copied().map(LogTime)));
    }

    fn of(&self, job: &wire::Job) -> Position {
        Position {
            submitted_at_ms: self.order_ms.get(&job.id).copied().unwrap_or(LogTime(job.submitted_at_ms)),
            id: job.id,
        }
    }
}

/// One group's jobs, and the position down to which they are complete. `end` is `None` if there are no older jobs.
struct GroupPage {
    reply: ListReply,
    end: Option<Position>,
}

impl Forwarder {
    pub(crate) async fn list(&self, request: &ListRequest, caller: &Caller) -> Result<ListReply, Status> {
        let query = search::query_of(request, &caller.principal)?;
        let groups = GroupSet::of_queues(&query.queues(), self.router.count());
        if request.summary {
            self.count(groups, request, caller).await
        } else {
            self.page(groups, request, caller).await
        }
    }

    /// Returns one page of jobs, merged from all `groups`.
    async fn page(&self, mut groups: GroupSet, request: &ListRequest, caller: &Caller) -> Result<ListReply, Status> {
        let limit = page::limit_of(request)?;
        let has_one_group = groups.only().is_some();
        // A caller that sends no `before_ms` resumes after the last job of a page.
        let knows_positions = request.before_ms.is_some();
        let until = Instant::now() + LEADER_TIMEOUT / 2;
        let mut next = self.start_of(request, has_one_group, caller).await?;
        let mut page = ListReply::default();
        let mut positions = Positions::default();
        loop {
            // Ask every group, then keep only the jobs down to the position that all of them have reached.
            let reads = Vec::from_iter(groups.iter().map(|group| self.group_page(group, request, next, caller)));
            let mut parts = Vec::new();
            for (group, part) in groups.iter().zip(join_all(reads).await) {
                parts.extend(unless_skipped(part, request, group, &mut page)?);
            }
            groups = groups.iter().filter(|group| !page.unavailable_groups.contains(&group.0)).collect();
            next = parts.iter().filter_map(|part| part.end).max();
            page.discarded = parts.iter().map(|part| part.reply.discarded).sum();
            for GroupPage { reply, .. } in parts {
                if has_one_group && page.applied == 0 {
                    page.applied = reply.applied;
                }
                page.scanned += reply.scanned;
                positions.add(&reply);
                page.jobs.extend(reply.jobs.into_iter().filter(|job| Some(positions.of(job)) >= next));
            }
            page.jobs.sort_by_key(|job| Reverse(positions.of(job)));
            if let Some(last) = page::truncate(&mut page.jobs, limit) {
                next = Some(positions.of(last));
                break;
            }
            // Without positions, the caller needs a job to resume from. Search until the page is full or time runs out.
            if next.is_none() || knows_positions {
                break;
            }
            if let Some(last) = page.jobs.last()
                && (page.jobs.len() == limit || Instant::now() >= until)
            {
                next = Some(positions.of(last));
                break;
            }
        }
        if let Some(last) = page.jobs.last() {
            self.page_ends.remember(positions.of(last));
        }
        Ok(ListReply {
            more: next.is_some(),
            next_before: next.map_or(0, |next| next.id),
            next_before_ms: Some(next.map_or(0, |next| next.submitted_at_ms.0)),
            ..page
        })
    }

    /// Returns the position after which the requested page starts, or `None` for the first page.
    async fn start_of(
        &self,
        request: &ListRequest,
        has_one_group: bool,
        caller: &Caller,
    ) -> Result<Option<Position>, Status> {
        let id = request.before_id;
        let submitted_at_ms = request.before_ms.unwrap_or(0);
        if id == 0 {
            return Ok(None);
        }
        // We need the submit time of the job that ended the last page, unless there is only one group. If the caller
        // did not send that time, look in our cache of page ends, and failing that read the job.
        if submitted_at_ms > 0 || has_one_group {
            return Ok(Some(Position { submitted_at_ms: LogTime(submitted_at_ms), id }));
        }
        if let Some(known) = self.page_ends.find(id) {
            return Ok(Some(known));
        }
        let job = self.get(wire::GetRequest { id, ..Default::default() }, caller).await?.job;
        Ok(job.map(|job| Position { submitted_at_ms: LogTime(job.submitted_at_ms), id }))
    }

    /// Reads one group's jobs that are older than `start`.
    async fn group_page(
        &self,
        group: GroupId,
        request: &ListRequest,
        start: Option<Position>,
        caller: &Caller,
    ) -> Result<GroupPage, Status> {
        let request = ListRequest {
            before_id: start.map_or(0, |start| start.id),
            before_ms: Some(start.map_or(0, |start| start.submitted_at_ms.0)),
            ..request.clone()
        };
        let reply = self.list_in(group, &request, caller).await?;
        let end =
            reply.more.then(|| Position { submitted_at_ms: LogTime(reply.next_before_ms()), id: reply.next_before });
        Ok(GroupPage { reply, end })
    }

    /// Counts matching jobs. Order does not matter for a count, so we go through the groups by descending job ID.
    async fn count(&self, groups: GroupSet, request: &ListRequest, caller: &Caller) -> Result<ListReply, Status> {
        let until = Instant::now() + SLICE;
        // Each group has its own range of job IDs, so `before_id` also tells us which group to count next.
        let next_group = |before_id| groups.iter().filter(|group| job_id_offset(*group) < before_id).last();
        let mut before_id = if request.before_id == 0 { u64::MAX } else { request.before_id };
        let mut as_of = AsOf::parse(&request.as_of).map_err(to_status)?;
        let mut summary = wire::JobSummary::default();
        let mut reply = ListReply::default();
        while let Some(group) = next_group(before_id) {
            let group_request =
                ListRequest { before_id, before_ms: Some(0), as_of: as_of.to_string(), ..request.clone() };
            let part = self.list_in(group, &group_request, caller).await;
            before_id = job_id_offset(group);
            match unless_skipped(part, request, group, &mut reply)? {
                None => {
                    as_of.applied.remove(&group);
                    summary.incomplete = true;
                }
                Some(part) => {
                    let counted = part.summary.unwrap_or_default();
                    if !counted.as_of.is_empty() {
                        as_of = AsOf::parse(&counted.as_of).map_err(to_status)?;
                    }
                    summary.append(counted);
                    reply.scanned += part.scanned;
                    if part.more {
                        before_id = part.next_before;
                    } else {
                        reply.discarded += part.discarded;
                    }
                }
            }
            if Instant::now() >= until {
                break;
            }
        }
        summary.as_of = as_of.to_string();
        let more = next_group(before_id).is_some();
        let next_before = if more { before_id } else { 0 };
        Ok(ListReply { more, next_before, next_before_ms: Some(0), summary: Some(summary), ..reply })
    }

    /// Asks one group's leader to search for one time slice.
    async fn list_in(&self, group: GroupId, request: &ListRequest, caller: &Caller) -> Result<ListReply, Status> {
        let request = ListRequest { min_index: 0, allow_empty: true, ..request.clone() };
        let is_silent = request.skip_unavailable && self.volatile_state().silent_since(group).is_some();
        let timeout = self.scaled(if is_silent { SILENT_TIMEOUT } else { LEADER_TIMEOUT });
        let timeouts = Timeouts { answer: self.scaled(LEADER_TIMEOUT), ..Timeouts::within(timeout) };
        let reply = self.read_for(group, caller, (Method::List, &request), timeouts).await;
        self.volatile_state().set_silent(group, reply.as_ref().is_err_and(is_not_done), self.now());
        reply
    }
}

/// If a group did not answer and the request allows skipping it, lists it as unavailable and returns `None`.
fn unless_skipped<T>(
    part: Result<T, Status>,
    request: &ListRequest,
    group: GroupId,
    reply: &mut ListReply,
) -> Result<Option<T>, Status> {
    match part {
        Err(status) if request.skip_unavailable && is_not_done(&status) => {
            reply.unavailable_groups.push(group.0);
            Ok(None)
        }
        part => part.map(Some),
    }
}
