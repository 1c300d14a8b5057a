//! `entries`: lists one node's Raft log. The node decides how much of it the user may see.

use clap::Args;
use raftdeck_shared::{
    ids::GroupId,
    wire::{LogRangeReply, LogRangeRequest, LogRow},
};
use raftdeck_text::tone::Tone;
use serde::Serialize;

use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, column},
};

/// Maximum number of entries per page.
pub const PAGE_MAX: u64 = 100;

#[derive(Clone, Debug, Args)]
pub struct Entries {
    /// Name of the node [default: the leader]
    node: Option<String>,
    /// Only entries before this index, for the next page
    #[arg(long, value_name = "INDEX")]
    before: Option<u64>,
}

impl Resource for Entries {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = &[column("index", 0), column("term", 0), column("bytes", 1), column("contains", 0)];
    const JSON_FIELD: Option<&str> = Some("entries");
    type Report = Vec<Entry>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Entry>>, Failure> {
        let group = reader.target.group;
        let node = match &self.node {
            Some(node) => node,
            None => &reader.snapshot().await?.server(group.unwrap_or(GroupId::FIRST))?.name,
        };
        let newest = self.before.map_or(u64::MAX, |before| before.saturating_sub(1));
        let log = read(reader, node, group, newest, PAGE_MAX).await?;
        Ok(Partial::complete(log.rows.iter().map(Entry::of).collect()))
    }

    fn rows(entries: &Self::Report) -> Vec<Row> {
        entries.iter().map(Entry::row).collect()
    }
}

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
    // The first request only serves to find the log's first and last index, to which we clamp the range.
    let mut log = range(u64::MAX, 1).await?;
    let newest = newest.min(log.last);
    let oldest = (newest + 1).saturating_sub(count).max(log.first);
    log.rows = if newest < oldest { Vec::new() } else { range(oldest, newest - oldest + 1).await?.rows };
    log.rows.reverse();
    Ok(log)
}

#[derive(Debug, Serialize)]
pub struct Entry {
    index: u64,
    term: u64,
    bytes: u64,
    contains: String,
}

impl Entry {
    pub fn of(entry: &LogRow) -> Entry {
        Entry { index: entry.index, term: entry.term, bytes: entry.payload_bytes, contains: entry.summary.clone() }
    }

    pub fn row(&self) -> Row {
        let row = Row::new(&self.index).field("index", self.index).toned("term", self.term, Tone::Term(self.term));
        row.field("bytes", self.bytes).field("contains", &*self.contains)
    }
}
