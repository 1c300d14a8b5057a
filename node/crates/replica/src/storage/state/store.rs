//! The state database `state.db`: the state machine on disk.
//!
//! The state machine runs in memory, and the database follows with a short delay. Each transaction writes all changes
//! since the previous one, together with the index of the last applied entry. The database therefore always holds the
//! state at exactly that index. The log is only compacted up to that index, and holds all later changes.
//!
//! Services declare their own small tables ([`raftdeck_state_machine::Table`]), which we create, write and read based
//! on their schema alone. Jobs have dedicated tables (see `storage::jobs`).
//!
//! The database also records the index, term and membership of the last applied entry, from which a log can continue. A
//! copy of the database is therefore a snapshot, and can replace a lost log.

use std::sync::Arc;

use bytes::Bytes;
use raftdeck_jobs::{Job, JobId, LiveSummary, Lookup, Meta, RESULT_TABLE, SCHEDULE_TABLE, Stored};
use raftdeck_keys::{CHANGE_TABLE, KeyValue, VALUE_TABLE};
use raftdeck_placement::Placement;
use raftdeck_raft::{GroupId, Index, LogStart, Membership, Origin, Term};
use raftdeck_shared::{cluster::JobSettings, groups::job_id_offset};
use raftdeck_state_machine::{DecodeError, Key, KeyKind, LogFormat, Persisted, Schema, TableChanges};
use raftdeck_users::audit::{self, Trail};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection, OptionalExtension as _, config::DbConfig, types::ValueRef},
};
use tracing::warn;

use super::schema;
use crate::{
    group::{Changes, LogCompaction, Machine},
    storage::{
        Expired, Record, RowKey, STATE,
        damaged_files::set_file_aside,
        error::StorageError,
        files::Files,
        jobs::{self, deletion, expired, finish_times, finished_bytes},
        segments::{
            Segments,
            references::{self, Source},
        },
        sqlite::{STATE_CACHE_BYTES_MAX, blob, checkpoint, is_frozen, prepare, read_rows, set_cache},
        transaction::{Database, Transaction},
    },
};

const SCHEMA: &str = "
    create table if not exists meta (
        one integer primary key check (one = 1), storage_id text not null, applied integer not null, record blob not null
    ) strict;
    create table if not exists position (one integer primary key check (one = 1), record blob not null) strict;
";

/// The checksum in front of a small record.
pub(crate) const CHECKSUM_BYTES: usize = 4;

/// Reads and writes the state database. All state is in the file.
#[derive(Clone, Debug)]
pub struct StateStore {
    storage_id: Arc<str>,
    /// How many finished jobs are kept.
    pub retention: Arc<JobSettings>,
    /// The disk space that finished jobs may use.
    pub finished_bytes_max: Option<u64>,
    /// Whether to return all space of deleted jobs to the file system, instead of keeping some for new jobs.
    pub returns_all_pages: bool,
    /// See [`LogCompaction::deleted_bytes_max`].
    pub deleted_bytes_max: usize,
    /// Memory for pages of the database.
    pub cache_bytes: u64,
    /// The group's claims on segments.
    pub segments: Segments,
}

/// The position of the state database in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// Where a log that continues from the database begins.
    pub(crate) start: LogStart,
    /// True if the database was installed as a snapshot. The stored log may then still be the old one.
    pub(crate) installed: bool,
}

#[derive(Serialize, Deserialize)]
struct PositionRecord {
    index: u64,
    term: u64,
    membership: Membership,
    installed: bool,
}

/// What the state database holds.
#[derive(Debug)]
pub(crate) struct StateRead {
    /// The storage id of the log that the database belongs with. `None` if it was never written.
    pub(crate) owner: Option<String>,
    /// `None` if it was never written, or its row is lost.
    pub(crate) position: Option<Position>,
    pub(crate) machine: Machine,
    /// True if the jobs were loaded from the table `blocks`, rather than from their own records.
    uses_blocks: bool,
}

/// Loads the state machine from the database. Returns an empty machine if the database is new.
///
/// # Errors
/// `Corrupt` if the content is not what was written.
pub(crate) fn read(conn: &mut Connection) -> Result<StateRead, StorageError> {
    prepare(conn, STATE, "FULL")?;
    schema::check(conn)?;
    Transaction::run(conn, make_tables).map_err(StorageError::sqlite(STATE))?;
    references::uses(conn)?; // Without them, we could not tell which segments to keep.
    let read = read_prepared(conn)?;
    // If there are blocks but we could not use them, they are corrupt or outdated.
    if !read.uses_blocks && jobs::blocks::has_any(conn) {
        Transaction::run(conn, |tx| tx.execute("delete from blocks", [])).map_err(StorageError::sqlite(STATE))?;
    }
    Ok(read)
}

pub(crate) fn make_tables(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    tx.execute_batch(SCHEMA)?;
    for table in Machine::new().tables() {
        let Schema { table, key, key_kind, has_record } = table.schema();
        let record = if has_record { ", record blob not null" } else { "" };
        let (kind, options) = match key_kind {
            KeyKind::Number => ("integer", "strict"),
            KeyKind::Text => ("text", "strict, without rowid"),
        };
        tx.execute_batch(&format!("create table if not exists {table} ({key} {kind} primary key{record}) {options}"))?;
    }
    jobs::store::make_tables(tx)
}

/// As [`read`], but does not change the file.
pub(crate) fn read_prepared(conn: &Connection) -> Result<StateRead, StorageError> {
    if jobs::blocks::has_any(conn) {
        // Blocks only duplicate the records, and the state hash detects a mismatch, so we can fall back to the records.
        match read_machine(conn, true) {
            Err(error) if error.is_corruption() => warn!("{error}; reading the record of each job instead"),
            read => return read,
        }
    }
    read_machine(conn, false)
}

/// Loads the state machine, which verifies the state hash. With `uses_blocks`, loads waiting jobs in blocks.
fn read_machine(conn: &Connection, uses_blocks: bool) -> Result<StateRead, StorageError> {
    let Some(Head { owner, applied, position, meta }) = read_head(conn)? else {
        return Ok(StateRead { owner: None, position: None, machine: Machine::new(), uses_blocks });
    };
    let machine = load_tables(conn)?;
    let restore = |live: &mut dyn Iterator<Item = Stored>| {
        machine.restore_with(applied, &meta, |state| {
            state.keys.restore();
            state.jobs.complete(&meta, live)
        })
    };
    let machine = if uses_blocks {
        jobs::blocks::read_live(conn, restore)?
    } else {
        jobs::store::read_live(conn, |jobs| restore(&mut jobs.map(Stored::Job)))?
    };
    let mut machine = machine.map_err(|e| StorageError::Corrupt(format!("{STATE}: {e}")))?;
    load_absent_values(conn, &mut machine, |machine| machine.service().keys.absent_in_flight())?;
    Ok(StateRead { owner: Some(owner), position, machine, uses_blocks })
}

/// Returns a machine with its small tables loaded. The caller must still restore it.
pub(crate) fn load_tables(conn: &Connection) -> Result<Machine, StorageError> {
    let mut machine = Machine::new();
    for table in machine.tables().into_iter().filter(|table| table.is_loaded()) {
        read_table(conn, table, |table, key, record| table.load(key, record))?;
    }
    Ok(machine)
}

/// Loads the key values that `absent` reports as missing from the machine.
pub(crate) fn load_absent_values(
    conn: &Connection,
    machine: &mut Machine,
    absent: impl Fn(&Machine) -> Vec<u64>,
) -> Result<(), StorageError> {
    let changes = StateStore::key_changes(conn, &absent(machine))?;
    machine.load_values(&Vec::from_iter(changes.into_iter().map(|(row_id, change)| (row_id, change.value))), u64::MAX);
    if absent(machine).is_empty() { Ok(()) } else { Err(missing_value()) }
}

fn missing_value() -> StorageError {
    StorageError::Corrupt(format!("{STATE}: the value of a key is missing, or is not the one that was written"))
}

/// A summary of a database that has passed [`check`].
#[derive(Debug, Default)]
pub(crate) struct Checked {
    pub(crate) applied: Index,
    pub(crate) voters: usize,
    pub(crate) users: usize,
    /// Whether there are jobs or schedules.
    pub(crate) has_work: bool,
    pub(crate) log_format: LogFormat,
}

/// Runs all the checks of [`check_records`] and [`read`]. Only holds one job or key at a time, because the node may not
/// have memory for a second state.
pub(crate) fn check(conn: &Connection) -> Result<Checked, StorageError> {
    let live = check_records(conn)?;
    let Some(Head { applied, position, meta, .. }) = read_head(conn)? else { return Ok(Checked::default()) };
    let mut machine = Machine::new();
    let has_finished = conn.value("select exists (select 1 from finished)").map_err(StorageError::sqlite(STATE))?;
    let mut has_work = !live.is_empty() || has_finished;
    for table in machine.tables() {
        let is_schedules = table.schema().table == SCHEDULE_TABLE;
        read_table(conn, table, |table, key, record| {
            has_work |= is_schedules;
            table.check(key, record)
        })?;
    }
    let checked = machine.check(&meta, |state| state.jobs.check_stored(&meta, &live));
    checked.map_err(|e| StorageError::Corrupt(format!("{STATE}: {e}")))?;
    let voters = position.map_or(0, |position| position.start.membership.voters.len());
    let users = machine.service().users.iter().count();
    Ok(Checked { applied: Index(applied), voters, users, has_work, log_format: machine.format() })
}

/// The *head* of a database: the contents of its rows `meta` and `position`.
pub(crate) struct Head {
    owner: String,
    pub(crate) applied: u64,
    position: Option<Position>,
    meta: Meta,
}

/// Returns true only if a closed database is certain to hold no state. Does not modify it.
pub(crate) fn is_empty(files: &dyn Files) -> bool {
    let check_empty = |conn: Connection| -> rusqlite::Result<bool> {
        conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        let mut tables = conn.prepare("select name from sqlite_schema where type = 'table'")?;
        for table in tables.query_map([], |row| row.get::<_, String>(0))? {
            let sql = match table?.as_str() {
                "position" => continue,
                "meta" => "select 1 from meta where applied > 0".to_owned(),
                table => format!("select 1 from \"{table}\""),
            };
            if conn.prepare(&sql)?.exists([])? {
                return Ok(false);
            }
        }
        Ok(true)
    };
    files.connect(STATE).is_ok_and(|conn| check_empty(conn).unwrap_or(false))
}

/// Reads the head. Returns `None` if the database was never written.
pub(crate) fn read_head(conn: &Connection) -> Result<Option<Head>, StorageError> {
    let error = StorageError::sqlite(STATE);
    let meta: Option<(String, i64, Vec<u8>)> = conn
        .query_row("select storage_id, applied, record from meta", [], |r| Ok((r.get(0)?, r.get(1)?, r.get(2)?)))
        .optional()
        .map_err(&error)?;
    let Some((owner, applied, meta)) = meta else { return Ok(None) };
    let applied = applied.cast_unsigned();
    let position = read_position(conn)?;
    if let Some(position) = position.as_ref().filter(|p| p.start.index != Index(applied)) {
        let index = position.start.index;
        return Err(StorageError::Corrupt(format!(
            "{STATE}: its last entry is {applied} in one table and {index} in another"
        )));
    }
    Ok(Some(Head { owner, applied, position, meta: unpack(&meta)? }))
}

pub(crate) fn read_position(conn: &Connection) -> Result<Option<Position>, StorageError> {
    let position =
        read_rows(conn, "select record from position", Vec::new(), |r| unpack::<PositionRecord>(blob(r, 0)?))?;
    Ok(position.into_iter().next().map(|PositionRecord { index, term, membership, installed }| Position {
        start: LogStart { index: Index(index), term: Term(term), membership },
        installed,
    }))
}

/// The bootstrap or recovery from which a database descends.
pub(crate) fn read_origin(conn: &Connection) -> Result<Origin, StorageError> {
    let mut placement = Placement::default();
    for table in placement.persisted() {
        read_table(conn, table, |table, key, record| table.load(key, record))?;
    }
    Ok(placement.origin())
}

/// Passes each row of a service's table to `take`, in key order, after verifying its checksum.
fn read_table(
    conn: &Connection,
    into: &mut dyn Persisted,
    mut take: impl FnMut(&mut dyn Persisted, Key, &[u8]) -> Result<(), DecodeError>,
) -> Result<(), StorageError> {
    let error = StorageError::sqlite(STATE);
    let Schema { table, key, key_kind, has_record } = into.schema();
    // A snapshot may come from a release without this table.
    if !conn.table_exists(None, table).map_err(&error)? {
        return Ok(());
    }
    let record = if has_record { ", record" } else { "" };
    let mut statement =
        conn.prepare_cached(&format!("select {key}{record} from {table} order by {key}")).map_err(&error)?;
    let mut rows = statement.query([]).map_err(&error)?;
    while let Some(row) = rows.next().map_err(&error)? {
        let key = match key_kind {
            KeyKind::Number => Key::Number(row.get::<_, i64>(0).map_err(&error)?.cast_unsigned()),
            KeyKind::Text => Key::Text(row.get::<_, String>(0).map_err(&error)?.into()),
        };
        let record = if has_record { checked(blob(row, 1)?)? } else { &[] };
        take(into, key, record).map_err(|e| StorageError::Corrupt(format!("{STATE}: {table}: {e}")))?;
    }
    Ok(())
}

/// Checks all pages, indexes and job records, and that no finished job is missing. The state machine would not notice a
/// missing finished job, because it does not need them.
pub(crate) fn check_records(conn: &Connection) -> Result<LiveSummary, StorageError> {
    let check: String =
        conn.query_row("pragma integrity_check(1)", [], |r| r.get(0)).map_err(StorageError::sqlite(STATE))?;
    if check != "ok" {
        return Err(StorageError::Corrupt(format!("{STATE}: {check}")));
    }
    references::check(conn)?;
    let (live, finished, digest) = jobs::store::check(conn)?;
    let counted = read_meta(conn)?.map_or((0, 0), |meta| (meta.finish_seq, meta.finished_digest));
    if counted != (finished, digest) {
        let (written, _) = counted;
        return Err(StorageError::Corrupt(format!(
            "{STATE}: its {finished} finished jobs are not the {written} that were written"
        )));
    }
    Ok(live)
}

/// Returns whether the database must have more than `found` finished jobs. False if its totals cannot be read.
pub(crate) fn lacks_finished_jobs(conn: &Connection, found: u64) -> bool {
    let (Ok(Some(meta)), Ok((deleted, _))) = (read_meta(conn), deletion::deleted(conn)) else { return false };
    found < meta.finish_seq.saturating_sub(deleted)
}

pub(crate) fn read_meta(db: &impl Database) -> Result<Option<Meta>, StorageError> {
    let mut meta = read_rows(db, "select record from meta", Vec::new(), |r| unpack::<Meta>(blob(r, 0)?))?;
    Ok(meta.pop())
}

/// Turns a received snapshot into the state database of this directory, and records that it was installed.
pub(crate) fn adopt(conn: &Connection, storage_id: &str, start: &LogStart) -> Result<(), StorageError> {
    let adopted = Transaction::run(conn, |tx| {
        make_tables(tx)?;
        tx.execute("update meta set storage_id = ?", [storage_id])?;
        write_position(tx, start, true)
    });
    adopted.map_err(StorageError::sqlite(STATE))
}

impl StateStore {
    pub(crate) fn new(storage_id: &str) -> StateStore {
        let storage_id = storage_id.into();
        let retention = Arc::default();
        StateStore {
            storage_id,
            retention,
            finished_bytes_max: None,
            returns_all_pages: false,
            deleted_bytes_max: LogCompaction::default().deleted_bytes_max,
            cache_bytes: STATE_CACHE_BYTES_MAX,
            segments: Segments::default(),
        }
    }

    /// Claims the segments that the database refers to, and releases the others. All its writes must be durable.
    pub(crate) fn report_segments(&self, conn: &Connection) -> Result<(), StorageError> {
        let uses = references::uses(conn)?;
        if !uses.is_empty() || self.segments.has_payloads() {
            self.segments.report(uses, is_frozen(conn)?);
        }
        Ok(())
    }

    pub(crate) fn storage_id(&self) -> &str {
        &self.storage_id
    }

    /// Closes a corrupt database, and keeps its files as `state.db.damaged`. `conn` has no file afterwards.
    ///
    /// # Errors
    /// The disk failed: the process must end.
    pub fn move_aside(conn: &mut Connection, files: &dyn Files) -> Result<(), StorageError> {
        let placeholder = Connection::open_in_memory().map_err(StorageError::sqlite(STATE))?;
        drop(std::mem::replace(conn, placeholder));
        set_file_aside(files, STATE)
    }

    /// Deletes the next batch of finished jobs that are due for deletion, and returns whether more remain. This is for
    /// a node with nothing to write, as [`StateStore::write`] does the same.
    ///
    /// # Errors
    /// As [`StateStore::write`].
    pub fn delete_finished(&self, conn: &mut Connection) -> Result<bool, StorageError> {
        let error = StorageError::sqlite(STATE);
        let tx = Transaction::begin(conn).map_err(&error)?;
        let step = self.delete_next(&tx, &[]).map_err(&error)?;
        tx.commit().map_err(&error)?;
        Self::return_space(conn, step)
    }

    /// Checks all pages, indexes, jobs and blocks at once, for tests. A node [scrubs](super::scrub) in small steps instead.
    ///
    /// # Errors
    /// The disk failed, or the database is damaged.
    pub fn check_all(conn: &Connection) -> Result<(), StorageError> {
        check_records(conn).and_then(|_| jobs::blocks::check(conn))
    }

    /// Writes all changes, and the position from which the log continues, in one transaction. Durable when it returns.
    /// Returns whether more finished jobs remain to be deleted.
    ///
    /// # Errors
    /// The disk failed, or the database is damaged. Nothing was written.
    pub fn write(&self, conn: &mut Connection, changes: &Changes, start: &LogStart) -> Result<bool, StorageError> {
        self.write_referring(conn, changes, start, &[])
    }

    /// Like [`StateStore::write`]. If one of `sources` is in a segment, its jobs refer to their payloads there.
    pub(crate) fn write_referring(
        &self,
        conn: &mut Connection,
        changes: &Changes,
        start: &LogStart,
        sources: &[Source],
    ) -> Result<bool, StorageError> {
        assert_eq!(start.index, Index(changes.applied), "the state and the start of the log are at different indexes");
        let error = StorageError::sqlite(STATE);
        // Set this every time, because installing a snapshot replaces the connection.
        set_cache(conn, self.cache_bytes).map_err(&error)?;
        let tx = Transaction::begin(conn).map_err(&error)?;
        references::insert(&tx, &references::locate(&self.segments, &changes.records.jobs, sources)).map_err(&error)?;
        jobs::store::write(&tx, &changes.records)?;
        changes.tables.iter().try_for_each(|table| write_table(&tx, table)).map_err(&error)?;
        // This write replaces the row `meta`, so it does not matter if the old one is corrupt.
        let before = read_meta(&tx).unwrap_or_default();
        finish_times::write(&tx, before.as_ref(), &changes.meta, &changes.records).map_err(&error)?;
        self.write_meta(&tx, changes).map_err(&error)?;
        let step = self.delete_next(&tx, &changes.records.jobs).map_err(&error)?;
        write_position(&tx, start, false).map_err(&error)?;
        tx.commit().map_err(&error)?;
        Self::return_space(conn, step)
    }

    /// Runs one deletion step, and counts more jobs towards the size limit.
    fn delete_next(&self, tx: &Transaction<'_>, written: &[Arc<Job>]) -> rusqlite::Result<deletion::Step> {
        let mut step = deletion::step(tx, &self.retention, written, self.returns_all_pages, self.deleted_bytes_max)?;
        step.has_more |= finished_bytes::count_next(tx, &self.retention, self.finished_bytes_max, written.len())?;
        Ok(step)
    }

    /// Forces a checkpoint if the step freed pages. Only a checkpoint shrinks the file, and SQLite would wait for more
    /// writes.
    fn return_space(conn: &Connection, step: deletion::Step) -> Result<bool, StorageError> {
        if step.has_shrunk && !is_frozen(conn)? {
            checkpoint(conn)?;
        }
        Ok(step.has_more)
    }

    fn write_meta(&self, tx: &Transaction<'_>, changes: &Changes) -> rusqlite::Result<()> {
        tx.execute(
            "insert or replace into meta values (1, ?, ?, ?)",
            params![&*self.storage_id, changes.applied.cast_signed(), pack(&changes.meta)],
        )
    }

    /// Returns a job, live or finished, as last written.
    ///
    /// # Errors
    /// The disk failed, or the record is damaged.
    pub fn job(&self, conn: &Connection, id: JobId) -> Result<Option<Job>, StorageError> {
        jobs::store::find(conn, id)
    }

    /// Returns these jobs with their payloads, as last written.
    ///
    /// # Errors
    /// As [`StateStore::job`].
    pub fn jobs(&self, conn: &Connection, ids: &[JobId]) -> Result<Vec<Job>, StorageError> {
        jobs::store::find_all(conn, ids)
    }

    /// Returns the result that is kept for the children of a job, as last written.
    ///
    /// # Errors
    /// As [`StateStore::job`].
    pub fn parent_result(&self, conn: &Connection, parent: JobId) -> Result<Option<Bytes>, StorageError> {
        let key = RowKey::Number(parent.0.cast_signed());
        let sql = format!("select record from {RESULT_TABLE} where id = ?");
        let rows = read_rows(conn, &sql, vec![key.to_sql()], |row| unpack(blob(row, 0)?));
        Ok(rows.map_err(|error| error.in_record(Record::Row { table: RESULT_TABLE.into(), key }))?.pop())
    }

    /// Adds to a lookup what only the database has.
    ///
    /// # Errors
    /// As [`StateStore::job`].
    pub fn complete(&self, conn: &Connection, lookup: &mut Lookup) -> Result<(), StorageError> {
        lookup.complete(|id| self.job(conn, id), |id| self.parent_result(conn, id))
    }

    /// Returns the key changes with these row ids, skipping any that do not exist.
    ///
    /// # Errors
    /// As [`StateStore::job`].
    pub fn key_changes(conn: &Connection, row_ids: &[u64]) -> Result<Vec<(u64, KeyValue)>, StorageError> {
        let [inline, separate] =
            [CHANGE_TABLE, VALUE_TABLE].map(|table| (table, format!("select record from {table} where id = ?")));
        let has_value_table = conn.table_exists(None, VALUE_TABLE).map_err(StorageError::sqlite(STATE))?;
        let mut found = Vec::with_capacity(row_ids.len());
        for row_id in row_ids {
            let key = RowKey::Number(row_id.cast_signed());
            let read = |(table, sql): &(&str, String)| {
                let rows = read_rows(conn, sql, vec![key.to_sql()], |row| unpack(blob(row, 0)?));
                rows.map_err(|error| error.in_record(Record::Row { table: (*table).into(), key: key.clone() }))
            };
            // A snapshot may come from a release without this table.
            let mut rows = if has_value_table { read(&separate)? } else { Vec::new() };
            if rows.is_empty() {
                rows = read(&inline)?;
            }
            found.extend(rows.pop().map(|change| (*row_id, change)));
        }
        Ok(found)
    }

    /// Returns the audit log entries before a position, newest first.
    ///
    /// # Errors
    /// As [`StateStore::job`].
    pub fn audit_entries(
        conn: &Connection,
        trail: Trail,
        before: u64,
        limit: usize,
    ) -> Result<Vec<(u64, audit::Entry)>, StorageError> {
        let table = trail.table();
        let sql = format!("select id, record from {table} where id < ? order by id desc limit {limit}");
        read_rows(conn, &sql, vec![i64::try_from(before).unwrap_or(i64::MAX).into()], |row| {
            let position: i64 = row.get(0).map_err(StorageError::sqlite(STATE))?;
            let record = || Record::Row { table: table.into(), key: RowKey::Number(position) };
            let entry = unpack(blob(row, 1)?).map_err(|error| error.in_record(record()))?;
            Ok((position.cast_unsigned(), entry))
        })
    }

    /// Returns a copy of this store with different retention rules.
    #[must_use]
    pub fn with_retention(&self, retention: JobSettings) -> StateStore {
        StateStore { retention: Arc::new(retention), ..self.clone() }
    }

    /// Finds the finished jobs that have expired, without deleting them. `written_jobs` is the size of the last write.
    ///
    /// # Errors
    /// The disk failed.
    pub fn expired(&self, conn: &Connection, written_jobs: usize) -> Result<Expired, StorageError> {
        let Some(meta) = read_meta(conn)? else { return Ok(Expired::default()) };
        expired::find(conn, &self.retention, self.finished_bytes_max, &meta, written_jobs)
            .map_err(StorageError::sqlite(STATE))
    }

    /// Returns the number of jobs that `keep_finished` covers, and a sample of the oldest `surplus` of them.
    ///
    /// # Errors
    /// The disk failed.
    pub fn kept(&self, conn: &Connection, surplus: u64) -> Result<raftdeck_jobs::RetentionSample, StorageError> {
        let finished = read_meta(conn)?.map_or(0, |meta| meta.finish_seq);
        expired::sample(conn, &self.retention, finished, surplus).map_err(StorageError::sqlite(STATE))
    }

    /// Counts the stored jobs that have failed permanently. Looks at no more than `limit` jobs, and only counts those
    /// in `queues`, unless that is empty.
    ///
    /// # Errors
    /// As [`StateStore::job`].
    pub fn count_discarded(&self, conn: &Connection, queues: &[String], limit: u32) -> Result<u64, StorageError> {
        jobs::store::count_discarded(conn, queues, limit)
    }
}

fn write_table(tx: &Transaction<'_>, changes: &TableChanges) -> rusqlite::Result<()> {
    let TableChanges { schema: Schema { table, key, has_record, .. }, put, delete, delete_below } = changes;
    let values = if *has_record { "?, ?" } else { "?" };
    tx.with_statement(&format!("insert or replace into {table} values ({values})"), |row| {
        let mut packed = Vec::new();
        for (key, record) in put {
            if *has_record {
                pack_into(&mut packed, record);
                row.execute(params![sql_key(key), packed])?;
            } else {
                row.execute([sql_key(key)])?;
            }
        }
        Ok(())
    })?;
    if !delete.is_empty() {
        tx.execute_each(&format!("delete from {table} where {key} = ?"), delete.iter().map(|key| [sql_key(key)]))?;
    }
    if *delete_below > 0 {
        tx.execute(&format!("delete from {table} where {key} < ?"), [delete_below.cast_signed()])?;
    }
    Ok(())
}

fn sql_key(key: &Key) -> ValueRef<'_> {
    match key {
        Key::Number(number) => ValueRef::Integer(number.cast_signed()),
        Key::Text(text) => text.as_str().into(),
    }
}

fn write_position(tx: &Transaction<'_>, start: &LogStart, installed: bool) -> rusqlite::Result<()> {
    let LogStart { index, term, membership } = start.clone();
    let record = pack(&PositionRecord { index: index.0, term: term.0, membership, installed });
    tx.execute("insert or replace into position values (1, ?)", [record])
}

/// Prefixes a small record with its checksum.
fn pack_into(packed: &mut Vec<u8>, record: &[u8]) {
    packed.clear();
    packed.extend(crc32fast::hash(record).to_le_bytes());
    packed.extend(record);
}

/// Encodes a value, and prefixes it with its checksum.
pub(crate) fn pack<T: Serialize>(value: &T) -> Vec<u8> {
    let mut packed = Vec::new();
    pack_into(&mut packed, &raftdeck_state_machine::encode_record(value));
    packed
}

/// Verifies the checksum of a packed record, and returns the record.
pub(crate) fn checked(packed: &[u8]) -> Result<&[u8], StorageError> {
    let record =
        packed.split_at_checked(CHECKSUM_BYTES).filter(|(sum, record)| crc32fast::hash(record).to_le_bytes() == *sum);
    let corrupt = || StorageError::Corrupt(format!("{STATE}: a record does not match its checksum"));
    record.map(|(_, record)| record).ok_or_else(corrupt)
}

/// Verifies and decodes a record that [`pack`] has written.
pub(crate) fn unpack<T: DeserializeOwned>(packed: &[u8]) -> Result<T, StorageError> {
    raftdeck_state_machine::decode_record(checked(packed)?).map_err(|e| StorageError::Corrupt(format!("{STATE}: {e}")))
}

/// Returns the state machine of a group before its first entry.
#[must_use]
pub fn new_machine(group: GroupId) -> Machine {
    Machine::with_id_offset(job_id_offset(group))
}
