//! The jobs, newest first. The leaders apply the filter, and the history keeps each page.

use std::{
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use raftdeck_control::{
    commands::jobs::filter::{describe_group, describe_search, describe_unavailable},
    failure::Failure,
    text::{job_details, job_due_ms, job_error, job_output, now_ms, progress_bar, span_ms},
};
use raftdeck_shared::{
    ids::JobId,
    operations::roles::READERS_OF_JOBS,
    wire::{Job, JobSummary, ListReply, ListRequest},
};

use super::{
    call::Call,
    declaration::{Does, List, on},
    row::{Row, Table, Value},
    source::{Answer, Api, CALL_MAX, Known, Request, SEARCH_MAX},
};
use crate::{
    style::{text::clean, theme::Tone},
    world::{
        fact::Fact,
        jobs::{self, state},
    },
};

pub(crate) const LIST: List = List {
    name: "jobs",
    about: "jobs",
    view: "jobs",
    columns: &[
        ("id", 0),
        ("state", 0),
        ("queue", 1),
        ("handler", 1),
        ("prio", 5),
        ("attempt", 3),
        ("age", 2),
        ("submitted", 6),
        ("due", 2),
        ("ran", 4),
        ("worker, error", 0),
    ],
    has_query: true,
    read: Some(|api, request| Box::pin(read(api, request))),
    known: Some(known),
    read_details: Some(|api, request| Box::pin(read_details(api, request))),
    count: Some(|api, request| Box::pin(count(api, request))),
    roles: READERS_OF_JOBS,
    empty: "no jobs (s submits one)",
    actions: &[
        on(
            &["c"],
            "cancel",
            "cancel the marked jobs, or the one under the cursor",
            Does::Together("cancel", |rows| Call::on_all("cancel", rows, "job")),
        ),
        on(
            &["r"],
            "retry",
            "retry the marked jobs now, or the one under the cursor",
            Does::Together("retry", |rows| Call::on_all("retry", rows, "job")),
        ),
        on(
            &["f"],
            "failed",
            "only discarded jobs, which have failed for good, or all again",
            Does::Show("jobs", |_| Some("state:discarded".into())),
        ),
        on(
            &["m"],
            "similar",
            "only jobs with the state and handler of this one",
            Does::Show("jobs", |row| Some(format!("state:{} handler:{}", row.given("state")?, row.given("handler")?))),
        ),
        on(
            &["D"],
            "purge",
            "delete the marked finished jobs, or the one under the cursor",
            Does::Together("purge", |rows| Call::on_all("purge", rows, "job")),
        ),
        on(&["P"], "hold", "suspend waiting jobs, or let them start", Does::Together("suspend", toggle_suspension)),
        on(
            &["X"],
            "terminate",
            "end jobs at once, without waiting for their workers",
            Does::Together("terminate", |rows| Call::on_all("terminate", rows, "job")),
        ),
    ],
    ..List::PLAIN
};

/// Most groups of equal jobs that are named above the list.
const CAUSES_MAX: usize = 4;

/// The timeout of one request, in which a node may wait for groups that are down.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(6);

/// Begins or continues a search, for a short time. Returns the reply so far, and whether the search is unfinished.
pub(super) async fn search(api: &Api, request: &Request, list: ListRequest) -> Result<(ListReply, bool), Failure> {
    let begun = Instant::now();
    let mut is_unfinished = false;
    let until_time_is_up = |_: &ListReply| {
        is_unfinished = begun.elapsed() >= SEARCH_MAX;
        if is_unfinished { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let list = ListRequest { query: request.query.filter.text.trim().to_owned(), skip_unavailable: true, ..list };
    let reply =
        api.client.continue_search(list, request.so_far.as_deref().cloned(), SEARCH_TIMEOUT, until_time_is_up).await?;
    Ok((reply, is_unfinished))
}

/// `<17@1000` begins a page after job 17, which was submitted at that time, and `17` with that job.
async fn read(api: Arc<Api>, request: Request) -> Answer {
    let mut list = ListRequest { limit: jobs::PAGE_MAX, ..ListRequest::default() };
    if let Some(after) = request.query.from.strip_prefix('<') {
        let (id, submitted_at_ms) = after.split_once('@').unwrap_or((after, "0"));
        list.before_id = id.parse()?;
        list.before_ms = Some(submitted_at_ms.parse()?);
    } else if let Ok(first) = request.query.from.parse::<u64>() {
        let job = api.client.get(JobId(first), 0, CALL_MAX).await.ok().and_then(|reply| reply.job);
        list.before_id = first + 1;
        list.before_ms = job.map(|job| job.submitted_at_ms);
    }
    let (page, is_unfinished) = search(&api, &request, list).await?;
    let page = Arc::new(jobs::clean_page(page));
    Ok(if is_unfinished { unfinished(page, now_ms()) } else { table(page, now_ms()) })
}

pub(crate) fn unfinished(so_far: Arc<ListReply>, now_ms: u64) -> Table {
    let note = format!("{} (esc stops)", describe_search(&so_far));
    Table { so_far: Some(Arc::clone(&so_far)), next: None, fact: None, ..table(so_far, now_ms) }
        .noting(Tone::Focus, Some(note))
}

fn known(Known { world, .. }: &Known<'_>) -> Table {
    let mut table = world.jobs.clone().map(|page| table(page, world.now.unix_ms)).unwrap_or_default();
    if let Some(job) = &world.job
        && let Some(listed) = table.rows.iter_mut().find(|row| row.id == job.id.to_string())
    {
        *listed = with_details(listed.clone(), job);
    }
    table
}

pub(crate) fn table(page: Arc<ListReply>, now_ms: u64) -> Table {
    let time = page.next_before_ms.map(|submitted_at_ms| format!("@{submitted_at_ms}")).unwrap_or_default();
    let next = (page.more && page.next_before > 0).then(|| format!("<{}{time}", page.next_before));
    let table = Table { next, ..page.jobs.iter().map(|job| row(job, now_ms)).collect() }.at_entry(page.applied);
    let table = table.noting(Tone::Bad, describe_unavailable(&page));
    let discarded = (page.discarded > 0).then(|| format!("{} discarded (f shows only these)", page.discarded));
    Table { fact: Some(Fact::Jobs(page)), ..table.noting(Tone::Warn, discarded) }
}

fn row(job: &Job, now_ms: u64) -> Row {
    let tone = match state(job) {
        "running" => Tone::Focus,
        "completed" => Tone::Good,
        "retryable" => Tone::Warn,
        "cancelled" | "discarded" => Tone::Bad,
        _ => Tone::Plain,
    };
    let ran_ms = job.started_at_ms.map(|started_ms| job.ended_at_ms.unwrap_or(now_ms).saturating_sub(started_ms));
    Row::new(&job.id)
        .field("id", job.id)
        .toned("state", state(job), tone)
        .field("queue", &*job.queue)
        .field("handler", &*job.handler)
        .field("prio", job.priority)
        .field("attempt", format!("{}/{}", job.attempt, job.max_attempts))
        .field("age", Value::Age(job.submitted_at_ms))
        .toned("submitted", Value::Time(job.submitted_at_ms), Tone::Dim)
        .field("due", job_due_ms(job).map(Value::Age))
        .toned("ran", ran_ms.map(Value::Span), tone)
        .field("worker, error", remarks(job))
        .argument("job", Some(job.id))
        .argument("suspended", (state(job) == "suspended").then_some(job.id))
        .argument("state", Some(state(job)))
        .argument("handler", Some(&job.handler))
        .argument("queue", Some(&job.queue))
        .argument("worker", Some(&job.worker))
        .argument("command", Some(format!("job {}", job.id)))
}

/// How far a running job is and its worker, what a job waits for, and the last error.
fn remarks(job: &Job) -> String {
    let progress = job.progress.clone().filter(|_| job.token.is_some()).unwrap_or_default();
    let after = match state(job) {
        "blocked" => format!("after {}", job.waits_for.join(", ")),
        "available" if !job.needs.is_empty() => format!("needs {}", job.needs.join(", ")),
        "available" if !job.key.is_empty() => format!("key {}", job.key),
        _ => String::new(),
    };
    let parts =
        [&progress_bar(progress.done, progress.total), &job.worker, &after, progress.log.last().unwrap_or(&job.error)];
    Vec::from_iter(parts.into_iter().map(String::as_str).filter(|part| !part.is_empty())).join(" ")
}

async fn read_details(api: Arc<Api>, request: Request) -> Answer {
    let id = request.query.from.parse()?;
    let reply = api.client.get(JobId(id), 0, CALL_MAX).await.map_err(|error| job_error(id, &error))?;
    Ok(details(reply.job.ok_or_else(|| format!("job {id}: no such job"))?, now_ms()))
}

pub(crate) fn details(job: Job, now_ms: u64) -> Table {
    let rows = vec![with_details(row(&job, now_ms), &job)];
    Table { rows, fact: Some(Fact::Job(Arc::new(jobs::clean_job(job)))), ..Table::default() }
}

fn with_details(mut row: Row, job: &Job) -> Row {
    row.fields.retain(|(name, ..)| !matches!(*name, "age" | "due" | "worker, error"));
    row = row
        .field("waiting", &*job.wait_reason)
        .field("runs at", job_due_ms(job).map(Value::Time))
        .field("waits for", job.waits_for.join(", "))
        .field("finished", job.finished_at_ms.map(Value::Time))
        .field("worker", &*job.worker)
        .field("token", job.token.or(job.completed_token));
    for (label, text) in job_details(job) {
        match row.fields.last_mut() {
            Some((_, Value::Text(lines), _)) if label.is_empty() => *lines += &format!("\n{text}"),
            _ => row = row.field(label, text),
        }
    }
    let step = |step: &raftdeck_shared::wire::JobEvent| {
        let after = span_ms(step.at_ms.saturating_sub(job.submitted_at_ms));
        clean(&format!("+{after:<6} entry {:<7} attempt {:<3} {}  {}", step.index, step.attempt, step.what, step.note))
    };
    let is_cut = job.payload_bytes > job.payload.len() as u64;
    row.field("history", Vec::from_iter(job.history.iter().map(step)).join("\n"))
        .toned("error", &*job.error, Tone::Bad)
        .toned("cut", is_cut.then_some("the history keeps only the beginning of payload and output"), Tone::Warn)
        .field("payload", Value::block(&job.payload))
        .toned("output", Value::block(&job.result), Tone::Good)
        .argument("content", Some(String::from_utf8_lossy(job_output(job).unwrap_or(&job.payload))))
}

async fn count(api: Arc<Api>, request: Request) -> Answer {
    let (reply, is_unfinished) =
        search(&api, &request, ListRequest { summary: true, ..ListRequest::default() }).await?;
    let table = counted(reply.summary.as_ref().ok_or("the node cannot count jobs")?);
    Ok(Table { so_far: is_unfinished.then(|| Arc::new(reply)), ..table })
}

pub(crate) fn counted(summary: &JobSummary) -> Table {
    let causes = summary.groups.iter().take(CAUSES_MAX);
    let notes = causes.map(|group| (Tone::Plain, format!("{:>7}  {}", group.jobs, describe_group(group)))).collect();
    let state = format!("of {}{}", summary.jobs, if summary.incomplete { " or more" } else { "" });
    let others = summary.jobs_beyond(CAUSES_MAX);
    let left_out = (others > 0).then(|| format!("{others:>7}  in smaller groups"));
    Table { notes, state, ..Table::default() }.noting(Tone::Plain, left_out)
}

fn toggle_suspension(rows: &[Row]) -> Vec<Call> {
    let (suspended, others): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.given("suspended").is_some());
    let mut calls = Call::on_all("suspend", others, "job");
    calls.extend(Call::on_all("unsuspend", suspended, "job"));
    calls
}
