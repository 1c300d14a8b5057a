//! The entries of one node's Raft log, newest first. The node decides how much of them the user may see.

use raftdeck_admin::nodes::entries::{self, Entries, Entry};

use super::{
    declaration::{List, Scope},
    row::Table,
    source::{Answer, Reader, Request},
};

pub(crate) const LIST: List = List {
    name: "entries",
    about: "entries of the Raft log of the node under the cursor",
    scope: Scope::Replica,
    read: Some(|reader, request| Box::pin(read(reader, request))),
    read_details: Some(|reader, request| Box::pin(read_details(reader, request))),
    empty: "its log is empty",
    ..List::for_resource::<Entries>()
};

/// Reads a page of entries, going back from the index in `from`, or from the end of the log if `from` is empty.
async fn read(reader: Reader, request: Request) -> Answer {
    let newest = request.query.from.parse().unwrap_or(u64::MAX);
    let log = entries::read(&reader, &request.query.node, request.query.group, newest, entries::PAGE_MAX).await?;
    // The next page starts just before the oldest entry on this one, unless that is the log's first entry.
    let next = log.rows.last().filter(|oldest| oldest.index > log.first).map(|oldest| (oldest.index - 1).to_string());
    Ok(Table {
        next,
        state: format!("its log has {}..{}", log.first, log.last),
        ..log.rows.iter().map(|entry| Entry::of(entry).row()).collect()
    })
}

async fn read_details(reader: Reader, request: Request) -> Answer {
    let index = request.query.from.parse()?;
    let entry = entries::read(&reader, &request.query.node, request.query.group, index, 1)
        .await?
        .rows
        .pop()
        .filter(|entry| entry.index == index);
    let entry = entry.ok_or_else(|| format!("the log of {} has no entry {index}", request.query.node))?;
    Ok([Entry::of(&entry).row().field("calls", entry.details.join("\n"))].into_iter().collect())
}
