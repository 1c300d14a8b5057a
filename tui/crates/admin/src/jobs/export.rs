//! `raftdeck jobs --export`: prints jobs with their payloads and results as JSON Lines.
//!
//! The jobs of a queue must come oldest first, or an import would reverse them. Nodes list the newest first, so we pass
//! over the jobs twice. The first pass only cuts their ids into pages. The second fetches these pages, from the oldest on.

use std::{ops::Range, pin::pin};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raftdeck_shared::{
    client::{Client, PAGE_BYTES},
    groups::GroupSet,
    wire::{Job, ListReply, ListRequest},
};

use super::{filter::JobFilter, text::count_jobs};
use crate::{
    command::{Context, Outcome},
    connect::CALL_TIMEOUT,
    failure::Failure,
    progress::ProgressLine,
};

/// The most jobs that a node lists at a time.
const PAGE_JOBS: u32 = 1000;

/// How many pages we fetch at a time, so that the node works while we print.
const PAGES_IN_FLIGHT: usize = 3;

/// A range of one group's ids whose matching jobs fit into memory.
struct Page<'a> {
    group: &'a Client,
    ids: Range<u64>,
    jobs: u32,
    /// Of the payloads and results.
    bytes: u64,
}

pub(super) async fn export(client: &Client, filter: &JobFilter, context: &Context) -> Result<Outcome, Failure> {
    if !context.out.caller.is_command_line() {
        return Err("--export writes to stdout, which the console does not have: run it in a shell".into());
    }
    let request = ListRequest { limit: PAGE_JOBS, allow_empty: true, before_ms: Some(0), ..filter.request() };
    let queues = request.conditions().map_err(|error| error.to_string())?.queues();
    let groups = GroupSet::of_queues(&queues, context.target()?.snapshot().await?.group_count());
    let groups = Vec::from_iter(groups.iter().map(|group| client.in_group(group)));

    let progress = ProgressLine::new(&context.out.caller);
    let mut pages: Vec<Page<'_>> = Vec::new();
    let mut total = 0;
    for group in &groups {
        let first = pages.len();
        let cut = |reply: ListReply| {
            total += reply.jobs.len() as u64;
            progress.show(|| format!("searching: found {}", count_jobs(total)));
            reply.jobs.iter().for_each(|job| add_to_pages(&mut pages, first, group, job));
        };
        list(group, request.clone(), 0..u64::MAX, cut).await?;
        pages[first..].reverse();
    }

    let fetches = stream::iter(&pages).map(|page| fetch(page, &request));
    let mut fetched = pin!(fetches.buffered(PAGES_IN_FLIGHT));
    let mut done = 0;
    while let Some(jobs) = fetched.try_next().await? {
        done += jobs.len() as u64;
        let mut lines = Vec::new();
        let now_ms = raftdeck_text::now_ms();
        jobs.into_iter().rev().for_each(|job| raftdeck_http::lines::write(job, now_ms, &mut lines));
        if context.out.columns.is_some() {
            progress.clear();
        }
        context.out.bytes(&lines)?;
        progress.count("exporting jobs", done, Some(total));
    }
    progress.clear();
    filter.warn_of_mistakes(done, context).await;
    Ok(Outcome::PRINTED)
}

/// Adds a job to the last of a group's pages, which begin at `first`, or begins a page with it.
fn add_to_pages<'a>(pages: &mut Vec<Page<'a>>, first: usize, group: &'a Client, job: &Job) {
    // The rest of a reply is for the other fields.
    let has_room = |page: &&mut Page<'_>| page.jobs < PAGE_JOBS && page.bytes < PAGE_BYTES as u64 / 2;
    let bytes = job.payload_bytes + job.result_bytes;
    if let Some(page) = pages[first..].last_mut().filter(has_room) {
        page.ids.start = job.id;
        page.jobs += 1;
        page.bytes += bytes;
    } else {
        pages.push(Page { group, ids: job.id..job.id + 1, jobs: 1, bytes });
    }
}

/// Returns the jobs of a page that still match, newest first.
async fn fetch(page: &Page<'_>, request: &ListRequest) -> Result<Vec<Job>, Failure> {
    let request = ListRequest { with_details: true, limit: page.jobs, ..request.clone() };
    let mut jobs = Vec::new();
    let keep = |reply: ListReply| jobs.extend(reply.jobs.into_iter().filter(|job| page.ids.contains(&job.id)));
    list(page.group, request, page.ids.clone(), keep).await?;
    if jobs.iter().any(|job| job.options.is_none()) {
        return Err("a node of an older release does not list payloads: finish the upgrade first".into());
    }
    Ok(jobs)
}

/// Lists a group's jobs from the end of `ids` down to their start. The last reply may go beyond the start.
async fn list(
    group: &Client,
    mut request: ListRequest,
    ids: Range<u64>,
    mut each: impl FnMut(ListReply),
) -> Result<(), Failure> {
    request.before_id = ids.end;
    while request.before_id > ids.start {
        let reply = group.list(request.clone(), CALL_TIMEOUT).await?;
        request.before_id = if reply.more { reply.next_before } else { 0 };
        each(reply);
    }
    Ok(())
}
