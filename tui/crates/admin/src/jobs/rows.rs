//! Jobs, in a list and with all their details.

use raftdeck_shared::{
    query::{Query, error_line},
    states,
    wire::{self, Job},
};
use raftdeck_text::{add_bytes, cells::clean, span_ms, tone::Tone};
use serde_json::json;

use super::text::{job_details, job_due_ms, job_output, job_state, progress_bar};
use crate::list::{
    object::ObjectId,
    row::{Row, Value},
};

pub fn row(job: &Job, now_ms: u64) -> Row {
    let tone = match job_state(job.state) {
        "running" => Tone::Focus,
        "completed" => Tone::Good,
        "retryable" => Tone::Warn,
        "cancelled" | "discarded" => Tone::Bad,
        _ => Tone::Plain,
    };
    let ran_ms = job.started_at_ms.map(|started_ms| job.ended_at_ms.unwrap_or(now_ms).saturating_sub(started_ms));
    let similar = Query::default().in_states(states::from_number(job.state).as_slice()).of_handler(&job.handler);
    Row::new(&job.id)
        .field("id", job.id)
        .toned("state", job_state(job.state), tone)
        .field("queue", &*job.queue)
        .field("handler", &*job.handler)
        .field("prio", job.priority)
        .field("attempt", format!("{}/{}", job.attempt, job.max_attempts))
        .field("age", Value::Age(job.submitted_at_ms))
        .toned("submitted", Value::Time(job.submitted_at_ms), Tone::Dim)
        .field("due", job_due_ms(job).map(Value::Age))
        .toned("ran", ran_ms.map(Value::Span), tone)
        .field("worker, error", remarks(job))
        .of(ObjectId::Job(job.id))
        .leading_to(similar)
        .paused(job.state() == wire::JobState::Suspended)
        .argument("state", Some(job_state(job.state)))
        .argument("handler", Some(&job.handler))
        .argument("queue", Some(&job.queue))
        .argument("worker", Some(&job.worker))
        .argument("command", Some(format!("job {}", job.id)))
}

/// How far a running job is and its worker, what a job waits for, and the last error.
fn remarks(job: &Job) -> String {
    let progress = job.progress.clone().filter(|_| job.token.is_some()).unwrap_or_default();
    let after = match job_state(job.state) {
        "blocked" => format!("after {}", job.waits_for.join(", ")),
        "available" if !job.needs.is_empty() => format!("needs {}", job.needs.join(", ")),
        "available" if !job.key.is_empty() => format!("key {}", job.key),
        _ => String::new(),
    };
    let latest = progress.log.last().map_or(error_line(&job.error), String::as_str);
    let parts: [&str; 4] = [&progress_bar(progress.done, progress.total), &job.worker, &after, latest];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" ")
}

pub fn with_details(mut row: Row, job: &Job) -> Row {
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
    let step = |step: &wire::JobEvent| {
        let after = span_ms(step.at_ms.saturating_sub(job.submitted_at_ms));
        let note = error_line(&step.note);
        clean(&format!("+{after:<6} entry {:<7} attempt {:<3} {}  {note}", step.index, step.attempt, step.what))
    };
    let is_cut = job.payload_bytes > job.payload.len() as u64;
    row.field("history", Vec::from_iter(job.history.iter().map(step)).join("\n"))
        .toned("error", &*job.error, Tone::Bad)
        .toned("cut", is_cut.then_some("the history keeps only the beginning of payload and output"), Tone::Warn)
        .field("payload", Value::block(&job.payload))
        .toned("output", Value::block(&job.result), Tone::Good)
        .argument("content", Some(String::from_utf8_lossy(job_output(job).unwrap_or(&job.payload))))
}

pub fn in_list(job: &Job) -> serde_json::Value {
    json!({
        "id": job.id,
        "state": job_state(job.state),
        "index": job.submit_index,
        "queue": job.queue,
        "handler": job.handler,
        "priority": job.priority,
        "attempt": job.attempt,
        "max_attempts": job.max_attempts,
        "submitted_at_ms": job.submitted_at_ms,
        "run_at_ms": job.run_at_ms, "started_at_ms": job.started_at_ms,
        "ended_at_ms": job.ended_at_ms,
        "finished_at_ms": job.finished_at_ms,
        "error": (!job.error.is_empty()).then_some(&job.error),
    })
}

/// A job with everything that is known of it.
pub fn whole(job: &Job, applied: u64) -> serde_json::Value {
    let event = |wire::JobEvent { at_ms, index, attempt, what, note }: &wire::JobEvent| json!({ "at_ms": at_ms, "index": index, "attempt": attempt, "what": what, "note": note });
    let mut json = in_list(job);
    add_bytes(&mut json, "result", job_output(job));
    add_bytes(&mut json, "payload", Some(&job.payload));
    json["completed_token"] = job.completed_token.into();
    for (name, key) in [
        ("unique_key", &job.unique_key),
        ("key", &job.key),
        ("batch", &job.batch),
        ("schedule", &job.schedule),
        ("cancelled_by", &job.cancelled_by),
        ("wait_reason", &job.wait_reason),
    ] {
        if !key.is_empty() {
            json[name] = key.as_str().into();
        }
    }
    if !job.waits_for.is_empty() {
        json["waits_for"] = job.waits_for.clone().into();
    }
    json["scheduled_at_ms"] = job.scheduled_at_ms.into();
    json["weight"] = job.weight.into();
    json["expires_at_ms"] = job.expires_at_ms.into();
    json["needs"] = job.needs.clone().into();
    json["dependents"] = job.dependents.clone().into();
    if let Some(progress) = &job.progress {
        let steps = Vec::from_iter(progress.steps.iter().map(|step| &step.name));
        json["progress"] =
            json!({ "done": progress.done, "total": progress.total, "steps": steps, "log": progress.log });
    }
    json["history"] = job.history.iter().map(event).collect();
    json["applied"] = applied.into();
    json
}
