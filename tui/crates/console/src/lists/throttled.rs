//! The jobs that limits and keys hold back, and those that they wait for.

use raftdeck_admin::queues::limit_rows;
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
    columns: limit_rows::THROTTLED_COLUMNS,
    read: Some(|reader, request| Box::pin(read(reader, request))),
    roles: READERS_OF_JOBS,
    empty: "no limit holds a job back",
    open: Some(Does::JobsOfRow),
    ..List::PLAIN
};

async fn read(reader: Reader, _: Request) -> Answer {
    let read = limit_rows::read(&reader).await?;
    Ok(Table::from_iter(read.found.waits.iter().map(limit_rows::wait_row)).without(&read.missing))
}
