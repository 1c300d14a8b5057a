//! `forget`: deletes the declaration of a task.

use clap::Args;
use futures_util::future::try_join;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    plain::shown,
    wire::{ForgetTaskRequest, Task, WorkersReply},
};
use raftdeck_text::now_ms;
use serde::Serialize;

use super::list::Worker;
use crate::{
    command::{
        Change, Context, ForRows, Preview, SelectedRows, Statuses,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
        words,
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Forget {
    /// Name of the task, as `workers` lists it
    task: String,
    /// The queue that it is declared for
    queue: String,
}

#[derive(Serialize)]
struct ForgetReport<'a> {
    task: &'a str,
    queue: &'a str,
    index: u64,
}

impl Change for Forget {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<(Vec<Task>, WorkersReply)>;
    type Plan = ForgetTaskRequest;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let client = context.target()?.interactive_client()?;
        context.for_preview(try_join(client.tasks(CALL_TIMEOUT), client.workers(CALL_TIMEOUT))).await
    }

    fn plan(&self, _: &Snapshot, declared: &Self::Facts) -> Result<(ForgetTaskRequest, Preview), Failure> {
        let request = ForgetTaskRequest { handler: self.task.clone(), queue: self.queue.clone(), session: None };
        let Some((declared, registered)) = declared else { return Ok((request, Preview::default())) };
        let is_meant =
            |task: &&Task| task.job.as_ref().is_some_and(|job| job.handler == self.task && job.queue == self.queue);
        let task = declared.iter().find(is_meant).ok_or_else(|| self.not_declared())?;
        let mut preview = Preview::new(
            format!("Forget task {} of queue {}?", self.task, self.queue),
            format!("{} has declared it", task.worker),
            "new jobs no longer get its queue and options",
        );
        let mut workers = registered.workers.iter().map(|worker| Worker::of(worker.clone(), now_ms()));
        if workers.any(|worker| worker.name == task.worker && worker.is_running()) {
            preview.warnings.push(format!(
                "{} still runs the task; until it declares it again, submits miss its queue and options",
                shown(&task.worker)
            ));
        }
        preview.note = "Its jobs and schedules stay in that queue.".into();
        Ok((request, preview))
    }

    async fn apply(&self, request: ForgetTaskRequest, context: &Context) -> Result<Outcome, Failure> {
        let reply = context.target()?.interactive_client()?.call(request, CALL_TIMEOUT).await?;
        if !reply.changed {
            return Err(self.not_declared());
        }
        let report = ForgetReport { task: &self.task, queue: &self.queue, index: reply.index };
        Ok(Outcome::new(&report, format!("forgot task {} of queue {}", self.task, self.queue)))
    }
}

impl ForRows for Forget {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let (task, queue) = selected_rows.task()?;
        Ok(Forget { task, queue })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&[&self.task, &self.queue], &[])
    }
}

impl Forget {
    fn not_declared(&self) -> Failure {
        let (task, queue) = (shown(&self.task), shown(&self.queue));
        format!("no task \"{task}\" is declared for the queue \"{queue}\"; `raftdeck workers` lists the tasks").into()
    }
}
