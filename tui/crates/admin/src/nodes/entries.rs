//! The entries of the Raft log of one node. The node decides how much of them a user may see.

use raftdeck_shared::{
    ids::GroupId,
    wire::{LogRangeReply, LogRangeRequest, LogRow},
};
use raftdeck_text::tone::Tone;
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    list::{reader::Reader, row::Row, table::Columns},
};

pub const COLUMNS: Columns = &[("index", 0), ("term", 0), ("bytes", 1), ("contains", 0)];

pub const PAGE_MAX: u64 = 100;

/// Reads at most `count` entries up to the index `newest`, and returns the newest first.
pub async fn read(
    reader: &Reader,
    node: &str,
    group: Option<GroupId>,
    newest: u64,
    count: u64,
) -> Result<LogRangeReply, Failure> {
    let node = reader.snapshot().await?.node(node)?;
    if !node.answers() {
        return Err(format!("{} does not answer", node.name).into());
    }
    let range = |from: u64, limit: u64| {
        let message = LogRangeRequest { from, limit: limit as u32, with_payload: false };
        reader.admin((&node.api, group), message, |mut admin, request| async move { admin.log_range(request).await })
    };
    let mut log = range(u64::MAX, 1).await?;
    let newest = newest.min(log.last);
    let oldest = (newest + 1).saturating_sub(count).max(log.first);
    log.rows = if newest < oldest { Vec::new() } else { range(oldest, newest - oldest + 1).await?.rows };
    log.rows.reverse();
    Ok(log)
}

pub fn to_json(entry: &LogRow) -> Value {
    json!({ "index": entry.index, "term": entry.term, "bytes": entry.payload_bytes, "contains": entry.summary })
}

pub fn row(entry: &LogRow) -> Row {
    let row = Row::new(&entry.index).field("index", entry.index).toned("term", entry.term, Tone::Term(entry.term));
    row.field("bytes", entry.payload_bytes).field("contains", &*entry.summary)
}
