//! The jobs that limits and keys hold back, and those that they wait for.

use raftdeck_admin::read::limits;
use raftdeck_shared::operations::roles::READERS_OF_JOBS;

use super::{
    declaration::{Does, List},
    row::Table,
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "throttled",
    about: "jobs that limits and keys hold back",
    view: "flow",
    columns: limits::THROTTLED_COLUMNS,
    read: Some(|reader, request| Box::pin(read(reader, request))),
    roles: READERS_OF_JOBS,
    empty: "no limit holds a job back",
    open: Some(Does::JobsOfRow),
    ..List::PLAIN
};

async fn read(reader: Reader, _: Request) -> Answer {
    let read = limits::read(&reader).await?;
    Ok(Table::from_iter(read.found.waits.iter().map(limits::wait_row)).without(&read.missing))
}
