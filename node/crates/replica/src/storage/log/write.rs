//! Turns the writes of the consensus core into rows of `log.db`, inside a transaction of the [store](super::store).

use raftdeck_raft::{Damage, Entry, GroupId, HardState, Index, LogStart, Term, Write};
use tokio_rusqlite::params;

use super::{
    mark::LogEnd,
    read::{ChainedStart, IN_SEGMENT, hard_checksum, packed_index, signed},
    rows::{EntryRow, Rows},
};
use crate::storage::{
    LOG,
    checksum::{Chain, RawEntry, membership_bytes},
    error::StorageError,
    segments::{
        Segments,
        frames::{Frame, Header},
    },
    transaction::{Database, Transaction},
};

/// Where the stored log begins and ends.
#[derive(Clone, Debug)]
pub(super) struct StoredLog {
    pub(super) beginning: ChainedStart,
    /// The end of the log, as recorded in the mark.
    pub(super) end: LogEnd,
}

impl StoredLog {
    /// The number of entries up to an index.
    fn count_to(&self, index: Index) -> usize {
        usize::try_from(index.0 - self.beginning.start.index.0).expect("the entries are in memory")
    }

    /// Whether these writes only append entries and compact the log.
    pub(super) fn is_only_extended_by(&self, writes: &[Write]) -> bool {
        let LogEnd { last, last_term, hard, .. } = self.end;
        let is_compaction = |start: &LogStart| start.index < last || (start.index, start.term) == (last, last_term);
        let mut next = last.next();
        for write in writes {
            if write.from != next || write.hard != hard || !write.start.as_ref().is_none_or(is_compaction) {
                return false;
            }
            next = Index(next.0 + write.entries.len() as u64);
        }
        true
    }
}

/// Writes the rows of one transaction.
pub(super) struct RowWriter<'a> {
    pub(super) tx: &'a Transaction<'a>,
    pub(super) rows: &'a mut Rows,
    pub(super) segments: &'a Segments,
    /// The frames of the remaining entries, if the batch is in a segment.
    pub(super) frames: std::slice::Iter<'a, Frame>,
}

impl RowWriter<'_> {
    /// Executes one write.
    pub(super) fn apply(&mut self, group: GroupId, current: &mut StoredLog, write: &Write) -> Result<(), StorageError> {
        let RowWriter { tx, rows, segments, frames } = self;
        // Apply the parts in order: move the start, truncate replaced entries, append new ones, and store the term and
        // vote.
        if let Some(start) = &write.start {
            move_start(tx, rows, group, current, start, write.from)?;
            rows.keep_archived(group, write.archived);
        }
        if write.from <= current.end.last {
            let kept = end_at(*tx, rows, group, current, write.from.prev())?;
            rows.truncate(tx, group, current.count_to(kept.last)).map_err(StorageError::sqlite(LOG))?;
            current.end = LogEnd { hard: current.end.hard, ..kept };
        }
        for entry in &write.entries {
            let Some(frame) = frames.next() else {
                current.end = insert(tx, rows, group, current.end, entry)?;
                continue;
            };
            assert_eq!(frame.header.index, current.end.last.next(), "a write leaves a gap in the stored log");
            // A short entry also goes into its row, so that it keeps no segment.
            if frame.place.length as usize >= segments.limits().referred_bytes_min {
                insert_reference(tx, rows, segments, frame)?;
            } else {
                insert_row(tx, rows, &frame.header, &RawEntry::from(entry).payload)?;
            }
            current.end = LogEnd { last: entry.index, last_term: entry.term, chain: frame.header.chain, ..current.end };
        }
        if write.hard != current.end.hard {
            write_hard(tx, group, write.hard)?;
            current.end.hard = write.hard;
        }
        Ok(())
    }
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
pub(super) fn end_at(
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
pub(super) fn insert(
    tx: &Transaction<'_>,
    rows: &mut Rows,
    group: GroupId,
    current: LogEnd,
    entry: &Entry,
) -> Result<LogEnd, StorageError> {
    assert_eq!(entry.index, current.last.next(), "a write leaves a gap in the stored log");
    let raw = RawEntry::from(entry);
    let header = Header::of(group, &raw, current.chain);
    insert_row(tx, rows, &header, &raw.payload)?;
    Ok(LogEnd { last: entry.index, last_term: entry.term, chain: header.chain, hard: current.hard })
}

/// Inserts a row that refers to a frame, and claims its bytes.
pub(super) fn insert_reference(
    tx: &Transaction<'_>,
    rows: &mut Rows,
    segments: &Segments,
    frame: &Frame,
) -> Result<(), StorageError> {
    let Frame { header, place } = *frame;
    segments.claim_entry(header.group, header.index, place);
    insert_row(tx, rows, &Header { kind: header.kind + IN_SEGMENT, ..header }, &place.encode())
}

fn insert_row(tx: &Transaction<'_>, rows: &mut Rows, header: &Header, payload: &[u8]) -> Result<(), StorageError> {
    let Header { group, index, term, kind, crc, chain } = *header;
    // With several groups, SQLite assigns the next key, so that all groups append to the end of the table.
    let sql = if rows.has_several_groups() {
        "insert into entries (place, term, kind, payload, crc, chain) values (?, ?, ?, ?, ?, ?)"
    } else {
        "insert into entries (key, term, kind, payload, crc, chain) values (?, ?, ?, ?, ?, ?)"
    };
    let row = params![packed_index(group, index), signed(term.0), kind, payload, crc, &chain.0[..]];
    let key = tx.with_statement(sql, |insert| insert.insert(row)).map_err(StorageError::sqlite(LOG))?;
    rows.push(group, EntryRow { key, payload_bytes: payload.len() });
    Ok(())
}

pub(super) fn write_beginning(
    tx: &Transaction<'_>,
    group: GroupId,
    beginning: &ChainedStart,
) -> Result<(), StorageError> {
    let ChainedStart { start: LogStart { index, term, membership }, chain } = beginning;
    let checksum = beginning.checksum(group);
    let membership = membership_bytes(membership);
    let row = params![signed(group.0), signed(index.0), signed(term.0), &chain.0[..], membership, checksum];
    tx.execute("insert or replace into starts values (?, ?, ?, ?, ?, ?)", row).map_err(StorageError::sqlite(LOG))
}

pub(super) fn write_hard(tx: &Transaction<'_>, group: GroupId, hard: HardState) -> Result<(), StorageError> {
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
