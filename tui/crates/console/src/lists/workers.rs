//! The workers that have registered.

use raftdeck_admin::workers::list::Workers;

use super::{
    declaration::{Arity, List, ListAction, Operation, bind, column},
    source::read_resource,
};

pub(crate) const LIST: List = List {
    name: "workers",
    about: "workers with their handlers and labels",
    view: "flow",
    columns: &[
        column("worker", 0),
        column("state", 0),
        column("running", 0),
        column("seen", 2),
        column("labels", 3),
        column("handlers", 1),
    ],
    read: Some(|reader, _| Box::pin(read_resource(Workers {}, reader))),
    empty: "none registered; the nodes run jobs themselves",
    actions: &[
        bind(
            &["P"],
            "quiet",
            "give the worker no new jobs, or jobs again",
            ListAction::Apply(Operation::new("quiet", Arity::Each)),
        ),
        bind(&["m"], "jobs-of-worker", "the jobs that the worker runs", ListAction::JobsOfRow),
    ],
    ..List::for_resource::<Workers>()
};
