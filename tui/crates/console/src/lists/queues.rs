//! The queues of all groups: their jobs in each state, and for how long the oldest has waited.

use raftdeck_admin::{
    failure::Failure,
    list::Partial,
    queues::{self, limit_rows, rows::Queue},
    schedules, workers,
};
use raftdeck_cluster::world::node::Node;
use raftdeck_text::{now_ms, tone::Tone};

use super::{
    declaration::{Arity, Does, List, Operation, on},
    row::Table,
    source::{Answer, Known, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "queues",
    about: "queues with job counts",
    view: "queues",
    columns: &[
        ("queue", 0),
        ("group", 2),
        ("waiting", 0),
        ("oldest", 0),
        ("running", 0),
        ("scheduled", 3),
        ("retryable", 4),
        ("blocked", 5),
        ("suspended", 5),
        ("completed", 6),
        ("cancelled", 8),
        ("discarded", 1),
        ("jobs/s", 7),
        ("paused", 1),
    ],
    read: Some(|reader, request| Box::pin(read(reader, request))),
    known: Some(known),
    read_details: Some(|reader, request| Box::pin(read_details(reader, request))),
    details: &["limits", "workers", "schedules", "handlers"],
    empty: "no queues (a queue starts with its first job)",
    open: Some(Does::JobsOfRow),
    actions: &[
        on(
            &["P"],
            "pause-queue",
            "pause the queue, or resume it",
            Does::Apply(Operation::new("pause", Arity::Each).undone_by("resume")),
        ),
        on(
            &["D"],
            "purge-queue",
            "delete the finished jobs of the queue",
            Does::Apply(Operation::new("purge", Arity::Each)),
        ),
    ],
    ..List::PLAIN
};

/// Of a group with more queues, the busiest are shown, and those that come first by name.
const PAGES_MAX: usize = 10;

async fn read(reader: Reader, _: Request) -> Answer {
    let Partial { found, missing } = queues::rows::read(&reader, PAGES_MAX).await?;
    Ok(Table::from_iter(found.iter().map(Queue::row)).without(&missing))
}

/// A status has only the busiest queues of the selected group.
fn known(Known { world, .. }: &Known<'_>) -> Table {
    let group = world.has_groups().then(|| world.group());
    let rows = world.queues().iter().map(|queue| Queue::of_status(queue, group, world.now.unix_ms).row());
    let is_partial = world.nodes.iter().filter_map(Node::live_status).any(|status| status.other_queue_count > 0);
    Table { is_partial, ..rows.collect() }.lacking(Tone::Warn, group.map(|group| format!("only those of {group}")))
}

async fn read_details(reader: Reader, request: Request) -> Answer {
    let name = &request.query.from;
    let (queues, limits, workers, schedules) = tokio::join!(
        queues::rows::read(&reader, PAGES_MAX),
        limit_rows::of_queue(&reader, name),
        workers::rows::read(&reader),
        schedules::rows::read(&reader)
    );
    let queue = queues?.found.into_iter().find(|queue| queue.name == *name).ok_or("the queue is gone")?;
    let workers = workers.map(|read| {
        // A worker registers its handlers, and not its queues.
        let own = read
            .found
            .workers
            .iter()
            .filter(|worker| queue.handlers().any(|(_, figures)| worker.handlers.contains(&figures.handler)));
        own.map(|worker| {
            format!(
                "{} ({}, runs {})",
                worker.name,
                workers::rows::worker_row(worker, now_ms()).cell("state"),
                worker.running
            )
        })
        .collect()
    });
    let schedules = schedules.map(|read| {
        let all = read.found.schedules.into_iter().filter_map(|status| status.schedule);
        let own = all.filter(|schedule| schedule.job.as_ref().is_some_and(|job| job.queue == *name));
        own.map(|schedule| format!("{} ({})", schedule.name, schedule.cron)).collect()
    });
    let row = queue
        .row()
        .field("limits", listed(limits.map(|own| vec![limit_rows::describe_limits(&own)]), "none"))
        .field("workers", listed(workers, "none has registered its handlers"))
        .field("schedules", listed(schedules, "none"));
    Ok(Table::from_iter([row]))
}

fn listed(read: Result<Vec<String>, Failure>, if_none: &str) -> String {
    match read {
        Ok(items) if items.is_empty() => if_none.to_owned(),
        Ok(items) => items.join(", "),
        Err(why) => format!("unknown: {}", why.message()),
    }
}
