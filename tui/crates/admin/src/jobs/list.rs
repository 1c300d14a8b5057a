//! `raftdeck jobs` lists jobs.

use clap::Args;
use raftdeck_shared::{
    plain::plain,
    query::{Query, error_line},
    states,
    wire::{self, Job},
};
use raftdeck_text::{clock, now_ms, tone::Tone};
use raftdeck_types::JobState;
use serde::Serialize;

use super::{
    export::export,
    filter::{self, JobFilter},
    text::{job_due_ms, job_state},
};
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    failure::Failure,
    list::{Columns, ObjectId, Row, Value, column, table},
};

const COLUMNS: Columns = &[
    column("id", 0),
    column("state", 0),
    column("queue", 2),
    column("handler", 0),
    column("attempt", 3),
    column("clock", 4).titled("SUBMITTED"),
    column("ran", 0),
    column("runs at", 1).titled("DUE (UTC)"),
    column("error", 0),
];

/// Maximum length of an error in the table, in characters.
const ERROR_CHARS: usize = 60;

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    filter: JobFilter,
    /// Count the jobs by state, handler and error instead of listing them
    #[arg(long, conflicts_with_all = ["limit", "before"])]
    summary: bool,
    /// Print all matching jobs with their payloads and results as JSON Lines, each queue's oldest first
    #[arg(long, conflicts_with_all = ["summary", "limit", "before"])]
    export: bool,
    /// List at most this many jobs
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Only jobs before this id, for the next page
    #[arg(long, value_name = "ID")]
    before: Option<u64>,
}

impl Execute for ListArgs {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = context.target()?;
        let client = target.interactive_client()?;
        if self.summary {
            return filter::summarize(&client, &self.filter, context).await;
        }
        if self.export {
            return export(&client, &self.filter, context).await;
        }
        let request =
            wire::ListRequest { before_id: self.before.unwrap_or(0), limit: self.limit, ..self.filter.request() };
        let reply = filter::search(&client, request, &target.caller).await?;
        self.filter.warn_of_mistakes(reply.jobs.len() as u64, context).await;
        let next_before = reply.more.then_some(reply.next_before);
        let mut text = table(COLUMNS, context.out.columns, &Vec::from_iter(reply.jobs.iter().map(table_row)));
        if let Some(next) = next_before {
            text += &format!("\nmore: --before {next}");
        }
        let jobs = reply.jobs.iter().map(Listed::of).collect();
        let report = Report { jobs, applied: reply.applied, more: reply.more, next_before };
        Ok(Outcome { failed: filter::describe_unavailable(&reply), ..Outcome::new(&report, text) })
    }
}

#[derive(Serialize)]
struct Report<'a> {
    jobs: Vec<Listed<'a>>,
    applied: u64,
    more: bool,
    next_before: Option<u64>,
}

#[derive(Serialize)]
pub(super) struct Listed<'a> {
    id: u64,
    state: &'a str,
    index: u64,
    queue: &'a str,
    handler: &'a str,
    priority: u32,
    attempt: u32,
    max_attempts: u32,
    submitted_at_ms: u64,
    run_at_ms: u64,
    started_at_ms: Option<u64>,
    ended_at_ms: Option<u64>,
    finished_at_ms: Option<u64>,
    error: Option<&'a str>,
}

impl Listed<'_> {
    pub(super) fn of(job: &Job) -> Listed<'_> {
        Listed {
            id: job.id,
            state: job_state(job.state),
            index: job.submit_index,
            queue: &job.queue,
            handler: &job.handler,
            priority: job.priority,
            attempt: job.attempt,
            max_attempts: job.max_attempts,
            submitted_at_ms: job.submitted_at_ms,
            run_at_ms: job.run_at_ms,
            started_at_ms: job.started_at_ms,
            ended_at_ms: job.ended_at_ms,
            finished_at_ms: job.finished_at_ms,
            error: (!job.error.is_empty()).then_some(&job.error),
        }
    }
}

/// Returns a job's row for the command line, which has a few more fields than the console's row.
fn table_row(job: &Job) -> Row {
    row(job, now_ms())
        .field("clock", clock(job.submitted_at_ms))
        .field("runs at", job_due_ms(job).map(Value::Time))
        .field("error", String::from_iter(plain(error_line(&job.error)).chars().take(ERROR_CHARS)))
}

/// The name of the console's last column.
pub const SUMMARY: &str = "progress, worker, error";

pub fn state_tone(state: JobState) -> Tone {
    match state {
        JobState::Running => Tone::Focus,
        JobState::Completed => Tone::Good,
        JobState::Retryable => Tone::Warn,
        JobState::Discarded => Tone::Bad,
        JobState::Scheduled | JobState::Cancelled => Tone::Dim,
        JobState::Available | JobState::Blocked | JobState::Suspended => Tone::Plain,
    }
}

/// Returns a job's row for the console. Jumping from the row shows the jobs with the same state and handler.
pub fn row(job: &Job, now_ms: u64) -> Row {
    let state = states::from_number(job.state);
    let tone = state.map_or(Tone::Plain, state_tone);
    // Jobs that need no attention are dim.
    let is_quiet = matches!(state, Some(JobState::Completed | JobState::Cancelled | JobState::Scheduled));
    let rest = if is_quiet { Tone::Dim } else { Tone::Plain };
    let ran_ms = job.started_at_ms.map(|started_ms| job.ended_at_ms.unwrap_or(now_ms).saturating_sub(started_ms));
    let similar = Query::default().in_states(state.as_slice()).of_handler(&job.handler);
    let summary_tone = if job.error.is_empty() || job.token.is_some() { rest } else { tone };
    Row::new(&job.id)
        .toned("id", job.id, rest)
        .toned("state", state.map_or_else(|| job_state(job.state).into(), Value::State), tone)
        .toned("queue", &*job.queue, rest)
        .toned("handler", &*job.handler, rest)
        .toned("prio", job.priority, rest)
        .toned("attempt", format!("{}/{}", job.attempt, job.attempts_granted()), rest)
        .toned("age", Value::Age(job.submitted_at_ms), rest)
        .toned("submitted", Value::Time(job.submitted_at_ms), Tone::Dim)
        .toned("due", job_due_ms(job).map(Value::Age), rest)
        .toned("ran", ran_ms.map(Value::Span), rest)
        .toned(SUMMARY, status_summary(job), summary_tone)
        .with_object(ObjectId::Job(job.id))
        .leading_to(similar)
        .paused(job.state() == wire::JobState::Suspended)
        .argument("state", Some(job_state(job.state)))
        .argument("handler", Some(&job.handler))
        .argument("queue", Some(&job.queue))
        .argument("worker", Some(&job.worker))
        .argument("command", Some(format!("job {}", job.id)))
}

/// Summarises a job's progress, its worker, what it waits for, and its latest log line or error.
fn status_summary(job: &Job) -> Value {
    // Show progress only while the job is running, which we can tell from its lease token.
    let progress = if job.token.is_some() { job.progress.clone().unwrap_or_default() } else { Default::default() };
    let after = match job_state(job.state) {
        "blocked" => format!("after {}", job.waits_for.join(", ")),
        "available" if !job.needs.is_empty() => format!("needs {}", job.needs.join(", ")),
        "available" if !job.key.is_empty() => format!("key {}", job.key),
        _ => String::new(),
    };
    let latest = progress.log.last().map_or(error_line(&job.error), String::as_str);
    let text = Vec::from_iter([&*job.worker, &after, latest].into_iter().filter(|part| !part.is_empty())).join("  ");
    match (u128::from(progress.done.min(progress.total)) * 100).checked_div(progress.total.into()) {
        Some(percent) => Value::Progress(percent as u8, text),
        None => text.into(),
    }
}
