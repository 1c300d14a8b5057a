//! Writes the log, term and vote of each group to `log.db`, and keeps the *mark* up to date. The mark is a small file
//! that records how far the log must reach, so that startup notices lost entries.
//!
//! Invariants:
//! - [`LogStore::append`] returns once everything it was given is on disk. It uses one transaction for any number of
//!   writes and groups. It also writes the mark, and syncs it if the term, vote or damage changed;
//! - the stored log consists of a start and the entries after it, without gaps. Compacted rows may remain for a while
//!   (see `rows`);
//! - a large batch is flushed in a segment, and its transaction is not (see `segments::frames`). Such a batch
//!   only appends and compacts: a vote or a truncation is always flushed in `log.db`;
//! - a compacted entry keeps its claim on a segment until the compaction is flushed.
//!
//! After a compaction, the start keeps the hash chain of the last removed entry, so that the following entries still
//! match. After a snapshot, a new chain begins.

use std::{ops::RangeInclusive, sync::Arc};

use raftdeck_raft::{Damage, Entry, GroupId, HardState, Index, LogStart, Write, WriteSeq};
use tokio_rusqlite::{params, rusqlite::Connection};

use super::{
    mark::{DurableWatermark, LogEnd},
    read::{ChainedStart, FORMAT, LogRead, Owner, read_by_key, signed, upgrade},
    rows::{EntryRow, Rows},
    write::{RowWriter, StoredLog, end_at, insert, insert_reference, write_beginning, write_hard},
};
use crate::storage::{
    LOG,
    checksum::RawEntry,
    error::StorageError,
    files::Files,
    segments::{
        MOVED_BYTES_MAX, Segments,
        frames::{Appender, Cursor, Frame, Header},
    },
    sqlite::set_synchronous,
    transaction::Transaction,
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

/// The open logs of all groups.
#[derive(Debug)]
pub struct LogStore {
    mark: Arc<DurableWatermark>,
    /// For each group, as of the last transaction.
    stored: Vec<StoredLog>,
    rows: Rows,
    appender: Appender,
    /// Whether SQLite flushes its commits. If not, a power cut may lose the last transactions.
    flushes: bool,
}

impl LogStore {
    fn new(
        files: &dyn Files,
        mark: DurableWatermark,
        owner: &Owner,
        stored: Vec<StoredLog>,
        rows: Rows,
    ) -> Result<LogStore, StorageError> {
        let segments = Segments::open(files, stored.len())?;
        let appender =
            Appender { files: files.directory(), segments, storage_id: owner.storage_id.clone(), cursor: None };
        Ok(LogStore { mark: Arc::new(mark), stored, rows, appender, flushes: true })
    }

    /// Creates a store that continues the logs that were read. Gives the replayed entries their rows.
    pub(crate) fn resume(
        conn: &mut Connection,
        files: &dyn Files,
        mark: DurableWatermark,
        owner: &Owner,
        reads: &[LogRead],
    ) -> Result<LogStore, StorageError> {
        let stored = reads.iter().map(|read| {
            let end = LogEnd { hard: read.hard.unwrap_or_default(), ..read.end() };
            StoredLog { beginning: read.beginning.clone(), end }
        });
        let mut store = LogStore::new(files, mark, owner, stored.collect(), Rows::new(reads.len()))?;
        for (group, read) in GroupId::all(reads.len()).zip(reads) {
            read.rows.iter().for_each(|row| store.rows.push(group, *row));
            store.rows.archive(group, read.compacted_rows());
            store.rows.keep_archived(group, 0);
            for (index, place) in &read.places {
                store.appender.segments.claim_entry(group, *index, *place);
            }
        }
        store.appender.cursor = reads[0].cursor;
        if store.appender.open_segment().is_some() {
            let replayed = Vec::from_iter(reads.iter().flat_map(|read| read.replayed.iter().copied()));
            store.appender.write_again(&replayed)?;
            // Close the segment, so that no later start finds more in it than this one.
            store.appender.close();
            let tx = store.begin_transaction(conn, true)?;
            for frame in &replayed {
                insert_reference(&tx, &mut store.rows, &store.appender.segments, frame)?;
            }
            store.commit(tx, true)?;
        }
        Ok(store)
    }

    /// The ledger of the segments, as the first group sees it.
    #[must_use]
    pub fn segments(&self) -> Segments {
        self.appender.segments.clone()
    }

    /// Writes each group's initial log to a file with empty tables, in one transaction, and then writes the mark.
    pub(crate) fn begin<'a>(
        conn: &mut Connection,
        files: &dyn Files,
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
        let store = LogStore::new(files, mark, owner, stored, rows)?;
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
        let open_segment = self.appender.open_segment();
        let frames = self.append_frames(batch)?;
        // A start looks for frames only in the segment that the cursor names.
        let has_new_segment = self.appender.open_segment() != open_segment;
        let flushes = frames.is_empty() || has_new_segment;
        let moves_cursor = !frames.is_empty() || !self.flushes;
        let tx = self.begin_transaction(conn, flushes)?;
        if has_new_segment {
            Cursor::make_table(&tx).map_err(&error)?;
        }
        let mut writer =
            RowWriter { tx: &tx, rows: &mut self.rows, segments: &self.appender.segments, frames: frames.iter() };
        // `has_hard_state_changed` is set if any term, vote or damage changes. Only then do we wait for the mark to be synced.
        let mut has_hard_state_changed = false;
        // The entries that a truncation or a snapshot removes.
        let mut removed = Vec::new();
        for (group, writes) in batch {
            let current = &mut self.stored[group.position()];
            let before = current.end;
            for write in writes.as_ref() {
                writer.apply(*group, current, write)?;
                if write.from <= before.last {
                    removed.push((*group, write.from..before.last.next()));
                }
            }
            has_hard_state_changed |= current.end.hard != before.hard;
        }
        let has_shrunk = self.rows.sweep(&tx).map_err(&error)?;
        self.commit(tx, moves_cursor)?;
        for (group, indexes) in removed {
            self.appender.segments.release_entries(group, indexes);
        }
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

    /// Appends a large batch to a segment, and returns its frames. Returns none for a batch that goes into its rows.
    fn append_frames(&mut self, batch: &[(GroupId, impl AsRef<[Write]>)]) -> Result<Vec<Frame>, StorageError> {
        let limits = self.appender.segments.limits();
        let writes = batch.iter().flat_map(|(_, writes)| writes.as_ref());
        let sizes = writes.flat_map(|write| &write.entries).map(|entry| RawEntry::from(entry).payload.len());
        let long_bytes: usize = sizes.filter(|bytes| *bytes >= limits.referred_bytes_min).sum();
        let only_extends = |(group, writes): &(GroupId, _)| {
            self.stored[group.position()].is_only_extended_by(AsRef::<[Write]>::as_ref(writes))
        };
        if long_bytes == 0 || long_bytes < limits.batch_bytes_min || !batch.iter().all(only_extends) {
            return Ok(Vec::new());
        }
        let mut entries = Vec::new();
        for (group, writes) in batch {
            let mut chain = self.stored[group.position()].end.chain;
            for entry in writes.as_ref().iter().flat_map(|write| &write.entries) {
                let raw = RawEntry::from(entry);
                let header = Header::of(*group, &raw, chain);
                chain = header.chain;
                entries.push((header, raw));
            }
        }
        self.appender.append(&entries)
    }

    /// Begins a transaction, whose commit is flushed only if `flushes` is set.
    fn begin_transaction<'a>(&mut self, conn: &'a Connection, flushes: bool) -> Result<Transaction<'a>, StorageError> {
        let error = StorageError::sqlite(LOG);
        if self.flushes != flushes {
            set_synchronous(conn, if flushes { "FULL" } else { "NORMAL" }).map_err(&error)?;
            self.flushes = flushes;
        }
        Transaction::begin(conn).map_err(error)
    }

    /// Commits a transaction. `writes_cursor` must be set if the cursor has changed, and after a commit without a flush.
    /// A flush also covers all earlier commits, so we then release the entries that those have compacted.
    fn commit(&mut self, tx: Transaction<'_>, writes_cursor: bool) -> Result<(), StorageError> {
        let error = StorageError::sqlite(LOG);
        if writes_cursor && let Some(cursor) = &mut self.appender.cursor {
            cursor.is_flushed = self.flushes;
            cursor.write(&tx).map_err(&error)?;
        }
        tx.commit().map_err(error)?;
        if self.flushes && self.appender.cursor.is_some() {
            for (group, stored) in GroupId::all(self.stored.len()).zip(&self.stored) {
                let first = stored.beginning.start.index.next().0.saturating_sub(self.rows.archived_count(group));
                self.appender.segments.release_entries(group, Index(0)..Index(first));
            }
        }
        Ok(())
    }

    /// Moves a group's next entries from the segment that is being emptied into their rows.
    ///
    /// # Errors
    /// The disk failed: the process must end.
    pub fn move_entries(&mut self, conn: &mut Connection, group: GroupId) -> Result<(), StorageError> {
        let segments = self.appender.segments.of_group(group);
        let Some(victim) = segments.victim() else { return Ok(()) };
        let is_open = self.appender.open_segment() == Some(victim);
        if is_open {
            self.appender.close();
        }
        let mut moved = Vec::new();
        let mut moved_bytes = 0;
        for index in segments.entries_in(group, victim) {
            // An entry without a row was compacted, and the flush below releases it.
            let Some(key) = self.key(group, index) else { continue };
            let Some(entry) = read_by_key(conn, &*self.appender.files, group, index, key) else {
                segments.skip(victim);
                break;
            };
            moved_bytes += entry.weight_bytes();
            moved.push((key, entry));
            if moved_bytes >= MOVED_BYTES_MAX {
                break;
            }
        }
        let tx = self.begin_transaction(conn, true)?;
        for (key, entry) in &moved {
            let raw = RawEntry::from(entry);
            tx.execute("update entries set kind = ?, payload = ? where key = ?", params![raw.kind, &*raw.payload, key])
                .map_err(StorageError::sqlite(LOG))?;
            self.rows.resize(group, EntryRow { key: *key, payload_bytes: raw.payload.len() });
        }
        self.commit(tx, true)?;
        if is_open {
            segments.close_segment();
        }
        if let (Some((_, first)), Some((_, last))) = (moved.first(), moved.last()) {
            segments.release_entries(group, first.index..last.index.next());
        }
        Ok(())
    }

    /// Reads entries for a follower, including archived ones. Returns `None` if any is gone or unreadable, in which
    /// case the follower gets a snapshot.
    pub fn read(&self, conn: &Connection, group: GroupId, indexes: &RangeInclusive<Index>) -> Option<Vec<Entry>> {
        let read = |index: Index| read_by_key(conn, &*self.appender.files, group, index, self.key(group, index)?);
        (indexes.start().0..=indexes.end().0).map(Index).map(read).collect()
    }

    /// Returns the key of an entry's row. Entries up to the start of the log are in the archive.
    fn key(&self, group: GroupId, index: Index) -> Option<i64> {
        let start = self.stored[group.position()].beginning.start.index;
        match start.0.checked_sub(index.0) {
            Some(before) => self.rows.archived_key(group, before),
            None => self.rows.key(group, index.0 - start.0 - 1),
        }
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
        let tx = self.begin_transaction(conn, true)?;
        self.rows.clear(&tx, group).map_err(&error)?;
        write_beginning(&tx, group, &ChainedStart::default())?;
        write_hard(&tx, group, hard)?;
        self.commit(tx, true)?;
        self.appender.segments.release_entries(group, Index(0)..last.next());
        Ok(hard)
    }
}
