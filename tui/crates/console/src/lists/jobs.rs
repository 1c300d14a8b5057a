//! The jobs, newest first. The leaders apply the filter, and each page is saved in the console's history.

use std::{
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use raftdeck_admin::{
    failure::Failure,
    jobs::{
        filter::{describe_group, describe_search, describe_unavailable},
        list::{SUMMARY, row},
        show::with_details,
        text::job_error,
    },
};
use raftdeck_cluster::world::{fact::Fact, work::jobs};
use raftdeck_shared::{
    ids::JobId,
    operations::roles::READERS_OF_JOBS,
    wire::{Job, JobSummary, ListReply, ListRequest},
};
use raftdeck_text::{now_ms, tone::Tone};

use super::{
    declaration::{Arity, List, ListAction, Operation, bind, column},
    row::Table,
    source::{Answer, CALL_TIMEOUT, LocalData, Reader, Request, SEARCH_TIME_SLICE},
};

pub(crate) const LIST: List = List {
    name: "jobs",
    about: "jobs",
    view: "jobs",
    columns: &[
        column("id", 0),
        column("state", 0),
        column("queue", 1),
        column("handler", 1),
        column("prio", 6),
        column("attempt", 3),
        column("age", 2),
        column("submitted", 7),
        column("due", 2),
        column("ran", 4),
        column(SUMMARY, 0),
    ],
    has_query: true,
    details: &["error", "payload", "output", "waiting", "history"],
    read: Some(|reader, request| Box::pin(read(reader, request))),
    local_rows: Some(local_rows),
    read_details: Some(|reader, request| Box::pin(read_details(reader, request))),
    count: Some(|reader, request| Box::pin(count(reader, request))),
    roles: READERS_OF_JOBS,
    empty: "no jobs (s submits one)",
    actions: &[
        bind(
            &["c"],
            "cancel",
            "cancel the marked jobs, or the one under the cursor",
            ListAction::Apply(Operation::new("cancel", Arity::Together)),
        ),
        bind(
            &["r"],
            "retry",
            "retry the marked jobs now, or the one under the cursor",
            ListAction::Apply(Operation::new("retry", Arity::Together)),
        ),
        bind(
            &["f"],
            "failed",
            "only failed jobs: discarded, or cancelled by a failure; or all again",
            ListAction::FailedJobs,
        ),
        bind(&["J"], "picture-of-job", "follow this job in the picture of the cluster", ListAction::PictureOfJob),
        bind(&["m"], "similar", "only jobs with the state and handler of this one", ListAction::JobsOfRow),
        bind(
            &["D"],
            "purge",
            "delete the marked finished jobs, or the one under the cursor",
            ListAction::Apply(Operation::new("purge", Arity::Together)),
        ),
        bind(
            &["P"],
            "hold",
            "suspend waiting jobs, or let them start",
            ListAction::Apply(Operation::new("suspend", Arity::Together).undone_by("unsuspend")),
        ),
        bind(
            &["X"],
            "terminate",
            "end jobs at once, without waiting for their workers",
            ListAction::Apply(Operation::new("terminate", Arity::Together)),
        ),
    ],
    ..List::DEFAULT
};

/// Maximum number of job groups (same state, handler and error) to summarise above the list.
const SUMMARY_GROUPS_MAX: usize = 4;

/// Timeout for one search request. It allows for the node waiting on groups that are down.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(6);

/// Starts or continues a search, pausing after [`SEARCH_TIME_SLICE`]. Returns the reply so far, and whether the search
/// is unfinished.
pub(super) async fn search(
    reader: &Reader,
    request: &Request,
    list: ListRequest,
) -> Result<(ListReply, bool), Failure> {
    let started = Instant::now();
    let mut is_unfinished = false;
    let until_time_is_up = |_: &ListReply| {
        is_unfinished = started.elapsed() >= SEARCH_TIME_SLICE;
        if is_unfinished { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let list = ListRequest { query: request.query.filter.query.to_string(), skip_unavailable: true, ..list };
    let reply = reader
        .client
        .continue_search(list, request.partial_reply.as_deref().cloned(), SEARCH_TIMEOUT, until_time_is_up)
        .await?;
    Ok((reply, is_unfinished))
}

/// Reads a page of jobs. A `from` of `<17@1000` starts after job 17, submitted at time 1000. A `from` of `17` starts
/// with job 17 itself.
async fn read(reader: Reader, request: Request) -> Answer {
    let mut list = ListRequest { limit: jobs::PAGE_MAX, ..ListRequest::default() };
    if let Some(after) = request.query.from.strip_prefix('<') {
        let (id, submitted_at_ms) = after.split_once('@').unwrap_or((after, "0"));
        list.before_id = id.parse()?;
        list.before_ms = Some(submitted_at_ms.parse()?);
    } else if let Ok(first) = request.query.from.parse::<u64>() {
        // The request's bound is exclusive, so add one. It also needs the job's submission time, so look that up.
        let job = reader.client.get(JobId(first), 0, CALL_TIMEOUT).await.ok().and_then(|reply| reply.job);
        list.before_id = first + 1;
        list.before_ms = job.map(|job| job.submitted_at_ms);
    }
    let (page, is_unfinished) = search(&reader, &request, list).await?;
    let page = Arc::new(jobs::clean_page(page));
    Ok(if is_unfinished { unfinished_table(page, now_ms()) } else { table(page, now_ms()) })
}

/// Builds the table for a search that is still running. It has no next page, and is not saved in the history.
pub(crate) fn unfinished_table(partial_reply: Arc<ListReply>, now_ms: u64) -> Table {
    let note = format!("{} (esc stops)", describe_search(&partial_reply));
    Table { partial_reply: Some(Arc::clone(&partial_reply)), next: None, fact: None, ..table(partial_reply, now_ms) }
        .with_note(Tone::Focus, Some(note))
}

/// Builds the rows from the page and the job details that were last saved in the history.
fn local_rows(LocalData { world, .. }: &LocalData<'_>) -> Table {
    let mut table = world.jobs.clone().map(|page| table(page, world.now.unix_ms)).unwrap_or_default();
    if let Some(job) = &world.job
        && let Some(listed) = table.rows.iter_mut().find(|row| row.id == job.id.to_string())
    {
        *listed = with_details(listed.clone(), job);
    }
    table
}

/// Builds the table for a page of jobs. Its `next` has the `<ID@TIME` format that [`read`] accepts.
pub(crate) fn table(page: Arc<ListReply>, now_ms: u64) -> Table {
    let time = page.next_before_ms.map(|submitted_at_ms| format!("@{submitted_at_ms}")).unwrap_or_default();
    let next = (page.more && page.next_before > 0).then(|| format!("<{}{time}", page.next_before));
    let table = Table { next, ..page.jobs.iter().map(|job| row(job, now_ms)).collect() };
    let table = table.with_note(Tone::Bad, describe_unavailable(&page));
    Table { fact: Some(Fact::Jobs(page)), ..table }
}

async fn read_details(reader: Reader, request: Request) -> Answer {
    let id = request.query.from.parse()?;
    let reply = reader.client.get(JobId(id), 0, CALL_TIMEOUT).await.map_err(|error| job_error(id, &error))?;
    Ok(details_table(reply.job.ok_or_else(|| format!("job {id}: no such job"))?, now_ms()))
}

pub(crate) fn details_table(job: Job, now_ms: u64) -> Table {
    let rows = vec![with_details(row(&job, now_ms), &job)];
    Table { rows, fact: Some(Fact::Job(Arc::new(jobs::clean_job(job)))), ..Table::default() }
}

/// Counts the jobs that match the filter.
async fn count(reader: Reader, request: Request) -> Answer {
    let (reply, is_unfinished) =
        search(&reader, &request, ListRequest { summary: true, ..ListRequest::default() }).await?;
    let table = count_table(reply.summary.as_ref().ok_or("the node cannot count jobs")?);
    Ok(Table { partial_reply: is_unfinished.then(|| Arc::new(reply)), ..table })
}

/// Builds a table without rows, which holds the total count and a note for each of the largest groups of jobs.
pub(crate) fn count_table(summary: &JobSummary) -> Table {
    let groups = summary.groups.iter().take(SUMMARY_GROUPS_MAX);
    let notes = groups.map(|group| (Tone::Plain, format!("{:>7}  {}", group.jobs, describe_group(group)))).collect();
    let state = format!("of {}{}", summary.jobs, if summary.incomplete { " or more" } else { "" });
    let others = summary.jobs_beyond(SUMMARY_GROUPS_MAX);
    let left_out = (others > 0).then(|| format!("{others:>7}  in smaller groups"));
    Table { notes, state, ..Table::default() }.with_note(Tone::Plain, left_out)
}
