//! The queues that have limits.

use raftdeck_admin::queues::limits::Limits;

use super::{
    declaration::{Arity, Does, FormSpec, List, Operation, Word, column, on},
    source::read_resource,
};

pub(crate) const LIST: List = List {
    name: "limits",
    about: "limits of queues",
    view: "flow",
    columns: &[
        column("queue", 0),
        column("running", 0),
        column("rate", 0),
        column("running-per-key", 1),
        column("rate-per-key", 2),
        column("waiting", 0),
        column("max-wait", 1),
    ],
    read: Some(|reader, _| Box::pin(read_resource(Limits {}, reader))),
    empty: "none (A sets one)",
    actions: &[
        on(&["e"], "edit-limit", "change the limits of the queue", Does::Form(&FormSpec { edits: true, ..SET })),
        on(&["A"], "add-limit", "limit another queue", Does::Form(&SET)),
        on(&["D"], "remove-limit", "remove the limits of the queue", Does::Apply(Operation::new("limit", Arity::Each))),
    ],
    ..List::of::<Limits>()
};

const SET: FormSpec = FormSpec::new("Limits of a queue", "limit _", &[("queue", Word::Name)]);
