//! The tasks that workers have declared.

use raftdeck_admin::workers::tasks::{Task, Tasks};

use super::{
    declaration::{Arity, List, ListAction, Operation, bind},
    row::Table,
    source::{Answer, Reader},
};

pub(crate) const LIST: List = List {
    name: "tasks",
    about: "declared tasks with their options and arguments",
    view: "flow",
    read: Some(|reader, _| Box::pin(read(reader))),
    empty: "no worker has declared a task",
    actions: &[
        bind(&["D"], "forget-task", "delete the declaration", ListAction::Apply(Operation::new("forget", Arity::Each))),
        bind(&["m"], "jobs-of-task", "the jobs of the task", ListAction::JobsOfRow),
    ],
    ..List::for_resource::<Tasks>()
};

async fn read(reader: Reader) -> Answer {
    let tasks = reader.client.tasks(reader.timeout).await?;
    let rows = tasks.iter().map(|task| Task::of(task.clone()).row()).collect();
    Ok(Table { rows, tasks, ..Table::default() })
}
