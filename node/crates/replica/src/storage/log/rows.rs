//! Tracks which rows of `log.db` belong to each group's log.
//!
//! Every new row gets a higher key than all earlier rows, whatever its group, so writes only append to the table. As a
//! result, groups share pages. We therefore delete compacted rows later, in key order, when that frees whole pages.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_raft::GroupId;
use tokio_rusqlite::rusqlite;

use crate::storage::{
    sqlite::{delete_rows, vacuum},
    transaction::{Database as _, Transaction},
};

/// The overhead of a row, on top of its payload.
const ROW_BYTES: u64 = 64;

/// Maximum bytes of dead rows to delete per transaction, because the log thread reads every page that it deletes.
const SWEPT_BYTES_MAX: u64 = 2 << 20;

/// The same limit with a single group. Only an archive left by an earlier process can exceed it.
const SINGLE_GROUP_SWEPT_BYTES_MAX: u64 = 48 << 20;

/// We keep free pages for new entries, up to this size or this fraction of the logs. The fraction is what the largest
/// compaction step frees.
const FREE_BYTES_KEPT: u64 = 2 << 20;
const FREE_SHARE_KEPT: u64 = 4;

/// The key and size of an entry's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryRow {
    pub(crate) key: i64,
    pub(crate) payload_bytes: usize,
}

impl EntryRow {
    fn bytes(self) -> u64 {
        ROW_BYTES + self.payload_bytes as u64
    }
}

/// The rows of all groups. Compaction moves a row from `live` to `archived`, and from there to `dead`.
#[derive(Debug)]
pub(crate) struct Rows {
    /// For each group, the rows of the entries after its start.
    live: Vec<VecDeque<EntryRow>>,
    /// For each group, the rows up to its start that followers still need.
    archived: Vec<VecDeque<EntryRow>>,
    /// Compacted rows that nobody needs any more, waiting to be deleted.
    dead: BTreeMap<i64, (GroupId, u64)>,
    live_bytes: u64,
    dead_bytes: u64,
}

impl Rows {
    pub(crate) fn new(groups: usize) -> Rows {
        Rows {
            live: vec![VecDeque::new(); groups],
            archived: vec![VecDeque::new(); groups],
            dead: BTreeMap::new(),
            live_bytes: 0,
            dead_bytes: 0,
        }
    }

    pub(crate) fn has_several_groups(&self) -> bool {
        self.live.len() > 1
    }

    /// Returns the key of a group's entry at offset `after`. The first entry after the start has offset 0.
    pub(crate) fn key(&self, group: GroupId, after: u64) -> Option<i64> {
        Some(self.live[group.position()].get(usize::try_from(after).ok()?)?.key)
    }

    pub(crate) fn push(&mut self, group: GroupId, row: EntryRow) {
        self.live[group.position()].push_back(row);
        self.live_bytes += row.bytes();
    }

    /// Moves a group's first `count` rows from its log to its archive.
    pub(crate) fn archive(&mut self, group: GroupId, count: usize) {
        for row in self.live[group.position()].drain(..count) {
            self.archived[group.position()].push_back(row);
            self.live_bytes -= row.bytes();
        }
    }

    /// Keeps the newest `count` archived rows of a group, and marks the rest as dead.
    pub(crate) fn keep_archived(&mut self, group: GroupId, count: usize) {
        let archived = &mut self.archived[group.position()];
        for row in archived.drain(..archived.len().saturating_sub(count)) {
            self.dead.insert(row.key, (group, row.bytes()));
            self.dead_bytes += row.bytes();
        }
        if count == 0 {
            archived.shrink_to_fit();
        }
    }

    /// Returns the key of the archived entry that is `before` entries before the start. 0 is the start entry itself.
    pub(crate) fn archived_key(&self, group: GroupId, before: u64) -> Option<i64> {
        Some(self.archived[group.position()].iter().nth_back(usize::try_from(before).ok()?)?.key)
    }

    /// Returns how many of a group's rows are archived.
    pub(crate) fn archived_count(&self, group: GroupId) -> u64 {
        self.archived[group.position()].len() as u64
    }

    /// Records the new size of a group's row, which is live or archived.
    pub(crate) fn resize(&mut self, group: GroupId, row: EntryRow) {
        let position = |rows: &VecDeque<EntryRow>| rows.binary_search_by_key(&row.key, |other| other.key).ok();
        let live = &mut self.live[group.position()];
        let archived = &mut self.archived[group.position()];
        if let Some(position) = position(live) {
            self.live_bytes = self.live_bytes + row.bytes() - live[position].bytes();
            live[position] = row;
        } else if let Some(position) = position(archived) {
            archived[position] = row;
        }
    }

    /// Deletes the rows of a group's log, except for the first `kept`.
    pub(crate) fn truncate(&mut self, tx: &Transaction<'_>, group: GroupId, kept: usize) -> rusqlite::Result<()> {
        let removed = self.live[group.position()].split_off(kept);
        self.live_bytes -= removed.iter().map(|row| row.bytes()).sum::<u64>();
        delete_rows(tx, "entries", Vec::from_iter(removed.iter().map(|row| row.key)))
    }

    /// Deletes all rows of a group, because its start is moving backwards.
    pub(crate) fn clear(&mut self, tx: &Transaction<'_>, group: GroupId) -> rusqlite::Result<()> {
        self.keep_archived(group, 0);
        let removed = Vec::from_iter(self.dead.extract_if(.., |_, (own, _)| *own == group));
        self.dead_bytes -= removed.iter().map(|(_, (_, bytes))| bytes).sum::<u64>();
        delete_rows(tx, "entries", Vec::from_iter(removed.into_iter().map(|(key, _)| key)))?;
        self.truncate(tx, group, 0)
    }

    /// Deletes the oldest dead rows once they take half as much space as the logs, or immediately with a single group.
    /// Returns whether the file has shrunk significantly.
    pub(crate) fn sweep(&mut self, tx: &Transaction<'_>) -> rusqlite::Result<bool> {
        // `dead_bytes_max` is how many dead bytes may remain. With several groups, we aim for 3/8 of the size of the
        // logs, somewhat below the threshold of one half.
        let dead_bytes_max = match self.live.len() {
            1 => self.dead_bytes.saturating_sub(SINGLE_GROUP_SWEPT_BYTES_MAX),
            _ if self.dead_bytes <= self.live_bytes / 2 => return Ok(false),
            _ => (self.live_bytes / 8 * 3).max(self.dead_bytes.saturating_sub(SWEPT_BYTES_MAX)),
        };
        let swept_bytes = self.dead_bytes.saturating_sub(dead_bytes_max);
        let mut keys = Vec::new();
        while self.dead_bytes > dead_bytes_max
            && let Some((key, (_, bytes))) = self.dead.pop_first()
        {
            self.dead_bytes -= bytes;
            keys.push(key);
        }
        delete_rows(tx, "entries", keys)?;
        if swept_bytes == 0 {
            return Ok(false);
        }
        let freed_bytes = self.return_pages(tx, 2 * swept_bytes)?;
        Ok(freed_bytes > FREE_BYTES_KEPT)
    }

    /// Returns surplus free pages to the file system, and reports how many bytes that freed. A file from release 0.4.0
    /// or earlier cannot shrink.
    fn return_pages(&self, tx: &Transaction<'_>, bytes_max: u64) -> rusqlite::Result<u64> {
        let page_bytes = u64::from(tx.value::<u32>("pragma page_size")?);
        let free_pages = || tx.value::<u32>("pragma freelist_count").map(u64::from);
        let free_bytes = free_pages()? * page_bytes;
        let surplus = free_bytes.saturating_sub((self.live_bytes / FREE_SHARE_KEPT).max(FREE_BYTES_KEPT));
        let pages = surplus.min(bytes_max) / page_bytes;
        if pages == 0 {
            return Ok(0);
        }
        vacuum(tx, pages.cast_signed())?;
        Ok(free_bytes.saturating_sub(free_pages()? * page_bytes))
    }
}
