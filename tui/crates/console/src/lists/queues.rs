//! The queues of all groups, with job counts by state and the age of the oldest waiting job.

use raftdeck_admin::{
    failure::Failure,
    list::{Partial, Resource as _},
    queues::{self, limits, list::Queue},
    schedules,
    workers::list::Workers,
};
use raftdeck_cluster::world::node::Node;
use raftdeck_text::tone::Tone;

use super::{
    declaration::{Arity, List, ListAction, Operation, bind, column},
    row::Table,
    source::{Answer, LocalData, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "queues",
    about: "queues with job counts",
    view: "queues",
    columns: &[
        column("queue", 0),
        column("group", 2),
        column("available", 0),
        column("oldest", 0),
        column("running", 0),
        column("scheduled", 3),
        column("retryable", 4),
        column("blocked", 5),
        column("suspended", 5),
        column("completed", 6),
        column("cancelled", 8),
        column("discarded", 1),
        column("jobs/s", 7),
        column("paused", 1),
    ],
    read: Some(|reader, request| Box::pin(read(reader, request))),
    local_rows: Some(local_rows),
    read_details: Some(|reader, request| Box::pin(read_details(reader, request))),
    details: &["limits", "workers", "schedules", "handlers"],
    empty: "no queues (a queue starts with its first job)",
    open: Some(ListAction::JobsOfRow),
    actions: &[
        bind(
            &["P"],
            "pause-queue",
            "pause the queue, or resume it",
            ListAction::Apply(Operation::new("pause", Arity::Each).undone_by("resume")),
        ),
        bind(
            &["D"],
            "purge-queue",
            "delete the finished jobs of the queue",
            ListAction::Apply(Operation::new("purge", Arity::Each)),
        ),
    ],
    ..List::DEFAULT
};

/// Maximum number of pages of queues to read per group. Beyond that, we show the busiest queues and the first ones by
/// name.
const PAGES_MAX: usize = 10;

async fn read(reader: Reader, _: Request) -> Answer {
    let Partial { found, missing } = queues::list::read(&reader, PAGES_MAX).await?;
    Ok(Table::from_iter(found.iter().map(Queue::row)).with_read_failures(&missing))
}

/// Builds rows from the node status, which only has the busiest queues of the selected group.
fn local_rows(LocalData { world, .. }: &LocalData<'_>) -> Table {
    let group = world.has_groups().then(|| world.group());
    let rows = world.queues().iter().map(|queue| Queue::of_status(queue, group, world.now.unix_ms).row());
    let is_partial = world.nodes.iter().filter_map(Node::live_status).any(|status| status.other_queue_count > 0);
    Table { is_partial, ..rows.collect() }
        .with_omission_note(Tone::Warn, group.map(|group| format!("only those of {group}")))
}

/// Reads one queue, along with its limits, its workers and its schedules.
async fn read_details(reader: Reader, request: Request) -> Answer {
    let name = &request.query.from;
    let (queues, limits, workers, schedules) = tokio::join!(
        queues::list::read(&reader, PAGES_MAX),
        limits::of_queue(&reader, name),
        Workers {}.read(&reader),
        schedules::List {}.read(&reader)
    );
    let queue = queues?.found.into_iter().find(|queue| queue.name == *name).ok_or("the queue is gone")?;
    let workers = workers.map(|read| {
        // Workers register handlers rather than queues, so match them by the queue's handlers.
        let matching = read
            .found
            .workers
            .iter()
            .filter(|worker| queue.handlers().any(|(_, figures)| worker.handlers.contains(&figures.handler)));
        matching
            .map(|worker| format!("{} ({}, runs {})", worker.name, worker.row().cell("state"), worker.running))
            .collect()
    });
    let schedules = schedules.map(|read| {
        let matching = read.found.schedules.iter().filter(|schedule| schedule.queue == *name);
        matching.map(|schedule| format!("{} ({})", schedule.name, schedule.cron)).collect()
    });
    let row = queue
        .row()
        .field("limits", join_or_explain(limits.map(|matching| vec![limits::describe_limits(&matching)]), "none"))
        .field("workers", join_or_explain(workers, "none has registered its handlers"))
        .field("schedules", join_or_explain(schedules, "none"));
    Ok(Table::from_iter([row]))
}

/// Joins the items with commas. Returns `if_none` if there are no items, and the error if they could not be read.
fn join_or_explain(read: Result<Vec<String>, Failure>, if_none: &str) -> String {
    match read {
        Ok(items) if items.is_empty() => if_none.to_owned(),
        Ok(items) => items.join(", "),
        Err(why) => format!("unknown: {}", why.message()),
    }
}
