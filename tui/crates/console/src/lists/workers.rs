//! The workers that have registered.

use raftdeck_admin::workers::list::Workers;

use super::{
    declaration::{Arity, Does, List, Operation, column, on},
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
        on(
            &["P"],
            "quiet",
            "give the worker no new jobs, or jobs again",
            Does::Apply(Operation::new("quiet", Arity::Each)),
        ),
        on(&["m"], "jobs-of-worker", "the jobs that the worker runs", Does::JobsOfRow),
    ],
    ..List::of::<Workers>()
};
