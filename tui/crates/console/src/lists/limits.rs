//! The queues that have limits.

use raftdeck_admin::queues::limits::Limits;

use super::{
    declaration::{Arity, FieldKind, FormSpec, List, ListAction, Operation, bind, column},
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
        bind(
            &["e"],
            "edit-limit",
            "change the limits of the queue",
            ListAction::Form(&FormSpec { edits: true, ..SET }),
        ),
        bind(&["A"], "add-limit", "limit another queue", ListAction::Form(&SET)),
        bind(
            &["D"],
            "remove-limit",
            "remove the limits of the queue",
            ListAction::Apply(Operation::new("limit", Arity::Each)),
        ),
    ],
    ..List::for_resource::<Limits>()
};

const SET: FormSpec = FormSpec::new("Limits of a queue", "limit _", &[("queue", FieldKind::Name)]);
