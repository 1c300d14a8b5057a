//! The schedules with their next times. The page of one has its past times.

use std::sync::Arc;

use raftdeck_control::text::{schedules::trouble, values::date_time};
use raftdeck_shared::{
    operations::roles::READERS_OF_JOBS,
    wire::{ScheduleFire, ScheduleStatus},
};

use super::{
    declaration::{Does, FormSpec, List, Word, on},
    row::{Row, Table, Value},
    source::{Answer, Api, CALL_MAX, Request},
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "schedules",
    about: "schedules and their next times",
    view: "flow",
    columns: &[
        ("schedule", 0),
        ("cron", 0),
        ("zone", 3),
        ("handler", 1),
        ("queue", 4),
        ("due", 0),
        ("next", 5),
        ("last job", 2),
        ("state", 0),
    ],
    read: Some(|api, request| Box::pin(read(api, request))),
    read_details: Some(|api, request| Box::pin(read_details(api, request))),
    roles: READERS_OF_JOBS,
    empty: "none (A adds one)",
    actions: &[
        on(
            &["P"],
            "pause-schedule",
            "pause the schedule, or resume it",
            Does::Each("schedule resume {paused} | schedule pause {schedule}"),
        ),
        on(&["A"], "add-schedule", "add a schedule", Does::Form(&ADD)),
        on(&["D"], "remove-schedule", "remove the schedule and its history", Does::Each("schedule remove {schedule}")),
    ],
    ..List::PLAIN
};

const ADD: FormSpec = FormSpec {
    options: &["cron", "time-zone", "queue", "overlap", "replace"],
    ..FormSpec::new(
        "Add a schedule",
        "schedule add _ _ _",
        &[("name", Word::Text("e.g. report")), ("handler", Word::Name), ("payload", Word::Payload)],
    )
};

async fn read(api: Arc<Api>, _: Request) -> Answer {
    let reply = api.client.schedules("", CALL_MAX).await?;
    Ok(reply.schedules.iter().map(row).collect::<Table>().at_entry(reply.applied))
}

pub(crate) fn row(status: &ScheduleStatus) -> Row {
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
        .field("due", status.next_ms.map(Value::Age))
        .field("next", status.next_ms.map(Value::Time))
        .field("last job", status.last_job)
        .field("trouble", trouble)
        .field("overlap", schedule.overlap)
        .field("catch up", schedule.catch_up)
        .field("payload", Value::block(&job.payload))
        .argument("paused", status.paused.as_ref().map(|_| &schedule.name))
}

async fn read_details(api: Arc<Api>, request: Request) -> Answer {
    let time = |fire: &ScheduleFire| {
        let job = fire.job.map_or_else(|| format!("no job: {}", fire.skipped), |job| format!("job {job}"));
        format!("{} UTC  {job}", date_time(fire.scheduled_at_ms))
    };
    let with_history = |status: &ScheduleStatus| {
        row(status).field("history", Vec::from_iter(status.history.iter().rev().map(time)).join("\n"))
    };
    Ok(api.client.schedules(&request.query.from, CALL_MAX).await?.schedules.iter().map(with_history).collect())
}
