//! `raftdeck job` shows one job with all its details.

use clap::Args;
use raftdeck_shared::{
    ids::JobId,
    plain::plain,
    query::error_line,
    wire::{self, Job},
};
use raftdeck_text::{BytesField, cells::clean, clock, excerpt, format_span_ms, now_ms, tone::Tone, zone::Zone};
use serde::Serialize;

use super::{
    list::Listed,
    text::{job_details, job_due_ms, job_error, job_state},
};
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    connect::CALL_TIMEOUT,
    failure::Failure,
    list::{Row, Value},
};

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
        let id = self.id;
        let client = context.target()?.interactive_client()?;
        let reply = client.get(JobId(id), 0, CALL_TIMEOUT).await.map_err(|error| job_error(id, &error))?;
        let job = reply.job.ok_or_else(|| format!("job {id}: no such job"))?;
        let bytes = if self.payload {
            &job.payload
        } else if self.output {
            job.result().map_err(|missing| missing.to_string())?
        } else {
            return Ok(Outcome::new(&Report::of(&job, reply.applied), describe(&job)));
        };
        // Write the raw bytes, without a newline: they may be binary.
        context.out.bytes(bytes)?;
        Ok(Outcome::PRINTED)
    }
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    listed: Listed<'a>,
    #[serde(flatten)]
    result: BytesField,
    #[serde(flatten)]
    payload: BytesField,
    completed_token: Option<u64>,
    #[serde(skip_serializing_if = "str::is_empty")]
    unique_key: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    key: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    batch: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    schedule: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cancelled_by: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    wait_reason: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    waits_for: &'a [String],
    scheduled_at_ms: Option<u64>,
    weight: Option<u32>,
    expires_at_ms: Option<u64>,
    needs: &'a [String],
    dependents: &'a [u64],
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Progress<'a>>,
    history: &'a [wire::JobEvent],
    applied: u64,
}

#[derive(Serialize)]
struct Progress<'a> {
    done: u64,
    total: u64,
    steps: Vec<&'a str>,
    log: &'a [String],
}

impl Report<'_> {
    fn of(job: &Job, applied: u64) -> Report<'_> {
        let progress = job.progress.as_ref().map(|progress| {
            let steps = progress.steps.iter().map(|step| step.name.as_str()).collect();
            Progress { done: progress.done, total: progress.total, steps, log: &progress.log }
        });
        Report {
            listed: Listed::of(job),
            result: BytesField::new("result", job.result().ok()),
            payload: BytesField::new("payload", Some(&job.payload)),
            completed_token: job.completed_token,
            unique_key: &job.unique_key,
            key: &job.key,
            batch: &job.batch,
            schedule: &job.schedule,
            cancelled_by: &job.cancelled_by,
            wait_reason: &job.wait_reason,
            waits_for: &job.waits_for,
            scheduled_at_ms: job.scheduled_at_ms,
            weight: job.weight,
            expires_at_ms: job.expires_at_ms,
            needs: &job.needs,
            dependents: &job.dependents,
            progress,
            history: &job.history,
            applied,
        }
    }
}

/// Width of the label column, in terminal cells.
const LABEL_WIDTH: usize = 9;

/// Describes a job with its history. Long payloads and outputs are cut.
fn describe(job: &wire::Job) -> String {
    let wire::Job { id, priority, attempt, submit_index, .. } = job;
    let state = job_state(job.state);
    let handler = plain(&job.handler);
    let queue = plain(&job.queue);
    let attempts = format!("attempt {attempt} of {}, submitted at index {submit_index}", job.attempts_granted());
    let mut description =
        format!("job {id} {state}: handler {handler}, queue {queue}, priority {priority}, {attempts}");
    let shorten = |bytes: &[u8], name: &str| excerpt(bytes, LABEL_WIDTH, &format!("raftdeck job {id} --{name}"));
    let mut add = |label: &str, text: String| description += &format!("\n{label:LABEL_WIDTH$}{text}");
    if !job.wait_reason.is_empty() {
        add("waiting", plain(&job.wait_reason));
    }
    if let Some(at_ms) = job_due_ms(job) {
        add("runs at", Zone::Utc.full(at_ms, now_ms()));
    }
    add("payload", shorten(&job.payload, "payload"));
    if let Ok(bytes) = job.result() {
        add("output", shorten(bytes, "output"));
    }
    if let Some(token) = job.completed_token {
        add("token", token.to_string());
    }
    job_details(job).into_iter().for_each(|(label, text)| add(label, text));
    if !job.error.is_empty() {
        let lines = Vec::from_iter(job.error.trim_end().lines().map(|line| plain(&line.replace('\t', "    "))));
        add("error", lines.join(&format!("\n{:LABEL_WIDTH$}", "")));
    }
    for wire::JobEvent { at_ms, index, attempt, what, note } in &job.history {
        let note = if note.is_empty() { String::new() } else { format!(": {}", plain(error_line(note))) };
        description += &format!("\n{}  index {index}  attempt {attempt}  {}{note}", clock(*at_ms), plain(what));
    }
    description
}

/// Extends a job's row with the fields for the console's detail page.
pub fn with_details(mut row: Row, job: &Job) -> Row {
    row.fields.retain(|(name, ..)| !matches!(*name, "age" | "due" | super::list::SUMMARY));
    row = row
        .field("waiting", &*job.wait_reason)
        .field("runs at", job_due_ms(job).map(Value::Time))
        .field("waits for", job.waits_for.join(", "))
        .field("finished", job.finished_at_ms.map(Value::Time))
        .field("worker", &*job.worker)
        .field("token", job.token.or(job.completed_token));
    for (label, text) in job_details(job) {
        // A detail with an empty label is a further line of the previous field.
        match row.fields.last_mut() {
            Some((_, Value::Text(lines), _)) if label.is_empty() => *lines += &format!("\n{text}"),
            _ => row = row.field(label, text),
        }
    }
    let step = |step: &wire::JobEvent| {
        let after = format_span_ms(step.at_ms.saturating_sub(job.submitted_at_ms));
        let note = error_line(&step.note);
        clean(&format!("+{after:<6} entry {:<7} attempt {:<3} {}  {note}", step.index, step.attempt, step.what))
    };
    // `payload_bytes` is the original size, so a shorter payload has been truncated.
    let is_truncated = job.payload_bytes > job.payload.len() as u64;
    row.field("history", Vec::from_iter(job.history.iter().map(step)).join("\n"))
        .toned("error", &*job.error, Tone::Bad)
        .toned("cut", is_truncated.then_some("the history keeps only the beginning of payload and output"), Tone::Warn)
        .field("payload", Value::block(&job.payload))
        .toned("output", Value::block(&job.result), Tone::Good)
        .argument("content", Some(String::from_utf8_lossy(job.result().unwrap_or(&job.payload))))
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
    fn an_attempt_that_a_retry_has_granted_counts_in_the_total() {
        let retried = wire::Job { attempt: 2, max_attempts: 1, ..wire::Job::default() };
        assert!(describe(&retried).contains("attempt 2 of 2"));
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
            serde_json::to_string(&Report::of(&job, 50)).unwrap(),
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
        let json = serde_json::to_string(&Report::of(&waiting, 50)).unwrap();
        assert!(
            json.contains(r#""error":"no","result":null,"#) && json.contains(r#""completed_token":null"#),
            "{json}"
        );
    }
}
