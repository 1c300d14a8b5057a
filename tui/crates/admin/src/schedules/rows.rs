//! Schedules.

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    plain::plain,
    states,
    wire::{ScheduleStatus, SchedulesReply},
};
use raftdeck_text::{add_bytes, tone::Tone};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    jobs::text::job_state,
    list::{
        Table,
        object::ObjectId,
        reader::{Partial, Reader},
        row::{self, Row},
    },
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

pub async fn read(reader: &Reader) -> Result<Partial<SchedulesReply>, Failure> {
    reader
        .of_all_groups(|client, timeout| async move { client.schedules("", timeout).await }, SchedulesReply::append)
        .await
}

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
        .paused(status.paused.is_some())
        .of(ObjectId::Schedule(schedule.name))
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
    let blocks = if status.last_superseded {
        "; its definition was replaced, so the next run cancels it"
    } else if skips && !state.is_final() {
        "; times are left out until it has finished"
    } else {
        ""
    };
    (is_stuck || status.last_superseded || error.is_some())
        .then(|| format!("job {id} is {state}{}{blocks}", error.unwrap_or_default()))
}
