//! Writes the log, term and vote of each group to `log.db`, and keeps the *mark* up to date. The mark is a small file
//! that records how far the log must reach, so that startup notices lost entries.
//!
//! Invariants:
//! - [`LogStore::append`] returns once everything it was given is on disk. It uses one transaction for any number of
//!   writes and groups. It also writes the mark, and syncs it if the term, vote or damage changed;
//! - the stored log consists of a start and the entries after it, without gaps. Compacted rows may remain for a while
//!   (see `rows`).
//!
//! After a compaction, the start keeps the hash chain of the last removed entry, so that the following entries still
//! match. After a snapshot, a new chain begins.

use std::{ops::RangeInclusive, sync::Arc};

use raftdeck_raft::{Damage, Entry, GroupId, HardState, Index, LogStart, Term, Write, WriteSeq};
use tokio_rusqlite::{params, rusqlite::Connection};

use super::{
    mark::{DurableWatermark, LogEnd},
    read::{ChainedStart, FORMAT, LogRead, Owner, hard_checksum, packed_index, read_by_key, signed, upgrade},
    rows::{EntryRow, Rows},
};
use crate::storage::{
    LOG,
    checksum::{Chain, RawEntry, membership_bytes},
    error::StorageError,
    transaction::{Database, Transaction},
};

/// The log of a group as found on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedLog {
    /// The id of the data directory. A node that starts as a new member gets a new one.
    pub storage_id: String,
    /// Term, vote and damage.
    pub hard: HardState,
    pub start: LogStart,
    /// All entries after the start.
    pub entries: Vec<Entry>,
    /// True if the node is a new member, which belongs to no group until an entry adds it.
    pub joins: bool,
}

/// Where the stored log begins and ends.
#[derive(Clone, Debug)]
struct StoredLog {
    beginning: ChainedStart,
    /// The end of the log, as recorded in the mark.
    end: LogEnd,
}

impl StoredLog {
    /// The number of entries up to an index.
    fn count_to(&self, index: Index) -> usize {
        usize::try_from(index.0 - self.beginning.start.index.0).expect("the entries are in memory")
    }
}

/// The open logs of all groups.
#[derive(Debug)]
pub struct LogStore {
    mark: Arc<DurableWatermark>,
    /// For each group, as of the last transaction.
    stored: Vec<StoredLog>,
    rows: Rows,
}

impl LogStore {
    /// Creates a store that continues the logs that were read.
    pub(crate) fn resume(mark: DurableWatermark, reads: &[LogRead]) -> LogStore {
        let stored = reads.iter().map(|read| {
            let end = LogEnd { hard: read.hard.unwrap_or_default(), ..read.end() };
            StoredLog { beginning: read.beginning.clone(), end }
        });
        let mut rows = Rows::new(reads.len());
        for (group, read) in GroupId::all(reads.len()).zip(reads) {
            read.rows.iter().for_each(|row| rows.push(group, *row));
            rows.archive(group, read.rows.len() - read.entries.len());
            rows.keep_archived(group, 0);
        }
        LogStore { mark: Arc::new(mark), stored: stored.collect(), rows }
    }

    /// Writes each group's initial log to a file with empty tables, in one transaction, and then writes the mark.
    pub(crate) fn begin<'a>(
        conn: &mut Connection,
        mark: DurableWatermark,
        owner: &Owner,
        logs: impl ExactSizeIterator<Item = (ChainedStart, &'a [Entry], HardState)>,
    ) -> Result<LogStore, StorageError> {
        let error = StorageError::sqlite(LOG);
        let mut rows = Rows::new(logs.len());
        upgrade(conn, logs.len())?;
        let tx = Transaction::begin(conn).map_err(&error)?;
        let Owner { identity, storage_id, joins, instead_of } = owner;
        tx.execute(
            "insert into identity (one, format, cluster_id, node, storage_id, joins, instead_of, crc)
             values (1, ?, ?, ?, ?, ?, ?, ?)",
            params![
                FORMAT,
                identity.cluster_id,
                signed(identity.node.0),
                storage_id,
                joins,
                instead_of,
                owner.checksum(FORMAT)
            ],
        )
        .map_err(&error)?;
        let mut stored = Vec::new();
        for (group, (beginning, entries, hard)) in (1..).map(GroupId).zip(logs) {
            if beginning.start.index > Index(0) {
                write_beginning(&tx, group, &beginning)?;
            }
            let end =
                entries.iter().try_fold(beginning.end(), |end, entry| insert(&tx, &mut rows, group, end, entry))?;
            write_hard(&tx, group, hard)?;
            stored.push(StoredLog { beginning, end: LogEnd { hard, ..end } });
        }
        tx.commit().map_err(&error)?;
        let store = LogStore { mark: Arc::new(mark), stored, rows };
        store.set_mark()?;
        Ok(store)
    }

    fn ends(&self) -> Vec<LogEnd> {
        self.stored.iter().map(|stored| stored.end).collect()
    }

    /// Writes the mark for what is stored. Durable when it returns.
    pub(crate) fn set_mark(&self) -> Result<(), StorageError> {
        self.mark.set(&self.ends())?;
        self.mark.sync()
    }

    /// The mark, to be synced by another thread.
    #[must_use]
    pub fn mark(&self) -> Arc<DurableWatermark> {
        Arc::clone(&self.mark)
    }

    /// Like [`LogStore::append_groups`], for the first group alone. Returns the number of the last write.
    ///
    /// # Errors
    /// See [`LogStore::append_groups`].
    pub fn append(&mut self, conn: &mut Connection, writes: &[Write]) -> Result<WriteSeq, StorageError> {
        self.append_groups(conn, &[(GroupId::FIRST, writes)]).map(|()| writes[writes.len() - 1].seq)
    }

    /// Makes the writes of different groups durable in one transaction, in their order.
    ///
    /// # Errors
    /// The disk failed. It is then unknown what is on the disk, so the process must end.
    pub fn append_groups(
        &mut self,
        conn: &mut Connection,
        batch: &[(GroupId, impl AsRef<[Write]>)],
    ) -> Result<(), StorageError> {
        let error = StorageError::sqlite(LOG);
        self.lower_mark(conn, batch)?;
        let tx = Transaction::begin(conn).map_err(&error)?;
        // `has_hard_state_changed` is set if any term, vote or damage changes. Only then do we wait for the mark to be synced.
        let mut has_hard_state_changed = false;
        for (group, writes) in batch {
            let current = &mut self.stored[group.position()];
            let before = current.end.hard;
            writes.as_ref().iter().try_for_each(|write| apply_write(&tx, &mut self.rows, *group, current, write))?;
            has_hard_state_changed |= current.end.hard != before;
        }
        let has_shrunk = self.rows.sweep(&tx).map_err(&error)?;
        tx.commit().map_err(&error)?;
        self.mark.set(&self.ends())?;
        if has_hard_state_changed {
            self.mark.sync()?;
        }
        if has_shrunk {
            // The moved pages went through the write-ahead log. Truncate it, or it would keep that size.
            conn.query_row("pragma wal_checkpoint(truncate)", [], |_| Ok(())).map_err(&error)?;
        }
        Ok(())
    }

    /// Reads entries for a follower, including archived ones. Returns `None` if any is gone or unreadable, in which
    /// case the follower gets a snapshot.
    pub fn read(&self, conn: &Connection, group: GroupId, indexes: &RangeInclusive<Index>) -> Option<Vec<Entry>> {
        let start = self.stored[group.position()].beginning.start.index.0;
        let read = |index: u64| {
            // Entries up to the start of the log are in the archive.
            let key = match start.checked_sub(index) {
                Some(before) => self.rows.archived_key(group, before)?,
                None => self.rows.key(group, index - start - 1)?,
            };
            read_by_key(conn, group, Index(index), key)
        };
        (indexes.start().0..=indexes.end().0).map(read).collect()
    }

    /// Lowers the mark of each group from which this batch removes entries. The mark moves to the last entry that
    /// stays, or to the old start if a snapshot may replace all entries.
    fn lower_mark(&self, conn: &Connection, batch: &[(GroupId, impl AsRef<[Write]>)]) -> Result<(), StorageError> {
        let mut lowered = None;
        for (group, writes) in batch {
            let stored = &self.stored[group.position()];
            let writes = writes.as_ref();
            let lowest = writes.iter().map(|w| w.from).min().expect("an append of no writes");
            if lowest <= stored.end.last {
                let moves_start = writes.iter().any(|w| w.start.is_some());
                let kept = if moves_start {
                    stored.beginning.end()
                } else {
                    end_at(conn, &self.rows, *group, stored, lowest.prev())?
                };
                lowered.get_or_insert_with(|| self.ends())[group.position()] = LogEnd { hard: stored.end.hard, ..kept };
            }
        }
        let Some(ends) = lowered else { return Ok(()) };
        self.mark.set(&ends)?;
        self.mark.sync()
    }

    /// Deletes the log of a group whose replica has moved away. The term and vote are kept, and returned.
    ///
    /// The replica counts as damaged from now on, and does not vote until a leader has resynced it. A deletion
    /// therefore cannot lose a committed entry, even if this node is wrong about the move.
    ///
    /// # Errors
    /// The disk failed: the process must end.
    pub fn delete_group(&mut self, conn: &mut Connection, group: GroupId) -> Result<HardState, StorageError> {
        let error = StorageError::sqlite(LOG);
        let LogEnd { last, hard, .. } = self.stored[group.position()].end;
        let until = hard.damage.map_or(last, |damage| damage.until.max(last));
        let term = hard.damage.map_or(hard.term, |damage| damage.term.max(hard.term));
        let hard = HardState { damage: (until > Index(0)).then_some(Damage { until, term }), ..hard };
        self.stored[group.position()] =
            StoredLog { beginning: ChainedStart::default(), end: LogEnd { hard, ..LogEnd::default() } };
        self.set_mark()?;
        let tx = Transaction::begin(conn).map_err(&error)?;
        self.rows.clear(&tx, group).map_err(&error)?;
        write_beginning(&tx, group, &ChainedStart::default())?;
        write_hard(&tx, group, hard)?;
        tx.commit().map_err(&error)?;
        Ok(hard)
    }
}

/// Executes one write inside a transaction.
fn apply_write(
    tx: &Transaction<'_>,
    rows: &mut Rows,
    group: GroupId,
    current: &mut StoredLog,
    write: &Write,
) -> Result<(), StorageError> {
    // Apply the parts in order: move the start, truncate replaced entries, append new ones, and store the term and
    // vote.
    if let Some(start) = &write.start {
        move_start(tx, rows, group, current, start, write.from)?;
        rows.keep_archived(group, write.archived);
    }
    if write.from <= current.end.last {
        let kept = end_at(tx, rows, group, current, write.from.prev())?;
        rows.truncate(tx, group, current.count_to(kept.last)).map_err(StorageError::sqlite(LOG))?;
        current.end = LogEnd { hard: current.end.hard, ..kept };
    }
    for entry in &write.entries {
        current.end = insert(tx, rows, group, current.end, entry)?;
    }
    if write.hard != current.end.hard {
        write_hard(tx, group, write.hard)?;
        current.end.hard = write.hard;
    }
    Ok(())
}

/// Moves the start of the stored log: after a compaction, or to the end of a snapshot.
fn move_start(
    tx: &Transaction<'_>,
    rows: &mut Rows,
    group: GroupId,
    current: &mut StoredLog,
    start: &LogStart,
    from: Index,
) -> Result<(), StorageError> {
    let LogStart { index, term, .. } = *start;
    assert!(index >= current.beginning.start.index, "the start of the log would move back to {index}");
    // If the log has the new start entry, keep the entries after it and continue the hash chain. Otherwise a snapshot
    // replaces the whole log.
    let known = find_end(tx, rows, group, current, index)?.filter(|known| known.last_term == term);
    current.beginning = match known {
        Some(known) => {
            rows.archive(group, current.count_to(index));
            ChainedStart { start: start.clone(), chain: known.chain }
        }
        None => {
            assert_eq!(from, index.next(), "a snapshot that the log does not contain replaces the whole log");
            rows.truncate(tx, group, 0).map_err(StorageError::sqlite(LOG))?;
            let beginning = ChainedStart::after(start.clone());
            current.end = LogEnd { hard: current.end.hard, ..beginning.end() };
            beginning
        }
    };
    write_beginning(tx, group, &current.beginning)
}

/// Returns what the mark would record if the log ended at `index`.
fn end_at(
    db: &impl Database,
    rows: &Rows,
    group: GroupId,
    stored: &StoredLog,
    index: Index,
) -> Result<LogEnd, StorageError> {
    let missing = || StorageError::Corrupt(format!("entry {index} is missing"));
    find_end(db, rows, group, stored, index)?.ok_or_else(missing)
}

/// Like [`end_at`], but returns `None` if the log has no entry at `index`.
fn find_end(
    db: &impl Database,
    rows: &Rows,
    group: GroupId,
    stored: &StoredLog,
    index: Index,
) -> Result<Option<LogEnd>, StorageError> {
    if index == stored.beginning.start.index {
        return Ok(Some(stored.beginning.end()));
    }
    let Some(key) = rows.key(group, index.0.wrapping_sub(stored.beginning.start.index.next().0)) else {
        return Ok(None);
    };
    let row: Option<(i64, Vec<u8>)> = db
        .first_row("select term, chain from entries where key = ?", [key], |row| row.try_into())
        .map_err(StorageError::sqlite(LOG))?;
    let Some((term, chain)) = row else { return Ok(None) };
    let chain = <[u8; 16]>::try_from(chain)
        .map_err(|_| StorageError::Corrupt(format!("the chain of entry {index} has the wrong length")))?;
    let hard = HardState::default();
    Ok(Some(LogEnd { last: index, last_term: Term(term.cast_unsigned()), chain: Chain(chain), hard }))
}

/// Appends an entry to a log that ends at `current`, and returns the new end.
fn insert(
    tx: &Transaction<'_>,
    rows: &mut Rows,
    group: GroupId,
    current: LogEnd,
    entry: &Entry,
) -> Result<LogEnd, StorageError> {
    assert_eq!(entry.index, current.last.next(), "a write leaves a gap in the stored log");
    let raw = RawEntry::from(entry);
    let chain = current.chain.extended(&raw);
    let packed = packed_index(group, raw.index);
    // With several groups, SQLite assigns the next key, so that all groups append to the end of the table.
    let sql = if rows.has_several_groups() {
        "insert into entries (place, term, kind, payload, crc, chain) values (?, ?, ?, ?, ?, ?)"
    } else {
        "insert into entries (key, term, kind, payload, crc, chain) values (?, ?, ?, ?, ?, ?)"
    };
    let row = params![packed, signed(raw.term.0), raw.kind, &*raw.payload, raw.checksum(group.0), &chain.0[..]];
    let key = tx.with_statement(sql, |insert| insert.insert(row)).map_err(StorageError::sqlite(LOG))?;
    rows.push(group, EntryRow { key, payload_bytes: raw.payload.len() });
    Ok(LogEnd { last: entry.index, last_term: entry.term, chain, hard: current.hard })
}

fn write_beginning(tx: &Transaction<'_>, group: GroupId, beginning: &ChainedStart) -> Result<(), StorageError> {
    let ChainedStart { start: LogStart { index, term, membership }, chain } = beginning;
    let checksum = beginning.checksum(group);
    let membership = membership_bytes(membership);
    let row = params![signed(group.0), signed(index.0), signed(term.0), &chain.0[..], membership, checksum];
    tx.execute("insert or replace into starts values (?, ?, ?, ?, ?, ?)", row).map_err(StorageError::sqlite(LOG))
}

fn write_hard(tx: &Transaction<'_>, group: GroupId, hard: HardState) -> Result<(), StorageError> {
    let HardState { term, voted_for, damage } = hard;
    let vote = voted_for.map_or(0, |n| n.0);
    let Damage { until, term: damage_term } = damage.unwrap_or(Damage { until: Index(0), term: Term(0) });
    let checksum = hard_checksum(group, hard).into();
    let row = [signed(group.0), signed(term.0), signed(vote), checksum, signed(until.0), signed(damage_term.0)];
    tx.execute(
        "insert or replace into hard (grp, term, voted_for, crc, damage_until, damage_term) values (?, ?, ?, ?, ?, ?)",
        row,
    )
    .map_err(StorageError::sqlite(LOG))
}
