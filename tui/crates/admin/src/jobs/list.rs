//! `raftdeck jobs` lists jobs, and `raftdeck job` shows one.

use clap::Args;
use raftdeck_shared::{ids::JobId, plain::plain, query::error_line, wire};
use raftdeck_text::{clock, excerpt, now_ms, zone::Zone};
use serde_json::{Value, json};

use super::{
    filter::{self, JobFilter},
    rows::{self, in_list, whole},
    text::{job_details, job_due_ms, job_error, job_output, job_state},
};
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
    list::{Table, row::Value::Time},
    out::Out,
};

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    filter: JobFilter,
    /// Count the jobs by state, handler and error instead of listing them
    #[arg(long, conflicts_with_all = ["limit", "before"])]
    summary: bool,
    /// Number of jobs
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
        list(self, context).await?;
        Ok(Outcome::PRINTED)
    }
}

#[derive(Debug, Args)]
pub struct ShowArgs {
    /// Id of the job
    id: u64,
    /// Print only the payload, unmodified
    #[arg(long, conflicts_with_all = ["output", "json"])]
    payload: bool,
    /// Print only the output, unmodified
    #[arg(long, conflicts_with = "json")]
    output: bool,
}

impl Execute for ShowArgs {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        show(&context.target()?, self, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

const TABLE: Table<9> = Table {
    columns: [
        ("ID", "id"),
        ("STATE", "state"),
        ("QUEUE", "queue"),
        ("HANDLER", "handler"),
        ("ATTEMPT", "attempt"),
        ("SUBMITTED", "clock"),
        ("RAN", "ran"),
        ("DUE (UTC)", "runs at"),
        ("ERROR", "error"),
    ],
    short: None,
    optional: &[5, 4, 2, 7],
};

/// Longest error in a table, in characters.
const ERROR_CHARS: usize = 60;

/// Width of the column of labels, in cells.
const LABEL: usize = 9;

/// Describes a job with its history. Long payloads and outputs are cut.
fn describe(job: &wire::Job) -> String {
    let wire::Job { id, priority, attempt, max_attempts, submit_index, .. } = job;
    let (state, handler, queue) = (job_state(job.state), plain(&job.handler), plain(&job.queue));
    let attempts = format!("attempt {attempt} of {max_attempts}, submitted at index {submit_index}");
    let mut words = format!("job {id} {state}: handler {handler}, queue {queue}, priority {priority}, {attempts}");
    let part = |bytes: &[u8], name: &str| excerpt(bytes, LABEL, &format!("raftdeck job {id} --{name}"));
    let mut add = |label: &str, text: String| words += &format!("\n{label:LABEL$}{text}");
    if !job.wait_reason.is_empty() {
        add("waiting", plain(&job.wait_reason));
    }
    if let Some(at_ms) = job_due_ms(job) {
        add("runs at", Zone::Utc.whole(at_ms, now_ms()));
    }
    add("payload", part(&job.payload, "payload"));
    if let Some(bytes) = job_output(job) {
        add("output", part(bytes, "output"));
    }
    if let Some(token) = job.completed_token {
        add("token", token.to_string());
    }
    job_details(job).into_iter().for_each(|(label, text)| add(label, text));
    if !job.error.is_empty() {
        let lines = Vec::from_iter(job.error.trim_end().lines().map(|line| plain(&line.replace('\t', "    "))));
        add("error", lines.join(&format!("\n{:LABEL$}", "")));
    }
    for wire::JobEvent { at_ms, index, attempt, what, note } in &job.history {
        let note = if note.is_empty() { String::new() } else { format!(": {}", plain(error_line(note))) };
        words += &format!("\n{}  index {index}  attempt {attempt}  {}{note}", clock(*at_ms), plain(what));
    }
    words
}

async fn list(args: &ListArgs, context: &Context) -> Result<(), Failure> {
    let target = context.target()?;
    let out = &context.out;
    let client = target.client_of_caller()?;
    if args.summary {
        return filter::summarize(&client, &args.filter, context).await?.print(out);
    }
    let request = wire::ListRequest { before_id: args.before.unwrap_or(0), limit: args.limit, ..args.filter.request() };
    let reply = filter::search(&client, request, &target.caller).await?;
    args.filter.warn_of_mistakes(reply.jobs.len() as u64, context).await;
    let jobs: Vec<Value> = reply.jobs.iter().map(in_list).collect();
    // A node of an earlier release does not say where the next page begins.
    let last = reply.jobs.last().map_or(0, |job| job.id);
    let next = reply.more.then_some(if reply.next_before > 0 { reply.next_before } else { last });
    out.print(&json!({ "jobs": jobs, "applied": reply.applied, "more": reply.more, "next_before": next }), || {
        let row = |job: &wire::Job| {
            rows::row(job, now_ms())
                .field("clock", clock(job.submitted_at_ms))
                .field("runs at", job_due_ms(job).map(Time))
                .field("error", String::from_iter(plain(error_line(&job.error)).chars().take(ERROR_CHARS)))
        };
        let table = TABLE.text(out.columns, &reply.jobs.iter().map(row).collect::<Vec<_>>());
        next.map_or(table.clone(), |next| format!("{table}\nmore: --before {next}"))
    })?;
    filter::describe_unavailable(&reply).map_or(Ok(()), |groups| Err(groups.into()))
}

async fn show(target: &Target, args: &ShowArgs, out: &Out) -> Result<(), Failure> {
    let id = args.id;
    let reply =
        target.client_of_caller()?.get(JobId(id), 0, CALL_TIMEOUT).await.map_err(|error| job_error(id, &error))?;
    let job = reply.job.ok_or_else(|| format!("job {id}: no such job"))?;
    if args.payload {
        return out.bytes(&job.payload);
    }
    if args.output {
        let bytes =
            job_output(&job).ok_or_else(|| format!("job {id} is {}: it has no output", job_state(job.state)))?;
        return out.bytes(bytes);
    }
    out.print(&whole(&job, reply.applied), || describe(&job))
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::JobState;

    use super::*;

    #[test]
    fn a_history_that_was_cut_says_so() {
        let cut = wire::Job { history_dropped: 27, ..wire::Job::default() };
        assert!(describe(&cut).contains("older events not kept: 27"));
        assert!(!describe(&wire::Job::default()).contains("not kept"));
    }

    #[test]
    fn the_json_of_a_job_is_exact() {
        let event = wire::JobEvent { at_ms: 5, index: 6, attempt: 1, what: "completed".into(), note: "by n1".into() };
        let job = wire::Job {
            id: 17,
            queue: "default".into(),
            handler: "echo".into(),
            priority: 5,
            state: JobState::Completed.number().into(),
            attempt: 1,
            max_attempts: 25,
            submit_index: 42,
            submitted_at_ms: 1,
            started_at_ms: Some(2),
            ended_at_ms: Some(5),
            finished_at_ms: Some(5),
            completed_token: Some(43),
            payload: bytes::Bytes::from_static(b"h\xffi"),
            result: bytes::Bytes::from_static(b"hi"),
            history: vec![event],
            ..wire::Job::default()
        };
        assert_eq!(
            whole(&job, 50).to_string(),
            concat!(
                r#"{"id":17,"state":"completed","index":42,"queue":"default","handler":"echo","priority":5,"#,
                r#""attempt":1,"max_attempts":25,"submitted_at_ms":1,"run_at_ms":0,"started_at_ms":2,"ended_at_ms":5,"finished_at_ms":5,"#,
                r#""error":null,"result":"hi","payload":null,"payload_base64":"aP9p","#,
                r#""completed_token":43,"scheduled_at_ms":null,"weight":null,"expires_at_ms":null,"needs":[],"dependents":[],"#,
                r#""history":[{"at_ms":5,"index":6,"attempt":1,"what":"completed","note":"by n1"}],"applied":50}"#,
            )
        );
        let waiting =
            wire::Job { state: JobState::Retryable.number().into(), completed_token: None, error: "no".into(), ..job };
        let json = whole(&waiting, 50).to_string();
        assert!(
            json.contains(r#""error":"no","result":null,"#) && json.contains(r#""completed_token":null"#),
            "{json}"
        );
    }
}
