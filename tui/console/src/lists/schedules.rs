//! The schedules with their next times. The page of one has its past times.

use std::sync::Arc;

use raftdeck_control::text::{schedules::schedule_row, values::date_time};
use raftdeck_shared::{
    operations::roles::READERS_OF_JOBS,
    wire::{ScheduleFire, ScheduleStatus},
};

use super::{
    call::Call,
    declaration::{Does, FormSpec, List, Word, on},
    row::{Row, Table},
    source::{Answer, Api, CALL_MAX, Request},
};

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
        on(&["P"], "pause-schedule", "pause the schedule, or resume it", Does::Each("schedule pause", toggle_pause)),
        on(&["A"], "add-schedule", "add a schedule", Does::Form(&ADD)),
        on(
            &["D"],
            "remove-schedule",
            "remove the schedule and its history",
            Does::Each("schedule remove", |row| Some(Call::new("schedule remove").value(row.given("schedule")?))),
        ),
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
    Ok(reply.schedules.iter().map(schedule_row).collect::<Table>().at_entry(reply.applied))
}

async fn read_details(api: Arc<Api>, request: Request) -> Answer {
    let time = |fire: &ScheduleFire| {
        let job = fire.job.map_or_else(|| format!("no job: {}", fire.skipped), |job| format!("job {job}"));
        format!("{} UTC  {job}", date_time(fire.scheduled_at_ms))
    };
    let with_history = |status: &ScheduleStatus| {
        schedule_row(status).field("history", Vec::from_iter(status.history.iter().rev().map(time)).join("\n"))
    };
    Ok(api.client.schedules(&request.query.from, CALL_MAX).await?.schedules.iter().map(with_history).collect())
}

fn toggle_pause(row: &Row) -> Option<Call> {
    let verb = if row.given("paused").is_some() { "schedule resume" } else { "schedule pause" };
    Some(Call::new(verb).value(row.given("schedule")?))
}
