//! The most recent operator requests from the audit logs of all nodes, newest first.

use raftdeck_admin::audit::{
    self,
    rows::{Entry, REQUESTS_MAX},
};
use raftdeck_shared::operations::roles::READERS;

use super::{
    declaration::List,
    row::Table,
    source::{Answer, Reader},
};

pub(crate) const LIST: List = List {
    name: "audit",
    about: "what operators asked of the nodes",
    columns: audit::rows::COLUMNS,
    read: Some(|reader, _| Box::pin(read(reader, ""))),
    roles: READERS,
    ..List::DEFAULT
};

/// Reads the requests whose description contains `text`.
pub(super) async fn read(reader: Reader, text: &str) -> Answer {
    let read = audit::rows::latest(&reader, text).await?;
    let state = format!("the last {REQUESTS_MAX} requests; `raftdeck audit` finds older ones");
    Ok(Table { state, ..read.found.iter().map(Entry::row).collect() }.with_read_failures(&read.missing))
}
