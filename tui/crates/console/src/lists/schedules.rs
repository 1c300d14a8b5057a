//! The schedules and their next runs. A schedule's detail page shows its past runs.

use raftdeck_admin::schedules::{self, Schedule};
use raftdeck_shared::wire::{ScheduleFire, ScheduleStatus};
use raftdeck_text::values::date_time;

use super::{
    declaration::{Arity, FieldKind, FormSpec, List, ListAction, Operation, bind, column},
    source::{Answer, CALL_TIMEOUT, Reader, Request, read_resource},
};

pub(crate) const LIST: List = List {
    name: "schedules",
    about: "schedules and their next times",
    view: "flow",
    columns: &[
        column("schedule", 0),
        column("cron", 0),
        column("zone", 3),
        column("handler", 1),
        column("queue", 4),
        column("due", 0),
        column("next", 5),
        column("last job", 2),
        column("state", 0),
    ],
    read: Some(|reader, _| Box::pin(read_resource(schedules::List {}, reader))),
    read_details: Some(|reader, request| Box::pin(read_details(reader, request))),
    empty: "none (A adds one)",
    actions: &[
        bind(
            &["P"],
            "pause-schedule",
            "pause the schedule, or resume it",
            ListAction::Apply(Operation::new("schedule pause", Arity::Each).undone_by("schedule resume")),
        ),
        bind(
            &["r"],
            "run-schedule",
            "run the schedule now",
            ListAction::Apply(Operation::new("schedule run", Arity::Each)),
        ),
        bind(&["A"], "add-schedule", "add a schedule", ListAction::Form(&ADD)),
        bind(
            &["D"],
            "remove-schedule",
            "remove the schedule and its history",
            ListAction::Apply(Operation::new("schedule remove", Arity::Each)),
        ),
    ],
    ..List::for_resource::<schedules::List>()
};

const ADD: FormSpec = FormSpec {
    options: &["cron", "time-zone", "queue", "overlap", "replace"],
    ..FormSpec::new(
        "Add a schedule",
        "schedule add _ _ _",
        &[("name", FieldKind::Text("e.g. report")), ("handler", FieldKind::Name), ("payload", FieldKind::Payload)],
    )
};

/// Reads one schedule, and adds its past runs as a `history` field.
async fn read_details(reader: Reader, request: Request) -> Answer {
    let time = |fire: &ScheduleFire| {
        let job = fire.job.map_or_else(|| format!("no job: {}", fire.skipped), |job| format!("job {job}"));
        format!("{} UTC  {job}", date_time(fire.scheduled_at_ms))
    };
    let with_history = |status: &ScheduleStatus| {
        Schedule::of(status).row().field("history", Vec::from_iter(status.history.iter().rev().map(time)).join("\n"))
    };
    Ok(reader.client.schedules(&request.query.from, CALL_TIMEOUT).await?.schedules.iter().map(with_history).collect())
}
