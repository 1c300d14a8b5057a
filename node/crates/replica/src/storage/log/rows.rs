//! Which rows of `log.db` hold the log of each group.
//!
//! Every row gets a greater key than those before it, whatever its group, so a write only appends to the table. The rows of several groups
//! then share pages. Those that a compaction leaves behind are deleted later, in the order of their keys, when whole pages can go.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_raft::GroupId;
use tokio_rusqlite::rusqlite;

use crate::storage::{
    sqlite::{delete_rows, vacuum},
    transaction::{Database as _, Transaction},
};

/// What a row takes beside its payload.
const ROW_BYTES: u64 = 64;

/// Most bytes that one transaction deletes late: the log's thread reads every page that it deletes.
const SWEPT_BYTES_MAX: u64 = 2 << 20;

/// The same with one group. Only the archive of an earlier process leaves more at once.
const RETIRED_BYTES_MAX: u64 = 48 << 20;

/// Free pages are kept for the next entries, up to this much or this share of the logs. The share is what the largest step
/// of a compaction frees.
const FREE_BYTES_KEPT: u64 = 2 << 20;
const FREE_SHARE_KEPT: u64 = 4;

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

#[derive(Debug)]
pub(crate) struct Rows {
    /// For each group, the rows of the entries after its start.
    live: Vec<VecDeque<EntryRow>>,
    /// For each group, the rows up to its start that followers still need.
    archived: Vec<VecDeque<EntryRow>>,
    /// The other rows before the start of their group.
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

    /// The key of the entry that has so many others between the start and itself.
    pub(crate) fn key(&self, group: GroupId, after: u64) -> Option<i64> {
        Some(self.live[group.position()].get(usize::try_from(after).ok()?)?.key)
    }

    pub(crate) fn push(&mut self, group: GroupId, row: EntryRow) {
        self.live[group.position()].push_back(row);
        self.live_bytes += row.bytes();
    }

    /// The first rows of a group are no longer part of its log.
    pub(crate) fn retire(&mut self, group: GroupId, count: usize) {
        for row in self.live[group.position()].drain(..count) {
            self.archived[group.position()].push_back(row);
            self.live_bytes -= row.bytes();
        }
    }

    /// Only the newest of the retired rows of a group are still needed.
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

    /// The key of the entry that is so many before the start. The entry of the start itself is 0 before.
    pub(crate) fn archived_key(&self, group: GroupId, before: u64) -> Option<i64> {
        Some(self.archived[group.position()].iter().nth_back(usize::try_from(before).ok()?)?.key)
    }

    /// Deletes the rows of a group's log, except the first ones.
    pub(crate) fn truncate(&mut self, tx: &Transaction<'_>, group: GroupId, kept: usize) -> rusqlite::Result<()> {
        let gone = self.live[group.position()].split_off(kept);
        self.live_bytes -= gone.iter().map(|row| row.bytes()).sum::<u64>();
        delete_rows(tx, "entries", Vec::from_iter(gone.iter().map(|row| row.key)))
    }

    /// Deletes all rows of a group, because its start goes back.
    pub(crate) fn clear(&mut self, tx: &Transaction<'_>, group: GroupId) -> rusqlite::Result<()> {
        self.keep_archived(group, 0);
        let gone = Vec::from_iter(self.dead.extract_if(.., |_, (own, _)| *own == group));
        self.dead_bytes -= gone.iter().map(|(_, (_, bytes))| bytes).sum::<u64>();
        delete_rows(tx, "entries", Vec::from_iter(gone.into_iter().map(|(key, _)| key)))?;
        self.truncate(tx, group, 0)
    }

    /// Deletes the oldest dead rows if they take half as much as the logs. With one group, they do not wait.
    /// Returns whether the file has shrunk by much.
    pub(crate) fn sweep(&mut self, tx: &Transaction<'_>) -> rusqlite::Result<bool> {
        let left = match self.live.len() {
            1 => self.dead_bytes.saturating_sub(RETIRED_BYTES_MAX),
            _ if self.dead_bytes <= self.live_bytes / 2 => return Ok(false),
            _ => (self.live_bytes / 8 * 3).max(self.dead_bytes.saturating_sub(SWEPT_BYTES_MAX)),
        };
        let swept_bytes = self.dead_bytes.saturating_sub(left);
        let mut keys = Vec::new();
        while self.dead_bytes > left
            && let Some((key, (_, bytes))) = self.dead.pop_first()
        {
            self.dead_bytes -= bytes;
            keys.push(key);
        }
        delete_rows(tx, "entries", keys)?;
        Ok(swept_bytes > 0 && self.return_pages(tx, 2 * swept_bytes)? > FREE_BYTES_KEPT)
    }

    /// Gives the space of an archive back to the file system, and returns its bytes. A file of release 0.4.0 or earlier cannot do that.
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
