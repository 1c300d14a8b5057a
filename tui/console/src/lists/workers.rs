//! The workers that have registered.

use std::sync::Arc;

use raftdeck_shared::{
    operations::roles::READERS_OF_JOBS,
    wire::{Label, Worker},
};

use super::{
    declaration::{Does, List, on},
    row::{Row, Value},
    source::{Answer, Api, CALL_MAX, Request},
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "workers",
    about: "workers with their handlers and labels",
    view: "flow",
    columns: &[("worker", 0), ("state", 0), ("running", 0), ("seen", 2), ("labels", 3), ("handlers", 1)],
    read: Some(|api, request| Box::pin(read(api, request))),
    roles: READERS_OF_JOBS,
    empty: "none registered; the nodes run jobs themselves",
    actions: &[
        on(
            &["P"],
            "quiet",
            "give the worker no new jobs, or jobs again",
            Does::Each("quiet --off {quiet} | quiet {worker}"),
        ),
        on(
            &["m"],
            "jobs-of-worker",
            "the jobs that the worker runs",
            Does::Show("jobs", "state:running worker:{worker}"),
        ),
    ],
    ..List::PLAIN
};

async fn read(api: Arc<Api>, _: Request) -> Answer {
    Ok(api.client.workers(CALL_MAX).await?.workers.iter().map(row).collect())
}

pub(crate) fn row(worker: &Worker) -> Row {
    let (state, tone) = match (worker.stopping, worker.quiet) {
        (true, _) => ("stopping", Tone::Warn),
        (false, true) => ("quiet", Tone::Warn),
        (false, false) => ("active", Tone::Good),
    };
    let label =
        |Label { name, capacity }: &Label| if *capacity == 0 { name.clone() } else { format!("{name}={capacity}") };
    Row::new(&worker.name)
        .name("worker", &worker.name)
        .toned("state", state, tone)
        .field("running", worker.running)
        .field("seen", Value::Age(worker.seen_at_ms))
        .field("labels", Vec::from_iter(worker.labels.iter().map(label)).join(" "))
        .field("handlers", worker.handlers.join(" "))
        .argument("handler", Some(worker.handlers.join(" ")))
        .argument("quiet", worker.quiet.then_some(&worker.name))
}
