//! What decides when and where jobs run, as JSON and as tables: schedules, limits and workers. The command line and the
//! console show the same tables.

use std::time::Duration;

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    plain::plain,
    states,
    wire::{Label, QueueLimits, Rate, ScheduleStatus, Wait, Worker},
};
use serde_json::{Value, json};

use super::{Table, add_bytes, format_duration, job_state, values};

const SCHEDULES: Table<7> = Table {
    columns: [
        ("SCHEDULE", "name"),
        ("CRON", "cron"),
        ("TIME ZONE", "time_zone"),
        ("HANDLER", "handler"),
        ("QUEUE", "queue"),
        ("NEXT (UTC)", "next"),
        ("LAST JOB", "last_job"),
    ],
    short: None,
    optional: &[4, 2, 3],
};

const LIMITS: Table<6> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("RUNNING", "running"),
        ("RATE", "rate"),
        ("RUNNING PER KEY", "running_per_key"),
        ("RATE PER KEY", "rate_per_key"),
        ("WAITING", "waiting"),
    ],
    short: None,
    optional: &[4, 3],
};

const WAITS: Table<5> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("KEY", "key"),
        ("HELD BACK", "waiting"),
        ("NEXT JOB", "next"),
        ("WAITS FOR", "behind"),
    ],
    short: None,
    optional: &[3],
};

const WORKERS: Table<5> = Table {
    columns: [
        ("WORKER", "name"),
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

pub fn schedules(schedules: &[ScheduleStatus], columns: Option<usize>) -> String {
    let row = |status: &ScheduleStatus| {
        let mut row = SCHEDULES.row(&schedule_json(status));
        row[5] = match (&status.paused, status.next_ms) {
            (Some(note), _) if note.is_empty() => "paused".into(),
            (Some(note), _) => format!("paused: {}", plain(note)),
            (None, Some(next_ms)) => values::date_time(next_ms),
            (None, None) => "ended".into(),
        };
        if let (Some(id), 1..) = (status.last_job, status.last_state) {
            row[6] = format!("{id} {}", job_state(status.last_state));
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

pub fn limits(queues: &[QueueLimits], columns: Option<usize>) -> String {
    let rate = |rate: Rate| format!("{}/{}", rate.jobs, format_duration(Duration::from_millis(rate.period_ms)));
    let row = |limits: &QueueLimits| {
        let mut json = limits_json(limits);
        json["rate"] = limits.rate.map(rate).into();
        json["rate_per_key"] = limits.rate_per_key.map(rate).into();
        json
    };
    LIMITS.of(columns, &Vec::from_iter(queues.iter().map(row)))
}

pub fn wait_json(Wait { queue, key, waiting, next, behind }: &Wait) -> Value {
    json!({ "queue": queue, "key": key, "waiting": waiting, "next": next, "behind": behind })
}

pub fn waits(waits: &[Wait], columns: Option<usize>) -> String {
    let row = |wait: &Wait| {
        let mut json = wait_json(wait);
        json["behind"] = match &wait.behind[..] {
            [] => "the rate limit".into(),
            [job] => format!("job {job}").into(),
            jobs => format!("jobs {}", Vec::from_iter(jobs.iter().map(u64::to_string)).join(", ")).into(),
        };
        json
    };
    WAITS.of(columns, &Vec::from_iter(waits.iter().map(row)))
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

pub fn workers(workers: &[Worker], columns: Option<usize>) -> String {
    let label =
        |Label { name, capacity }: &Label| if *capacity == 0 { name.clone() } else { format!("{name}={capacity}") };
    let row = |worker: &Worker| {
        let mut json = worker_json(worker);
        json["labels"] = Vec::from_iter(worker.labels.iter().map(label)).join(" ").into();
        json["handlers"] = worker.handlers.join(" ").into();
        json
    };
    WORKERS.of(columns, &Vec::from_iter(workers.iter().map(row)))
}
