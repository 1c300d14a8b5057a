//! `raftdeck workers` lists the workers that have registered, and the tasks that they have declared.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    query::Query,
    wire::{self, Label, WorkersReply},
};
use raftdeck_text::{now_ms, tone::Tone};
use serde::{Serialize, Serializer};

use super::tasks::{Task, Tasks};
use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, ObjectId, Partial, Reader, Resource, Row, Value, column, table},
};

/// A worker counts as lost once it has been silent for this long. Workers re-register every 30 s.
const LOST_AFTER_MS: u64 = 45_000;

#[derive(Debug, Args)]
pub struct Workers {}

#[derive(Debug, Serialize)]
pub struct Report {
    pub workers: Vec<Worker>,
    tasks: Vec<Task>,
    applied: u64,
}

impl Resource for Workers {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns =
        &[column("worker", 0), column("state", 0), column("running", 0), column("labels", 1), column("handlers", 2)];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let read = reader
            .read_all_groups(|client, timeout| async move { client.workers(timeout).await }, WorkersReply::append)
            .await?;
        let tasks = match (Tasks {}).read(reader).await {
            // A node that is asked for the tasks waits in vain for a group without a leader.
            Err(_) if !read.missing.is_empty() => Vec::new(),
            tasks => tasks?.found.tasks,
        };
        Ok(read.map(|reply| Report {
            tasks,
            workers: reply.workers.into_iter().map(|worker| Worker::of(worker, now_ms())).collect(),
            applied: reply.applied,
        }))
    }

    fn rows(report: &Report) -> Vec<Row> {
        report.workers.iter().map(Worker::row).collect()
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        let workers = if report.workers.is_empty() {
            "no worker has registered; nodes run jobs too, but register only if they have labels".into()
        } else {
            table(Self::COLUMNS, width, &Self::rows(report))
        };
        if report.tasks.is_empty() {
            return workers;
        }
        format!(
            "{}\n\n{}",
            workers.trim_end(),
            table(Tasks::COLUMNS, width, &Vec::from_iter(report.tasks.iter().map(Task::row)))
        )
    }
}

#[derive(Debug, Serialize)]
pub struct Worker {
    pub name: String,
    state: &'static str,
    pub running: u32,
    #[serde(serialize_with = "capacities")]
    labels: Vec<Label>,
    pub handlers: Vec<String>,
    seen_at_ms: u64,
    lost: bool,
    #[serde(skip)]
    is_quiet: bool,
}

impl Worker {
    pub fn of(worker: wire::Worker, now_ms: u64) -> Worker {
        let wire::Worker { name, handlers, labels, quiet, stopping, running, seen_at_ms } = worker;
        let lost = !stopping && now_ms.saturating_sub(seen_at_ms) >= LOST_AFTER_MS;
        let state = if stopping {
            "stopping"
        } else if lost {
            "lost"
        } else if quiet {
            "quiet"
        } else {
            "active"
        };
        Worker { name, state, running, labels, handlers, seen_at_ms, lost, is_quiet: quiet }
    }

    /// Returns whether the worker is neither stopping nor lost.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, "active" | "quiet")
    }

    pub fn row(&self) -> Row {
        let tone = match self.state {
            "active" => Tone::Good,
            "lost" => Tone::Bad,
            _ => Tone::Warn,
        };
        let label =
            |Label { name, capacity }: &Label| if *capacity == 0 { name.clone() } else { format!("{name}={capacity}") };
        Row::new(&self.name)
            .name("worker", &self.name)
            .toned("state", self.state, tone)
            .field("running", self.running)
            .field("seen", Value::Age(self.seen_at_ms))
            .field("labels", Vec::from_iter(self.labels.iter().map(label)).join(" "))
            .field("handlers", self.handlers.join(" "))
            .argument("handler", Some(self.handlers.join(" ")))
            .leading_to(Query::default().in_states(&[JobState::Running]).held_by(&self.name))
            .paused(self.is_quiet)
            .with_object(ObjectId::Worker(self.name.clone()))
    }
}

/// Serialises labels as a map from name to capacity.
fn capacities<S: Serializer>(labels: &[Label], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(labels.iter().map(|label| (&label.name, label.capacity)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_and_json_agree_that_a_worker_is_lost() {
        for (stopping, quiet, silent_ms, state) in [
            (false, false, LOST_AFTER_MS - 1, "active"),
            (false, false, LOST_AFTER_MS, "lost"),
            (false, true, 0, "quiet"),
            (false, true, LOST_AFTER_MS, "lost"),
            (true, false, LOST_AFTER_MS, "stopping"),
        ] {
            let worker = Worker::of(wire::Worker { stopping, quiet, ..wire::Worker::default() }, silent_ms);
            let json = serde_json::to_value(&worker).unwrap();
            assert_eq!(worker.row().cell("state"), state);
            assert_eq!(json["state"], state);
            assert_eq!(json["lost"], state == "lost");
        }
    }
}
