//! The workers that have registered.

use raftdeck_admin::workers;
use raftdeck_shared::operations::roles::READERS_OF_JOBS;
use raftdeck_text::now_ms;

use super::{
    declaration::{Arity, Does, List, Operation, on},
    row::Table,
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "workers",
    about: "workers with their handlers and labels",
    view: "flow",
    columns: &[("worker", 0), ("state", 0), ("running", 0), ("seen", 2), ("labels", 3), ("handlers", 1)],
    read: Some(|reader, request| Box::pin(read(reader, request))),
    roles: READERS_OF_JOBS,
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
    ..List::PLAIN
};

async fn read(reader: Reader, _: Request) -> Answer {
    let read = workers::rows::read(&reader).await?;
    Ok(Table::from_iter(read.found.workers.iter().map(|worker| workers::rows::worker_row(worker, now_ms())))
        .without(&read.missing))
}
