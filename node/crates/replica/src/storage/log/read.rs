//! Defines the tables of `log.db`, and reads the log up to the first missing or corrupt entry.
//!
//! Every returned entry matches its checksum and the hash chain. If the file is damaged, we return the reason along
//! with the readable entries. [`crate::storage::startup`] compares those with the mark to decide whether acknowledged
//! entries were lost.
//!
//! A row may refer to a segment for its entry's bytes. The last entries may be only there (see [`replay`]).

use std::{borrow::Cow, collections::BTreeMap};

use bytes::Bytes;
use raftdeck_raft::{Damage, Entry, EntryKind, GroupId, HardState, Index, LogStart, Membership, NodeId, Term};
use tokio_rusqlite::{
    params,
    rusqlite::{Connection, OptionalExtension as _, Row},
};

use super::{
    mark::LogEnd,
    replay::replay,
    rows::EntryRow,
    tail::{Tail, newest_membership},
};
use crate::storage::{
    Identity, LOG,
    checksum::{Chain, RawEntry, membership_bytes, membership_from},
    error::StorageError,
    files::Files,
    segments::{
        Place,
        frames::{Cursor, Frame},
    },
    sqlite::prepare,
    transaction::{Database as _, Transaction},
};

/// The format of the whole data directory. It is stored in the owner's row, which every release reads first. A release
/// refuses a higher format before it changes any file. Otherwise it would mistake newer records for corrupt ones.
///
/// Each release has its own number. Formats 2 and 3 only said whether the entries have the column `place`.
pub(crate) const FORMAT: i64 = 8;

/// Maximum number of attempts to scan past damage in a file.
const SCANS_MAX: usize = 150;

/// Added to the column `kind` if the column `payload` has the [`Place`] of the entry's bytes.
pub(crate) const IN_SEGMENT: i64 = 16;

/// Bits of the index in the key of an entry.
const INDEX_BITS: u32 = 48;

/// The tables of a new file. [`upgrade`] adds the column that several groups need.
const SCHEMA: &str = "
    create table identity (
        one integer primary key check (one = 1), format integer not null, cluster_id text not null,
        node integer not null, storage_id text not null, joins integer not null, instead_of text not null,
        crc integer not null
    ) strict;
    create table hard (
        grp integer primary key, term integer not null, voted_for integer not null, crc integer not null,
        damage_until integer not null default 0, damage_term integer not null default 0
    ) strict;
    create table entries (
        key integer primary key, term integer not null, kind integer not null, payload blob not null,
        crc integer not null, chain blob not null
    ) strict;
    create table starts (
        grp integer primary key, idx integer not null, term integer not null, chain blob not null,
        membership blob not null, crc integer not null
    ) strict;
";

/// Packs an entry's group and index into one number. A row without a `place` column uses this number as its key.
pub(crate) fn packed_index(group: GroupId, index: Index) -> i64 {
    assert!(index.0 < 1 << INDEX_BITS && group.0 < 1 << 15, "group {group} index {index} do not fit a key");
    i64::try_from(group.0 << INDEX_BITS | index.0).expect("15 and 48 bits fit an i64")
}

/// SQLite has only signed integers. The bits stay the same.
pub(crate) fn signed(number: u64) -> i64 {
    number.cast_signed()
}

/// The node and the data directory that a log belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) identity: Identity,
    pub(crate) storage_id: String,
    /// True if the log was started by a new member, which belongs to no group until an entry adds it.
    pub(crate) joins: bool,
    /// The storage id that the node had before it started as a new member; empty if it had none.
    pub(crate) instead_of: String,
}

impl Owner {
    pub(crate) fn checksum(&self, format: i64) -> u32 {
        let Owner { identity: Identity { cluster_id, node }, storage_id, joins, instead_of } = self;
        crc32fast::hash(format!("{format} {cluster_id} {node} {storage_id} {joins} {instead_of}").as_bytes())
    }
}

/// Where a stored log begins, with the hash chain up to that point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChainedStart {
    pub(crate) start: LogStart,
    pub(crate) chain: Chain,
}

impl ChainedStart {
    /// Returns the start of a log that follows a snapshot.
    pub(crate) fn after(start: LogStart) -> ChainedStart {
        let chain =
            if start.index == Index(0) { Chain::default() } else { Chain::after_snapshot(start.index, start.term) };
        ChainedStart { start, chain }
    }

    pub(crate) fn checksum(&self, group: GroupId) -> u32 {
        let ChainedStart { start: LogStart { index, term, membership }, chain } = self;
        let numbers = [group.0, index.0, term.0].map(u64::to_le_bytes).concat();
        crc32fast::hash(&[&numbers[..], &chain.0, &membership_bytes(membership)].concat())
    }

    /// The end of a log without entries.
    pub(crate) fn end(&self) -> LogEnd {
        let LogStart { index, term, .. } = self.start;
        LogEnd { last: index, last_term: term, chain: self.chain, hard: HardState::default() }
    }
}

/// The part of the stored log that could be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogRead {
    pub(crate) owner: Option<Owner>,
    /// `None` if it was never written or cannot be read.
    pub(crate) hard: Option<HardState>,
    pub(crate) beginning: ChainedStart,
    /// True if the chain at the beginning must be taken from that entry's row or frame. The next entry then verifies it.
    pub(crate) lacks_first_chain: bool,
    pub(crate) entries: Vec<Entry>,
    pub(crate) memory: EntryMemory,
    /// The hash chain at each entry.
    pub(crate) chains: Vec<Chain>,
    /// The rows of the entries, preceded by any remaining rows from before the start of the log.
    pub(crate) rows: Vec<EntryRow>,
    /// The entries whose rows refer to a segment.
    pub(crate) places: BTreeMap<Index, Place>,
    pub(crate) cursor: Option<Cursor>,
    /// The last entries, which were found after the cursor and have no rows.
    pub(crate) replayed: Vec<Frame>,
    /// The segment that could not be read, if that is the damage.
    pub(crate) lost_segment: Option<u64>,
    /// The first damage found. A damaged file must not be written to.
    pub(crate) corruption: Option<String>,
}

/// Limits the memory used while reading a log. The oldest entries are verified and then *unloaded*: their commands stay
/// on disk only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryMemory {
    bytes_max: Option<usize>,
    bytes: usize,
    unloaded_entries: usize,
}

impl LogRead {
    /// Appends a verified entry. If that exceeds the memory limit, unloads the commands of the oldest entries.
    pub(super) fn push(&mut self, entry: Entry, chain: Chain) {
        self.memory.bytes += entry.weight_bytes();
        self.entries.push(entry);
        self.chains.push(chain);
        while self.memory.bytes_max.is_some_and(|bytes_max| self.memory.bytes > bytes_max) {
            let oldest = &mut self.entries[self.memory.unloaded_entries];
            self.memory.unloaded_entries += 1;
            self.memory.bytes -= oldest.weight_bytes();
            if let EntryKind::Command(command) = &mut oldest.kind {
                *command = Bytes::new();
            }
        }
    }

    pub(crate) fn is_unloaded(&self, index: Index) -> bool {
        self.position(index).is_some_and(|position| position < self.memory.unloaded_entries)
    }

    /// Returns where the log would begin if it were compacted up to `index`.
    pub(crate) fn beginning_after(&self, index: Index) -> Option<ChainedStart> {
        let position = self.position(index)?;
        let membership = newest_membership(&self.beginning.start, &self.entries[..=position]).clone();
        let start = LogStart { index, term: self.entries[position].term, membership };
        Some(ChainedStart { start, chain: self.chains[position] })
    }

    /// Returns how many of `rows` are from before the start of the log.
    pub(crate) fn compacted_rows(&self) -> usize {
        self.rows.len() + self.replayed.len() - self.entries.len()
    }

    /// Reads an unloaded entry again.
    pub(crate) fn load(
        &self,
        conn: &Connection,
        files: &dyn Files,
        group: GroupId,
        index: Index,
    ) -> Result<Entry, StorageError> {
        let row = self.position(index).expect("an unloaded entry is in its log") + self.compacted_rows();
        let entry = match self.rows.get(row) {
            Some(row) => read_by_key(conn, files, group, index, row.key),
            None => self.replayed[row - self.rows.len()].read(files),
        };
        entry.ok_or_else(|| StorageError::Corrupt(format!("entry {index} cannot be read a second time")))
    }

    pub(crate) fn into_tail(self) -> Tail {
        let owner = self.owner.map(|owner| owner.storage_id).unwrap_or_default();
        Tail { start: self.beginning.start, entries: self.entries, owner: Some(owner) }
    }

    /// Whether nothing was ever written to the log.
    pub(crate) fn is_untouched(&self) -> bool {
        let empty = self.entries.is_empty() && self.beginning.start.index == Index(0);
        self.corruption.is_none() && empty && self.hard.unwrap_or_default() == HardState::default()
    }

    pub(crate) fn membership(&self) -> &Membership {
        newest_membership(&self.beginning.start, &self.entries)
    }

    /// The end of this log, without term and vote.
    pub(crate) fn end(&self) -> LogEnd {
        match (self.entries.last(), self.chains.last()) {
            (Some(entry), Some(chain)) => {
                LogEnd { last: entry.index, last_term: entry.term, chain: *chain, hard: HardState::default() }
            }
            (Some(_), None) | (None, _) => self.beginning.end(),
        }
    }

    /// The term of an entry; `None` if the log does not have it.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        let start = &self.beginning.start;
        if index == start.index { Some(start.term) } else { self.position(index).map(|i| self.entries[i].term) }
    }

    /// Whether the log has every entry that was acknowledged according to the mark, or begins after it.
    pub(crate) fn reaches_mark(&self, mark: &LogEnd) -> bool {
        let marked = (mark.last_term, mark.chain);
        let start = &self.beginning;
        mark.last < start.start.index
            || (mark.last == start.start.index && (start.start.term, start.chain) == marked)
            || self.position(mark.last).is_some_and(|i| (self.entries[i].term, self.chains[i]) == marked)
    }

    /// Returns the position in `entries` of the entry at `index`.
    fn position(&self, index: Index) -> Option<usize> {
        let position = usize::try_from(index.0.checked_sub(self.beginning.start.index.0 + 1)?).ok()?;
        (position < self.entries.len()).then_some(position)
    }

    /// Records damage; returns any other error.
    fn note_damage(&mut self, error: StorageError) -> Result<(), StorageError> {
        if !error.is_corruption() {
            return Err(error);
        }
        self.corruption.get_or_insert(error.to_string());
        Ok(())
    }
}

/// Reads each group's log, creating the tables if necessary. `bytes_max` limits each group's [`EntryMemory`].
///
/// # Errors
/// The file is in use, belongs to another node or has a different group count, or the disk fails. Damage is no error.
pub(crate) fn read_logs(
    conn: &mut Connection,
    files: &dyn Files,
    groups: usize,
    wanted: &Identity,
    bytes_max: Option<usize>,
) -> Result<Vec<LogRead>, StorageError> {
    let mut common = LogRead { memory: EntryMemory { bytes_max, ..EntryMemory::default() }, ..LogRead::default() };
    if let Err(error) = prepare(conn, LOG, "FULL") {
        common.note_damage(error)?;
        return Ok(vec![common; groups]);
    }
    read_owner(conn, wanted, &mut common).or_else(|error| common.note_damage(error))?;
    let mut reads = vec![common; groups];
    read_groups(conn, files, GroupId::FIRST, &mut reads)?;
    if reads.iter().all(|read| read.corruption.is_none()) {
        check_file(conn, groups).or_else(|error| reads[0].note_damage(error))?;
    }
    Ok(reads)
}

/// Reads one group's log, without checking which node the file belongs to. `files` has its segments.
pub(crate) fn read_any_log(conn: &mut Connection, files: &dyn Files, group: GroupId) -> Result<LogRead, StorageError> {
    let mut read = LogRead::default();
    let unknown = Identity { cluster_id: String::new(), node: NodeId(0) };
    let owned = prepare(conn, LOG, "FULL").and_then(|()| match read_owner(conn, &unknown, &mut read) {
        Err(StorageError::OtherNode { found, .. }) => read_owner(conn, &found, &mut read),
        owned => owned,
    });
    match owned {
        Ok(()) => read_groups(conn, files, group, std::slice::from_mut(&mut read))?,
        Err(error) => read.note_damage(error)?,
    }
    Ok(read)
}

/// Reads the logs of the groups from `first` on, each up to its first entry that is missing or corrupt.
fn read_groups(
    conn: &Connection,
    files: &dyn Files,
    first: GroupId,
    reads: &mut [LogRead],
) -> Result<(), StorageError> {
    // The groups whose entries are still being read.
    let mut open_logs = Vec::new();
    for (group, read) in (first.0..).map(GroupId).zip(reads) {
        match read_hard(conn, group) {
            Ok(hard) => read.hard = hard,
            Err(error) => read.note_damage(error)?,
        }
        open_logs.push(match read_beginning(conn, group) {
            Ok(beginning) => {
                read.beginning = beginning.unwrap_or_default();
                Some(read)
            }
            Err(error) => {
                read.note_damage(error)?;
                None
            }
        });
    }
    scan(conn, files, first, open_logs, 0)
}

/// Reads a log as if it had been compacted up to `start`, ignoring any corruption before that.
pub(crate) fn read_after(
    conn: &Connection,
    files: &dyn Files,
    group: GroupId,
    start: LogStart,
    broken: &LogRead,
) -> Result<LogRead, StorageError> {
    let from =
        if has_place_column(conn).map_err(StorageError::sqlite(LOG))? { 0 } else { packed_index(group, start.index) };
    let mut read = LogRead {
        owner: broken.owner.clone(),
        hard: broken.hard,
        corruption: broken.corruption.clone(),
        lacks_first_chain: start.index != broken.beginning.start.index,
        beginning: ChainedStart { start, chain: broken.beginning.chain },
        ..LogRead::default()
    };
    scan(conn, files, group, vec![Some(&mut read)], from)?;
    Ok(read)
}

/// Reads entries from the row key `from` on. `open_logs` has a slot for each group from `first` on, which is `None` if
/// we are not reading that group.
fn scan(
    conn: &Connection,
    files: &dyn Files,
    first: GroupId,
    mut open_logs: Vec<Option<&mut LogRead>>,
    mut from: i64,
) -> Result<(), StorageError> {
    // The groups' rows are interleaved, and an unreadable page may not affect every group. Skip it and keep scanning.
    let mut step = 1;
    let mut corruption = None;
    let scans_max = if has_place_column(conn).unwrap_or(false) { SCANS_MAX } else { 1 };
    for _ in 0..scans_max {
        let began = from;
        match read_entries(conn, files, first, &mut open_logs, &mut from) {
            Err(error) if error.is_corruption() => corruption = corruption.or(Some(error.to_string())),
            done => {
                done?;
                break;
            }
        }
        // If we made no progress, skip further each time, to get past the unreadable page.
        step = if from == began { step + step / 4 + 1 } else { 1 };
        from = from.saturating_add(step);
    }
    for read in open_logs.iter_mut().flatten() {
        read.corruption = read.corruption.take().or_else(|| corruption.clone());
    }
    replay(conn, files, first, open_logs)
}

/// Returns a group's slot, among those of the groups from `first` on.
pub(super) fn slot_of<T>(slots: &mut [T], first: GroupId, group: GroupId) -> Option<&mut T> {
    slots.get_mut(usize::try_from(group.0.wrapping_sub(first.0)).ok()?)
}

/// Whether the entries have the column `place`, which only several groups need.
fn has_place_column(conn: &Connection) -> tokio_rusqlite::rusqlite::Result<bool> {
    conn.query_row("select count(*) from pragma_table_info('entries') where name = 'place'", [], |r| r.get(0))
}

/// Upgrades the tables of an earlier release, which will refuse the directory from then on. Durable when it returns.
/// Call this before changing any other file.
pub(crate) fn upgrade(conn: &Connection, groups: usize) -> Result<(), StorageError> {
    let error = StorageError::sqlite(LOG);
    let needs_place_column = groups > 1 && !has_place_column(conn).map_err(&error)?;
    let select = "select cluster_id, node, storage_id, joins, instead_of from identity where format < ?";
    let outdated = conn.query_row(select, [FORMAT], owner_row).optional().map_err(&error)?;
    if !needs_place_column && outdated.is_none() {
        return Ok(());
    }
    let tx = Transaction::begin(conn).map_err(&error)?;
    if needs_place_column {
        tx.execute_batch("alter table entries add column place integer").map_err(&error)?;
    }
    if let Some(owner) = outdated {
        tx.execute("update identity set format = ?, crc = ?", params![FORMAT, owner.checksum(FORMAT)])
            .map_err(&error)?;
    }
    tx.commit().map_err(&error)
}

/// Checks the pages that hold no rows, and the number of groups. Both must be right before we write to the file.
fn check_file(conn: &Connection, wanted: usize) -> Result<(), StorageError> {
    let error = StorageError::sqlite(LOG);
    let check: String = conn.query_row("pragma quick_check(1)", [], |r| r.get(0)).map_err(&error)?;
    if check != "ok" {
        return Err(StorageError::Corrupt(format!("{LOG}: {check}")));
    }
    let found = conn.query_row("select count(*) from hard", [], |r| r.get::<_, u32>(0)).map_err(&error)? as usize;
    if found == 0 || found == wanted { Ok(()) } else { Err(StorageError::Groups { found, wanted }) }
}

/// Reads the owner, if any. Creates the tables of a new file.
fn read_owner(conn: &Connection, wanted: &Identity, read: &mut LogRead) -> Result<(), StorageError> {
    let error = StorageError::sqlite(LOG);
    if !conn.has_table("identity").map_err(&error)? {
        Transaction::run(conn, |tx| tx.execute_batch(SCHEMA)).map_err(&error)?;
    }
    let select = "select cluster_id, node, storage_id, joins, instead_of, format, crc from identity";
    let row = conn.query_row(select, [], |r| Ok((owner_row(r)?, r.get::<_, i64>(5)?, r.get::<_, i64>(6)?)));
    let Some((owner, format, crc)) = row.optional().map_err(&error)? else { return Ok(()) };
    // All formats compute this checksum the same way, so we can tell a newer format from a corrupt row.
    if format > FORMAT && crc == i64::from(owner.checksum(format)) {
        return Err(StorageError::Format { file: LOG, found: format, newest: FORMAT });
    }
    if crc != i64::from(owner.checksum(format)) {
        return Err(StorageError::Corrupt(format!("{LOG}: its owner's row does not match its checksum")));
    }
    check_owner(&owner, wanted)?;
    read.owner = Some(owner);
    Ok(())
}

fn owner_row(row: &Row<'_>) -> tokio_rusqlite::rusqlite::Result<Owner> {
    let identity = Identity { cluster_id: row.get(0)?, node: NodeId(row.get::<_, i64>(1)?.cast_unsigned()) };
    Ok(Owner { identity, storage_id: row.get(2)?, joins: row.get::<_, i64>(3)? != 0, instead_of: row.get(4)? })
}

/// Changes the cluster id of a log, keeping its node id. Durable when it returns.
pub(crate) fn move_to_cluster(conn: &Connection, cluster_id: &str) -> Result<(), StorageError> {
    let select = "select cluster_id, node, storage_id, joins, instead_of from identity";
    let moved = conn.query_row(select, [], owner_row).and_then(|mut owner| {
        cluster_id.clone_into(&mut owner.identity.cluster_id);
        let checksum = owner.checksum(FORMAT);
        Transaction::run(conn, |tx| {
            tx.execute("update identity set cluster_id = ?, format = ?, crc = ?", params![cluster_id, FORMAT, checksum])
        })
    });
    moved.map_err(StorageError::sqlite(LOG))
}

fn check_owner(owner: &Owner, wanted: &Identity) -> Result<(), StorageError> {
    if owner.identity == *wanted {
        return Ok(());
    }
    Err(StorageError::OtherNode { found: owner.identity.clone(), wanted: wanted.clone() })
}

/// The checksum of term, vote and damage.
pub(crate) fn hard_checksum(group: GroupId, hard: HardState) -> u32 {
    let mut numbers = vec![group.0, hard.term.0, hard.voted_for.map_or(0, |n| n.0)];
    if let Some(Damage { until, term }) = hard.damage {
        numbers.extend([until.0, term.0]);
    }
    crc32fast::hash(&numbers.iter().flat_map(|n| n.to_le_bytes()).collect::<Vec<_>>())
}

/// Reads a group's hard state: its term, vote and damage. Returns `None` if it was never written.
fn read_hard(conn: &Connection, group: GroupId) -> Result<Option<HardState>, StorageError> {
    let select = "select term, voted_for, damage_until, damage_term, crc from hard where grp = ?";
    let row = conn.query_row(select, [signed(group.0)], |r| {
        let number = |column| r.get::<_, i64>(column).map(i64::cast_unsigned);
        let vote = number(1)?;
        let until = Index(number(2)?);
        let damage = (until > Index(0)).then_some(Damage { until, term: Term(number(3)?) });
        let voted_for = (vote != 0).then_some(NodeId(vote));
        Ok((HardState { term: Term(number(0)?), voted_for, damage }, r.get::<_, i64>(4)?))
    });
    match row.optional().map_err(StorageError::sqlite(LOG))? {
        None => Ok(None),
        Some((hard, crc)) if crc == i64::from(hard_checksum(group, hard)) => Ok(Some(hard)),
        Some(_) => Err(StorageError::Corrupt("the stored term and vote do not match their checksum".into())),
    }
}

fn read_beginning(conn: &Connection, group: GroupId) -> Result<Option<ChainedStart>, StorageError> {
    let corrupt = || StorageError::Corrupt("the stored start of the log does not match its checksum".into());
    let select = "select idx, term, chain, membership, crc from starts where grp = ?";
    let row = conn.query_row(select, [signed(group.0)], |r| {
        let number = |column| r.get::<_, i64>(column).map(i64::cast_unsigned);
        Ok((Index(number(0)?), Term(number(1)?), r.get::<_, Vec<u8>>(2)?, r.get::<_, Vec<u8>>(3)?, r.get::<_, i64>(4)?))
    });
    let Some((index, term, chain, membership, crc)) = row.optional().map_err(StorageError::sqlite(LOG))? else {
        return Ok(None);
    };
    let chain = Chain(chain.try_into().map_err(|_| corrupt())?);
    let membership = membership_from(&membership).ok_or_else(corrupt)?;
    let beginning = ChainedStart { start: LogStart { index, term, membership }, chain };
    if crc == i64::from(beginning.checksum(group)) { Ok(Some(beginning)) } else { Err(corrupt()) }
}

/// Reads the rows from key `from` on, and advances `from`. Stops reading a group at its first missing or corrupt entry.
fn read_entries(
    conn: &Connection,
    files: &dyn Files,
    first: GroupId,
    open_logs: &mut [Option<&mut LogRead>],
    from: &mut i64,
) -> Result<(), StorageError> {
    let error = StorageError::sqlite(LOG);
    let column = if has_place_column(conn).map_err(&error)? { "coalesce(place, key)" } else { "key" };
    let select =
        format!("select {column}, term, kind, payload, crc, chain, key from entries where key >= ? order by key");
    let mut statement = conn.prepare(&select).map_err(&error)?;
    let mut rows = statement.query([*from]).map_err(&error)?;
    while let Some(row) = rows.next().map_err(&error)? {
        *from = row.get::<_, i64>(6).map_err(&error)?.saturating_add(1).max(*from);
        let group = GroupId(row.get::<_, i64>(0).map_err(&error)?.cast_unsigned() >> INDEX_BITS);
        let Some(slot) = slot_of(open_logs, first, group) else { continue };
        if let Some(read) = slot
            && let Err(error) = read_entry(row, files, group, read)
        {
            read.note_damage(error)?;
            *slot = None;
        }
    }
    Ok(())
}

/// Verifies a row's index, checksum and hash chain, and appends its entry to `read`.
fn read_entry(row: &Row<'_>, files: &dyn Files, group: GroupId, read: &mut LogRead) -> Result<(), StorageError> {
    let error = StorageError::sqlite(LOG);
    let number = |column| row.get::<_, i64>(column).map(i64::cast_unsigned).map_err(&error);
    let index = Index(number(0)? & ((1 << INDEX_BITS) - 1));
    let end = read.end();
    let payload = row.get::<_, Vec<u8>>(3).map_err(&error)?;
    let entry_row = EntryRow { key: row.get(6).map_err(&error)?, payload_bytes: payload.len() };
    // This entry was compacted, but its row has not been deleted yet. Remember the row, so that it can be deleted
    // later.
    if index <= read.beginning.start.index && read.entries.is_empty() {
        let start = &read.beginning.start;
        if read.lacks_first_chain && index == start.index && Term(number(1)?) == start.term {
            read.beginning.chain = Chain(row.get(5).unwrap_or_default());
        }
        read.rows.push(entry_row);
        return Ok(());
    }
    let expected = end.last.next();
    if index != expected {
        return Err(StorageError::Corrupt(format!("entry {expected} is missing")));
    }
    let kind: i64 = row.get(2).map_err(&error)?;
    let place = place_of(kind, &payload);
    let raw = match place {
        Some(place) => {
            let bytes = place.read(files).inspect_err(|_| read.lost_segment = Some(place.segment))?;
            RawEntry { index, term: Term(number(1)?), kind: kind - IN_SEGMENT, payload: Cow::Owned(bytes) }
        }
        None => RawEntry { index, term: Term(number(1)?), kind, payload: Cow::Owned(payload) },
    };
    if row.get::<_, i64>(4).map_err(&error)? != i64::from(raw.checksum(group.0)) {
        return Err(StorageError::Corrupt(format!("entry {expected} does not match its checksum")));
    }
    let chain = end.chain.extended(&raw);
    let fits = chain.0 == row.get::<_, Vec<u8>>(5).map_err(&error)?[..];
    if !fits {
        return Err(StorageError::Corrupt(format!("entry {expected} does not follow from the one before it")));
    }
    let unknown = || StorageError::Corrupt(format!("entry {expected} is of a kind that cannot be read"));
    read.push(raw.decode().ok_or_else(unknown)?, chain);
    read.rows.push(entry_row);
    read.places.extend(place.map(|place| (index, place)));
    Ok(())
}

/// Returns where an entry's bytes are, from the columns `kind` and `payload`. `None` if they are in the row. A row with
/// a corrupt place fails its checksum.
fn place_of(kind: i64, payload: &[u8]) -> Option<Place> {
    if kind > IN_SEGMENT { Place::decode(payload) } else { None }
}

/// Reads the entry of one row. `None` if it is gone or cannot be read.
pub(crate) fn read_by_key(
    conn: &Connection,
    files: &dyn Files,
    group: GroupId,
    index: Index,
    key: i64,
) -> Option<Entry> {
    let row = conn.first_row("select term, kind, payload, crc from entries where key = ?", [key], |row| row.try_into());
    let (term, kind, payload, crc): (i64, i64, Vec<u8>, u32) = row.ok()??;
    let (kind, payload) = match place_of(kind, &payload) {
        Some(place) => (kind - IN_SEGMENT, place.read(files).ok()?),
        None => (kind, payload),
    };
    let raw = RawEntry { index, term: Term(term.cast_unsigned()), kind, payload: payload.into() };
    if raw.checksum(group.0) == crc { raw.decode() } else { None }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_release_has_its_own_format() {
        let release = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
        assert_eq!((release, super::FORMAT), ("0.9", 8), "raise FORMAT, so that the last release refuses the new data");
    }
}
