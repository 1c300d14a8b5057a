//! Lists the jobs of several groups, newest first by the time of their submits.
//!
//! A caller names the next page by one id, but each group continues at another. The client remembers those of its last page, for
//! the same page again and for the next. For any other, it reads when that job was submitted, and skips the newer jobs of each group.

use std::{cmp::Reverse, collections::BTreeMap};

use futures_util::future::try_join_all;

use super::{Client, ClientError, attempts::Deadline};
use crate::{
    groups::{GroupSet, group_of_job},
    ids::{GroupId, JobId},
    wire::{Job, ListReply, ListRequest},
};

/// The default page size, which must match the node's.
const LIMIT_DEFAULT: usize = 50;

/// The time of a job's submit, and its id. Within a group, both have the same order.
type Position = (u64, u64);

/// The beginning or the end of a page.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    last: Position,
    /// The last job of each group that a page had.
    before: BTreeMap<GroupId, u64>,
    filter: ListRequest,
}

/// The conditions of a request, without its page.
fn filter(request: &ListRequest) -> ListRequest {
    ListRequest { before_id: 0, limit: 0, min_index: 0, allow_empty: false, ..request.clone() }
}

impl Client {
    pub(super) async fn list_groups(
        &self,
        request: &ListRequest,
        groups: GroupSet,
        deadline: Deadline,
    ) -> Result<ListReply, ClientError> {
        let kept = &self.router.as_ref().expect("this client routes").cursor;
        let is_wanted = |cursor: &&Cursor| cursor.last.1 == request.before_id && cursor.filter == filter(request);
        let known = kept.lock().expect("no holder panics").iter().find(is_wanted).cloned();
        let mut cursor = match (request.before_id, known) {
            (0, _) => Cursor { last: (u64::MAX, u64::MAX), before: BTreeMap::new(), filter: filter(request) },
            (_, Some(cursor)) => cursor,
            (id, None) => {
                let job = self.get(JobId(id), 0, deadline.left()).await?.job.unwrap_or_default();
                Cursor { last: position(&job), before: [(group_of_job(id), id)].into(), filter: filter(request) }
            }
        };
        let limit = if request.limit == 0 { LIMIT_DEFAULT } else { request.limit as usize };
        let parts = Vec::from_iter(groups.iter().map(|group| {
            let before_id = cursor.before.get(&group).copied().unwrap_or(0);
            let request = ListRequest { before_id, min_index: 0, allow_empty: true, ..request.clone() };
            self.of(group).list_older(request, cursor.last, limit, deadline)
        }));
        let mut page = ListReply::default();
        let mut begin = cursor.clone();
        for part in try_join_all(parts).await? {
            begin.before.extend(part.jobs.first().map(|job| (group_of_job(job.id), job.id + 1)));
            page.jobs.extend(part.jobs);
            page.discarded += part.discarded;
            page.more |= part.more || page.jobs.len() > limit;
        }
        page.jobs.sort_by_key(|job| Reverse(position(job)));
        page.jobs.truncate(limit);
        if let Some(last) = page.jobs.last().filter(|_| page.more) {
            (page.next_before, cursor.last) = (last.id, position(last));
            cursor.before.extend(page.jobs.iter().map(|job| (group_of_job(job.id), job.id)));
        }
        *kept.lock().expect("no holder panics") = vec![begin, cursor];
        Ok(page)
    }

    /// Lists at least `limit` jobs of one group that are older than `last`, or all of them.
    async fn list_older(
        &self,
        mut request: ListRequest,
        last: Position,
        limit: usize,
        deadline: Deadline,
    ) -> Result<ListReply, ClientError> {
        let mut jobs = Vec::new();
        loop {
            let part = self.list_group(request.clone(), deadline).await?;
            jobs.extend(part.jobs.into_iter().filter(|job| position(job) < last));
            if !part.more || jobs.len() >= limit {
                return Ok(ListReply { jobs, ..part });
            }
            request.before_id = part.next_before;
        }
    }
}

fn position(job: &Job) -> Position {
    (job.submitted_at_ms, job.id)
}
