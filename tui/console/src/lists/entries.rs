//! The entries of the Raft log of one node, newest first. The node decides how much of them a user may see.

use std::sync::Arc;

use raftdeck_shared::{
    operations::roles::READERS,
    wire::{LogRangeReply, LogRangeRequest, LogRow},
};

use super::{
    declaration::{List, Scope},
    row::{Row, Table},
    source::{Answer, Api, Request},
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "entries",
    about: "entries of the Raft log of the node under the cursor",
    columns: &[("index", 0), ("term", 0), ("bytes", 1), ("contains", 0)],
    scope: Scope::Replica,
    read: Some(|api, request| Box::pin(read(api, request))),
    read_details: Some(|api, request| Box::pin(read_details(api, request))),
    roles: READERS,
    empty: "its log is empty",
    ..List::PLAIN
};

const PAGE_MAX: u64 = 100;

async fn range(api: &Api, request: &Request, from: u64, limit: u64) -> Result<LogRangeReply, String> {
    let node = &request.query.node;
    let (.., address) =
        request.nodes.iter().find(|(_, name, _)| name == node).ok_or_else(|| format!("{node} does not answer"))?;
    let message = LogRangeRequest { from, limit: limit as u32, with_payload: false };
    api.admin(
        (address, request.query.group),
        message,
        |mut admin, request| async move { admin.log_range(request).await },
    )
    .await
}

async fn read(api: Arc<Api>, request: Request) -> Answer {
    let LogRangeReply { first, last, .. } = range(&api, &request, u64::MAX, 1).await?;
    let newest = request.query.from.parse().unwrap_or(last).min(last);
    let oldest = newest.saturating_sub(PAGE_MAX - 1).max(first);
    let rows =
        if newest < oldest { Vec::new() } else { range(&api, &request, oldest, newest - oldest + 1).await?.rows };
    let (next, state) = ((oldest > first).then(|| (oldest - 1).to_string()), format!("its log has {first}..{last}"));
    Ok(Table { next, state, ..rows.iter().rev().map(row).collect() })
}

async fn read_details(api: Arc<Api>, request: Request) -> Answer {
    let index = request.query.from.parse()?;
    let entry = range(&api, &request, index, 1).await?.rows.pop().filter(|entry| entry.index == index);
    let entry = entry.ok_or_else(|| format!("the log of {} has no entry {index}", request.query.node))?;
    Ok([row(&entry).field("calls", entry.details.join("\n"))].into_iter().collect())
}

fn row(entry: &LogRow) -> Row {
    let row = Row::new(&entry.index).field("index", entry.index).toned("term", entry.term, Tone::Term(entry.term));
    row.field("bytes", entry.payload_bytes).field("contains", &*entry.summary)
}
