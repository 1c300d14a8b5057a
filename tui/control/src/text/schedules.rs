//! What decides when and where jobs run, as JSON and as tables: schedules, limits and workers. The command line and the
//! console show the same rows.

use std::time::Duration;

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    plain::plain,
    states,
    wire::{Label, QueueLimits, Rate, ScheduleStatus, Wait, Worker},
};
use serde_json::{Value, json};

use super::{
    Table, add_bytes, format_duration, job_state,
    row::{self, Row},
    tone::Tone,
};

const SCHEDULES: Table<7> = Table {
    columns: [
        ("SCHEDULE", "schedule"),
        ("CRON", "cron"),
        ("TIME ZONE", "zone"),
        ("HANDLER", "handler"),
        ("QUEUE", "queue"),
        ("NEXT (UTC)", "next"),
        ("LAST JOB", "last job"),
    ],
    short: None,
    optional: &[4, 2, 3],
};

const LIMITS: Table<6> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("RUNNING", "running"),
        ("RATE", "rate"),
        ("RUNNING PER KEY", "running-per-key"),
        ("RATE PER KEY", "rate-per-key"),
        ("WAITING", "waiting"),
    ],
    short: None,
    optional: &[4, 3],
};

const WAITS: Table<5> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("KEY", "key"),
        ("HELD BACK", "held back"),
        ("NEXT JOB", "next job"),
        ("WAITS FOR", "waits for"),
    ],
    short: None,
    optional: &[3],
};

const WORKERS: Table<5> = Table {
    columns: [
        ("WORKER", "worker"),
        ("STATE", "state"),
        ("RUNNING", "running"),
        ("LABELS", "labels"),
        ("HANDLERS", "handlers"),
    ],
    short: None,
    optional: &[4, 3],
};

pub fn schedule_json(status: &ScheduleStatus) -> Value {
    let schedule = status.schedule.clone().unwrap_or_default();
    let job = schedule.job.unwrap_or_default();
    let mut json = json!({
        "name": schedule.name,
        "cron": schedule.cron,
        "time_zone": schedule.time_zone,
        "handler": job.handler,
        "queue": job.queue,
        "next_ms": status.next_ms,
        "paused": status.paused.is_some(),
        "note": status.paused,
        "last_job": status.last_job,
        "last_state": (status.last_state != 0).then(|| job_state(status.last_state)),
        "last_error": (!status.last_error.is_empty()).then_some(&status.last_error),
        "overlap": schedule.overlap,
        "catch_up": schedule.catch_up,
        "catch_up_ms": schedule.catch_up_ms,
        "clock_change": schedule.clock_change,
        "jitter_ms": schedule.jitter_ms,
        "start_ms": schedule.start_ms,
        "end_ms": schedule.end_ms,
    });
    if !job.payload.is_empty() {
        add_bytes(&mut json, "payload", Some(&job.payload));
    }
    json
}

pub fn schedule_row(status: &ScheduleStatus) -> Row {
    let schedule = status.schedule.clone().unwrap_or_default();
    let job = schedule.job.unwrap_or_default();
    let trouble = trouble(status);
    let (state, tone) = match (&status.paused, status.next_ms) {
        (Some(note), _) => (format!("paused {note}"), Tone::Warn),
        (None, Some(_)) if !status.last_error.is_empty() => ("failing".into(), Tone::Warn),
        (None, Some(_)) if trouble.is_some() => ("waiting".into(), Tone::Warn),
        (None, Some(_)) => ("active".into(), Tone::Good),
        (None, None) => ("ended".into(), Tone::Dim),
    };
    Row::new(&schedule.name)
        .name("schedule", &schedule.name)
        .toned("state", state, tone)
        .field("cron", schedule.cron)
        .field("zone", schedule.time_zone)
        .field("handler", job.handler)
        .field("queue", job.queue)
        .field("due", status.next_ms.map(row::Value::Age))
        .field("next", status.next_ms.map(row::Value::Time))
        .field("last job", status.last_job)
        .field("trouble", trouble)
        .field("overlap", schedule.overlap)
        .field("catch up", schedule.catch_up)
        .field("payload", row::Value::block(&job.payload))
        .argument("paused", status.paused.as_ref().map(|_| &schedule.name))
}

pub fn schedules(schedules: &[ScheduleStatus], columns: Option<usize>) -> String {
    let row = |status: &ScheduleStatus| {
        let mut row = schedule_row(status);
        // The table has no column for the state.
        match (&status.paused, status.next_ms) {
            (Some(note), _) if note.is_empty() => row.set("next", "paused".into()),
            (Some(note), _) => row.set("next", format!("paused: {note}")),
            (None, Some(_)) => {}
            (None, None) => row.set("next", "ended".into()),
        }
        if let (Some(id), 1..) = (status.last_job, status.last_state) {
            row.set("last job", format!("{id} {}", job_state(status.last_state)));
        }
        row
    };
    let notes = schedules
        .iter()
        .filter_map(|status| Some(format!("\n{}: {}", plain(&status.schedule.as_ref()?.name), trouble(status)?)));
    SCHEDULES.text(columns, &Vec::from_iter(schedules.iter().map(row))) + &String::from_iter(notes)
}

/// Describes the last job of a schedule, if it fails or waits for more than a worker.
pub fn trouble(status: &ScheduleStatus) -> Option<String> {
    let (id, state) = (status.last_job?, states::from_number(status.last_state)?);
    let is_stuck = matches!(state, JobState::Blocked | JobState::Suspended);
    let error = (!status.last_error.is_empty())
        .then(|| format!(" (attempt {}: {})", status.last_attempt, plain(&status.last_error)));
    let skips = status.schedule.as_ref().is_some_and(|schedule| schedule.overlap == "skip") && status.next_ms.is_some();
    let blocks = if skips && !state.is_final() { "; times are left out until it has finished" } else { "" };
    (is_stuck || error.is_some()).then(|| format!("job {id} is {state}{}{blocks}", error.unwrap_or_default()))
}

pub fn limits_json(limits: &QueueLimits) -> Value {
    let rate = |rate: Option<Rate>| rate.map(|rate| json!({ "jobs": rate.jobs, "period_ms": rate.period_ms }));
    json!({
        "queue": limits.queue,
        "running": limits.running,
        "rate": rate(limits.rate),
        "running_per_key": limits.running_per_key,
        "rate_per_key": rate(limits.rate_per_key),
        "waiting": limits.waiting,
    })
}

pub fn limits_row(limits: &QueueLimits) -> Row {
    let mut row = Row::new(&limits.queue).name("queue", &limits.queue);
    for (name, limit) in
        [("running", limits.running), ("running-per-key", limits.running_per_key), ("waiting", limits.waiting)]
    {
        row = row.field(name, limit).argument(name, limit);
    }
    for (name, rate) in [("rate", limits.rate), ("rate-per-key", limits.rate_per_key)] {
        let rate = rate
            .map(|Rate { jobs, period_ms }| format!("{jobs}/{}", format_duration(Duration::from_millis(period_ms))));
        row = row.field(name, rate.clone()).argument(name, rate);
    }
    row
}

pub fn limits(queues: &[QueueLimits], columns: Option<usize>) -> String {
    LIMITS.text(columns, &Vec::from_iter(queues.iter().map(limits_row)))
}

/// Describes limits in one line: `running 5, rate 100/1m`.
pub fn describe_limits(limits: &QueueLimits) -> String {
    let row = limits_row(limits);
    let names = row.fields.iter().map(|(name, ..)| *name).filter(|name| *name != "queue");
    let parts: Vec<String> = names.map(|name| format!("{name} {}", row.cell(name))).collect();
    if parts.is_empty() { "no limits".into() } else { parts.join(", ") }
}

pub fn wait_json(Wait { queue, key, waiting, next, behind }: &Wait) -> Value {
    json!({ "queue": queue, "key": key, "waiting": waiting, "next": next, "behind": behind })
}

pub fn wait_row(wait: &Wait) -> Row {
    let behind = match &wait.behind[..] {
        [] => "the rate limit".into(),
        [job] => format!("job {job}"),
        jobs => format!("jobs {}", Vec::from_iter(jobs.iter().map(u64::to_string)).join(", ")),
    };
    Row::new(&format!("{} {}", wait.queue, wait.key))
        .name("queue", &wait.queue)
        .field("key", &*wait.key)
        .field("held back", wait.waiting)
        .field("next job", wait.next)
        .field("waits for", behind)
}

pub fn waits(waits: &[Wait], columns: Option<usize>) -> String {
    WAITS.text(columns, &Vec::from_iter(waits.iter().map(wait_row)))
}

pub fn worker_json(Worker { name, handlers, labels, quiet, stopping, running, seen_at_ms }: &Worker) -> Value {
    let state = match (stopping, quiet) {
        (true, _) => "stopping",
        (false, true) => "quiet",
        (false, false) => "active",
    };
    let labels = Value::from_iter(labels.iter().map(|label| (&label.name, label.capacity)));
    json!({ "name": name, "state": state, "running": running, "labels": labels, "handlers": handlers, "seen_at_ms": seen_at_ms })
}

/// A worker registers every 30 s.
const WORKER_SILENT_MS: u64 = 45_000;

pub fn worker_row(worker: &Worker, now_ms: u64) -> Row {
    let (state, tone) = match (worker.stopping, worker.quiet) {
        (true, _) => ("stopping", Tone::Warn),
        (false, _) if now_ms.saturating_sub(worker.seen_at_ms) >= WORKER_SILENT_MS => ("lost", Tone::Bad),
        (false, true) => ("quiet", Tone::Warn),
        (false, false) => ("active", Tone::Good),
    };
    let label =
        |Label { name, capacity }: &Label| if *capacity == 0 { name.clone() } else { format!("{name}={capacity}") };
    Row::new(&worker.name)
        .name("worker", &worker.name)
        .toned("state", state, tone)
        .field("running", worker.running)
        .field("seen", row::Value::Age(worker.seen_at_ms))
        .field("labels", Vec::from_iter(worker.labels.iter().map(label)).join(" "))
        .field("handlers", worker.handlers.join(" "))
        .argument("handler", Some(worker.handlers.join(" ")))
        .argument("quiet", worker.quiet.then_some(&worker.name))
}

pub fn workers(workers: &[Worker], columns: Option<usize>) -> String {
    WORKERS.text(columns, &Vec::from_iter(workers.iter().map(|worker| worker_row(worker, super::now_ms()))))
}
