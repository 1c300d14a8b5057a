//! `pause` and `resume`: stop and restart handing out a queue's jobs to workers.

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_jobs::JobState;
use raftdeck_shared::wire::PauseQueueReply;
use raftdeck_types::{Subject, queue_name};
use serde::Serialize;

use super::{
    limits,
    list::{self, Queue},
    undo,
};
use crate::{
    command::{
        Change, Context, ForRows, Preview, SelectedRows, Statuses,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
        words,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
    jobs::{names, text::count_jobs},
    list::{Partial, Reader},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Pause {
    /// Name of the queue; it need not exist yet
    queue: String,
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Resume {
    /// Name of the queue
    queue: String,
}

/// What we know about the queue named in the command.
#[derive(Debug)]
pub enum QueueLookup {
    Exists(Queue),
    /// The queue has never had a job. The warning suggests a similar name, and is omitted if the queue has limits.
    Absent {
        warning: Option<String>,
    },
    /// Not all queues could be read.
    Unknown,
}

impl QueueLookup {
    async fn read(name: &str, reader: &Reader, context: &Context) -> Result<QueueLookup, Failure> {
        queue_name(Subject::QueueName, name)?;
        let with_leaders = async {
            // Any replica can serve the list, but the change needs a leader in each of the queue's groups. Read the
            // limits too, so that the preview fails if a leader is missing.
            limits::partition_limits(&reader.client, name, reader.snapshot().await?.group_count()).await?;
            list::read(reader, usize::MAX).await
        };
        let listed = match context.for_preview(with_leaders).await? {
            Some(listed) => Some(listed),
            None => context.for_hint(list::read(reader, usize::MAX)).await,
        };
        let Some(Partial { found, missing }) = listed else { return Ok(QueueLookup::Unknown) };
        if let Some(queue) = found.iter().find(|queue| queue.name == name) {
            return Ok(QueueLookup::Exists(queue.clone()));
        }
        if !missing.is_empty() {
            return Ok(QueueLookup::Unknown);
        }
        Ok(QueueLookup::Absent { warning: names::unknown_queue(context, name).await })
    }

    fn count(&self, state: JobState) -> u64 {
        match self {
            QueueLookup::Exists(queue) => queue.sum().count(state),
            QueueLookup::Absent { .. } | QueueLookup::Unknown => 0,
        }
    }

    /// Builds a preview that describes the queue's current state.
    fn preview(&self, prompt: String, after: String) -> Preview {
        match self {
            QueueLookup::Exists(queue) => {
                let status = queue.sum();
                let paused = if status.paused { "paused; " } else { "" };
                let waiting = count_jobs(status.waiting());
                let available = status.count(JobState::Available);
                let running = status.count(JobState::Running);
                let now = format!("{paused}{waiting} waiting ({available} available), {running} running");
                Preview::new(prompt, now, after)
            }
            QueueLookup::Absent { warning } => Preview {
                hints: Vec::from_iter(warning.clone()),
                ..Preview::new(prompt, "it has never had a job", after)
            },
            QueueLookup::Unknown => Preview::new(prompt, "not known, because not all queues could be read", ""),
        }
    }
}

#[derive(Serialize)]
struct PauseReport<'a> {
    queue: &'a str,
    paused: bool,
    changed: bool,
    index: u64,
}

fn outcome(queue: &str, paused: bool, reply: PauseQueueReply, what: &str) -> Outcome {
    let report = PauseReport { queue, paused, changed: reply.changed, index: reply.index };
    Outcome::new(&report, format!("queue {queue} {what}"))
}

impl Change for Pause {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = QueueLookup;
    type Plan = ();

    async fn read(&self, context: &Context) -> Result<QueueLookup, Failure> {
        let name = &self.queue;
        let reader = Reader::of(&context.target()?)?;
        let is_node = reader.snapshot().await?.present().any(|node| node.name == *name);
        // If the name belongs to a node and not to a queue, the operator almost certainly meant the node.
        if is_node && list::read(&reader, usize::MAX).await?.found.iter().all(|queue| queue.name != *name) {
            let freeze = format!("to freeze the node, use `raftdeck freeze {name}`");
            return Err(format!("{name} is a node, and no queue has this name; {freeze}").into());
        }
        QueueLookup::read(name, &reader, context).await
    }

    fn plan(&self, _: &Snapshot, lookup: &QueueLookup) -> Result<((), Preview), Failure> {
        let prompt = format!("Pause queue {}? No new jobs will start.", self.queue);
        let after =
            format!("{} running jobs finish; the others wait until you resume", lookup.count(JobState::Running));
        let mut preview = lookup.preview(prompt, after);
        preview.note = "The queue still accepts submits.".into();
        // Only offer `resume` as an undo if we know that no part of the queue is paused already.
        let is_running = match lookup {
            QueueLookup::Exists(queue) => !queue.has_paused_partition(),
            QueueLookup::Absent { .. } => true,
            QueueLookup::Unknown => false,
        };
        if is_running {
            preview = preview.with_undo(&undo::command_words("resume", &self.queue, &[]));
        }
        Ok(((), preview))
    }

    async fn apply(&self, (): (), context: &Context) -> Result<Outcome, Failure> {
        let reply = context.target()?.interactive_client()?.pause_queue(&self.queue, CALL_TIMEOUT).await?;
        let what = if reply.changed { "paused; running jobs finish" } else { "is already paused" };
        Ok(outcome(&self.queue, true, reply, what))
    }
}

impl ForRows for Pause {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Pause { queue: selected_rows.queue()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.queue], &[])
    }
}

impl Change for Resume {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = QueueLookup;
    type Plan = ();

    async fn read(&self, context: &Context) -> Result<QueueLookup, Failure> {
        QueueLookup::read(&self.queue, &Reader::of(&context.target()?)?, context).await
    }

    fn plan(&self, _: &Snapshot, lookup: &QueueLookup) -> Result<((), Preview), Failure> {
        let available = lookup.count(JobState::Available);
        let mut preview =
            lookup.preview(format!("Resume queue {}?", self.queue), format!("{} can start", count_jobs(available)));
        preview.note = "They start by priority, then by time.".into();
        // Only offer an undo if no job can start, since pausing again does not stop running jobs.
        if available == 0 && matches!(lookup, QueueLookup::Exists(queue) if queue.sum().paused) {
            preview = preview.with_undo(&undo::command_words("pause", &self.queue, &[]));
        }
        Ok(((), preview))
    }

    async fn apply(&self, (): (), context: &Context) -> Result<Outcome, Failure> {
        let reply = context.target()?.interactive_client()?.resume_queue(&self.queue, CALL_TIMEOUT).await?;
        Ok(outcome(&self.queue, false, reply, if reply.changed { "resumed" } else { "is not paused" }))
    }
}

impl ForRows for Resume {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Resume { queue: selected_rows.queue()? })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.queue], &[])
    }
}
