//! The schedules with their next times. The page of one has its past times.

use raftdeck_admin::schedules::{self, rows::schedule_row};
use raftdeck_shared::{
    operations::roles::READERS_OF_JOBS,
    wire::{ScheduleFire, ScheduleStatus},
};
use raftdeck_text::values::date_time;

use super::{
    declaration::{Arity, Does, FormSpec, List, Operation, Word, on},
    row::Table,
    source::{Answer, CALL_MAX, Reader, Request},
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
    read: Some(|reader, request| Box::pin(read(reader, request))),
    read_details: Some(|reader, request| Box::pin(read_details(reader, request))),
    roles: READERS_OF_JOBS,
    empty: "none (A adds one)",
    actions: &[
        on(
            &["P"],
            "pause-schedule",
            "pause the schedule, or resume it",
            Does::Apply(Operation::new("schedule pause", Arity::Each).undone_by("schedule resume")),
        ),
        on(&["r"], "run-schedule", "run the schedule now", Does::Apply(Operation::new("schedule run", Arity::Each))),
        on(&["A"], "add-schedule", "add a schedule", Does::Form(&ADD)),
        on(
            &["D"],
            "remove-schedule",
            "remove the schedule and its history",
            Does::Apply(Operation::new("schedule remove", Arity::Each)),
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

async fn read(reader: Reader, _: Request) -> Answer {
    let read = schedules::rows::read(&reader).await?;
    Ok(Table::from_iter(read.found.schedules.iter().map(schedule_row)).without(&read.missing))
}

async fn read_details(reader: Reader, request: Request) -> Answer {
    let time = |fire: &ScheduleFire| {
        let job = fire.job.map_or_else(|| format!("no job: {}", fire.skipped), |job| format!("job {job}"));
        format!("{} UTC  {job}", date_time(fire.scheduled_at_ms))
    };
    let with_history = |status: &ScheduleStatus| {
        schedule_row(status).field("history", Vec::from_iter(status.history.iter().rev().map(time)).join("\n"))
    };
    Ok(reader.client.schedules(&request.query.from, CALL_MAX).await?.schedules.iter().map(with_history).collect())
}
