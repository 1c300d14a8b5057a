//! The tasks that workers have declared, as `tasks`, `workers` and the console list them.

use clap::Args;
use raftdeck_shared::{query::Query, wire};
use serde::Serialize;

use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, ObjectId, Partial, Reader, Resource, Row, column, table},
};

#[derive(Debug, Args)]
pub struct Tasks {}

#[derive(Debug, Serialize)]
pub struct Report {
    pub tasks: Vec<Task>,
}

impl Resource for Tasks {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns = &[column("task", 0), column("queue", 0), column("options", 1), column("arguments", 2)];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let tasks = reader.client.tasks(reader.timeout).await?;
        Ok(Partial::complete(Report { tasks: tasks.into_iter().map(Task::of).collect() }))
    }

    fn rows(report: &Report) -> Vec<Row> {
        report.tasks.iter().map(Task::row).collect()
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        if report.tasks.is_empty() {
            return "no worker has declared a task".into();
        }
        table(Self::COLUMNS, width, &Self::rows(report))
    }
}

#[derive(Debug, Serialize)]
pub struct Task {
    name: String,
    queue: String,
    /// Each as its option of `submit`, with its value.
    options: Vec<String>,
    arguments: Vec<Argument>,
    worker: String,
}

#[derive(Debug, Serialize)]
struct Argument {
    name: String,
    r#type: String,
    optional: bool,
    default: Option<String>,
}

impl Task {
    pub fn of(task: wire::Task) -> Task {
        let job = task.job.unwrap_or_default();
        let argument = |wire::Argument { name, r#type, optional, default }| Argument {
            name,
            r#type,
            optional,
            default: (!default.is_empty()).then_some(default),
        };
        Task {
            options: options_of(&job),
            name: job.handler,
            queue: job.queue,
            arguments: task.arguments.into_iter().map(argument).collect(),
            worker: task.worker,
        }
    }

    pub fn row(&self) -> Row {
        Row::new(&format!("{} {}", self.name, self.queue))
            .name("task", &self.name)
            .name("queue", &self.queue)
            .field("options", self.options.join(", "))
            .field("arguments", Vec::from_iter(self.arguments.iter().map(Argument::text)).join(", "))
            .field("declared-by", self.worker.clone())
            .leading_to(Query::default().in_queues([self.queue.as_str()]).of_handler(&self.name))
            .with_object(ObjectId::Task { name: self.name.clone(), queue: self.queue.clone() })
    }
}

impl Argument {
    fn text(&self) -> String {
        let typed = if self.r#type.is_empty() { self.name.clone() } else { format!("{}: {}", self.name, self.r#type) };
        match &self.default {
            Some(default) => format!("{typed} = {default}"),
            None if self.optional => format!("{typed} (optional)"),
            None => typed,
        }
    }
}

fn options_of(job: &wire::NewJob) -> Vec<String> {
    let set = crate::jobs::options::settings(job).into_iter();
    set.filter_map(|(name, value)| Some(format!("{name} {}", value?))).collect()
}
