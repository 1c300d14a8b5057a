//! The queues that have limits.

use raftdeck_admin::queues::limit_rows;
use raftdeck_shared::operations::roles::READERS_OF_JOBS;

use super::{
    declaration::{Arity, Does, FormSpec, List, Operation, Word, on},
    row::Table,
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "limits",
    about: "limits of queues",
    view: "flow",
    columns: &[
        ("queue", 0),
        ("running", 0),
        ("rate", 0),
        ("running-per-key", 1),
        ("rate-per-key", 2),
        ("waiting", 0),
        ("max-wait", 1),
    ],
    read: Some(|reader, request| Box::pin(read(reader, request))),
    roles: READERS_OF_JOBS,
    empty: "none (A sets one)",
    actions: &[
        on(&["e"], "edit-limit", "change the limits of the queue", Does::Form(&FormSpec { edits: true, ..SET })),
        on(&["A"], "add-limit", "limit another queue", Does::Form(&SET)),
        on(&["D"], "remove-limit", "remove the limits of the queue", Does::Apply(Operation::new("limit", Arity::Each))),
    ],
    ..List::PLAIN
};

const SET: FormSpec = FormSpec::new("Limits of a queue", "limit _", &[("queue", Word::Name)]);

async fn read(reader: Reader, _: Request) -> Answer {
    let read = limit_rows::read(&reader).await?;
    Ok(Table::from_iter(read.found.queues.iter().map(limit_rows::limits_row)).without(&read.missing))
}
