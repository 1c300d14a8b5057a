//! The tasks that workers have declared.

use raftdeck_admin::workers::tasks::Tasks;

use super::{
    declaration::{Arity, List, ListAction, Operation, bind},
    source::read_resource,
};

pub(crate) const LIST: List = List {
    name: "tasks",
    about: "declared tasks with their options and arguments",
    view: "flow",
    read: Some(|reader, _| Box::pin(read_resource(Tasks {}, reader))),
    empty: "no worker has declared a task",
    actions: &[
        bind(&["D"], "forget-task", "delete the declaration", ListAction::Apply(Operation::new("forget", Arity::Each))),
        bind(&["m"], "jobs-of-task", "the jobs of the task", ListAction::JobsOfRow),
    ],
    ..List::for_resource::<Tasks>()
};
