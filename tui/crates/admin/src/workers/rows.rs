//! The workers that have registered.

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    query::Query,
    wire::{Label, Worker, WorkersReply},
};
use raftdeck_text::{now_ms, tone::Tone};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    list::{
        Table,
        object::ObjectId,
        reader::{Partial, Reader},
        row::{self, Row},
    },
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

/// A worker registers every 30 s.
const WORKER_SILENT_MS: u64 = 45_000;

pub async fn read(reader: &Reader) -> Result<Partial<WorkersReply>, Failure> {
    reader.of_all_groups(|client, timeout| async move { client.workers(timeout).await }, WorkersReply::append).await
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
        .leading_to(Query::default().in_states(&[JobState::Running]).held_by(&worker.name))
        .paused(worker.quiet)
        .of(ObjectId::Worker(worker.name.clone()))
}

pub fn workers(workers: &[Worker], columns: Option<usize>) -> String {
    WORKERS.text(columns, &Vec::from_iter(workers.iter().map(|worker| worker_row(worker, now_ms()))))
}
