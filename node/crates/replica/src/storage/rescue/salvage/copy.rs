//! A *salvaged copy* is a new database with every good row of a state database, plus a list of where rows may be
//! missing.
//!
//! Its pages are intact, so the rest of the salvage can use plain SQL. Tables that a node can derive are left out, and
//! payloads from segments are copied into their rows.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Job, JobId, Meta};
use raftdeck_raft::{Index, LogStart, Origin};
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection, params_from_iter, types::Value},
};

use super::{
    pages::{Found, Pages},
    schema::Schema,
};
use crate::storage::{
    Files, STATE, StorageError,
    damaged_files::remove,
    jobs::{
        self,
        payloads::{PIECE_IDS_PER_JOB, PIECES},
    },
    segments::references,
    sqlite::close,
    state::{
        self,
        store::{checked, unpack},
    },
    transaction::{Database as _, Transaction},
};

/// We yield to urgent reads after this many rows.
const ROWS_AT_A_TIME: usize = 100;

/// What we know about a salvaged copy: its file name, its position in the log, and where it may lack rows.
#[derive(Debug, Default)]
pub(super) struct SalvagedCopy {
    pub(super) name: String,
    /// The storage id of the original.
    pub(super) owner: Option<String>,
    pub(super) applied: Option<Index>,
    pub(super) position: Option<LogStart>,
    pub(super) meta: Option<Meta>,
    pub(super) origin: Origin,
    /// Only tables with a gap have an entry.
    pub(super) gaps: BTreeMap<String, Vec<Gap>>,
    /// The unfinished jobs whose rows were found, but fail their checksums.
    pub(super) corrupt_live: BTreeSet<JobId>,
}

/// A range of keys between two good rows, in which rows may be missing.
#[derive(Clone, Debug, Default)]
pub(super) struct Gap {
    pub(super) after: Option<Value>,
    pub(super) before: Option<Value>,
}

/// Opens a scratch database. It is useless after a crash, so nothing is synced.
pub(super) fn connect_scratch(files: &dyn Files, name: &str) -> Result<Connection, StorageError> {
    let conn = files.connect(name)?;
    let pragmas = "pragma auto_vacuum = incremental; pragma journal_mode = off; pragma synchronous = off";
    conn.execute_batch(pragmas).map_err(StorageError::sqlite(STATE))?;
    Ok(conn)
}

impl SalvagedCopy {
    /// Copies the good rows of a file, which must not be written meanwhile. Calls `serve_reads` every few milliseconds.
    /// Returns `None` if the file holds no state.
    pub(super) fn make(
        pages: &Pages<'_>,
        (to, name): (&dyn Files, &str),
        serve_reads: &dyn Fn(),
    ) -> Result<Option<SalvagedCopy>, StorageError> {
        let error = StorageError::sqlite(STATE);
        if pages.is_empty() {
            return Ok(None);
        }
        remove(to, name)?;
        let conn = connect_scratch(to, name)?;
        let tx = Transaction::begin(&conn).map_err(&error)?;
        let mut salvaged = SalvagedCopy { name: name.to_owned(), ..SalvagedCopy::default() };
        for (table, root) in Schema::read(pages)?.make_tables(&tx, pages)? {
            let mut copy = TableCopy::new(&tx, &table).map_err(&error)?;
            match root {
                Some(root) => pages.walk(root, &mut |found| copy.add(found, serve_reads).map_err(&error))?,
                None => copy.open_gap(),
            }
            salvaged.corrupt_live.append(&mut copy.corrupt_live);
            let gaps = copy.into_gaps();
            if !gaps.is_empty() {
                salvaged.gaps.insert(table, gaps);
            }
        }
        references::resolve(&tx, |place| {
            serve_reads();
            place.read(pages.files)
        })?;
        tx.commit().map_err(&error)?;
        salvaged.read_head(&conn)?;
        close(conn)?;
        if salvaged.applied.is_none_or(|applied| applied == Index(0)) && salvaged.gaps.is_empty() {
            return remove(to, name).map(|()| None);
        }
        Ok(Some(salvaged))
    }

    /// Reads the rows `meta` and `position`. Both hold the applied index, but only `position` checksums it.
    fn read_head(&mut self, conn: &Connection) -> Result<(), StorageError> {
        let meta = conn.first_row("select storage_id, applied, record from meta", [], |row| {
            <(String, i64, Vec<u8>)>::try_from(row)
        });
        if let Some((owner, applied, record)) = meta.map_err(StorageError::sqlite(STATE))? {
            self.owner = Some(owner);
            self.applied = Some(Index(applied.cast_unsigned()));
            self.meta = unpack(&record).ok();
        }
        self.position = state::store::read_position(conn).ok().flatten().map(|position| position.start);
        self.applied = self.position.as_ref().map(|position| position.index).or(self.applied);
        self.origin = state::store::read_origin(conn).unwrap_or_default();
        Ok(())
    }

    pub(super) fn has_gap(&self, table: &str) -> bool {
        self.gaps.contains_key(table)
    }

    /// Returns whether a job's id falls into one of the gaps of `table`.
    pub(super) fn may_lack(&self, table: &str, job: JobId) -> bool {
        let id = job.0.cast_signed();
        self.gaps.get(table).into_iter().flatten().any(|gap| {
            let is_outside = matches!(gap.after, Some(Value::Integer(after)) if id <= after)
                || matches!(gap.before, Some(Value::Integer(before)) if id >= before);
            !is_outside
        })
    }
}

struct Column {
    name: String,
    kind: String,
    is_key: bool,
}

struct TableCopy<'a> {
    tx: &'a Transaction<'a>,
    table: &'a str,
    columns: Vec<Column>,
    rows: usize,
    /// The key of the last good row.
    last_key: Option<Value>,
    /// A gap whose end we have not reached yet.
    open_gap: Option<Gap>,
    gaps: Vec<Gap>,
    is_in_order: bool,
    corrupt_live: BTreeSet<JobId>,
}

impl<'a> TableCopy<'a> {
    fn new(tx: &'a Transaction<'a>, table: &'a str) -> rusqlite::Result<TableCopy<'a>> {
        let columns = tx.with_statement("select name, upper(type), pk from pragma_table_info(?)", |select| {
            select
                .query_map([table], |row| Ok(Column { name: row.get(0)?, kind: row.get(1)?, is_key: row.get(2)? }))?
                .collect()
        })?;
        Ok(TableCopy {
            tx,
            table,
            columns,
            rows: 0,
            last_key: None,
            open_gap: None,
            gaps: Vec::new(),
            is_in_order: true,
            corrupt_live: BTreeSet::new(),
        })
    }

    /// Copies a good row, which closes any open gap. Anything else opens a gap.
    fn add(&mut self, found: Found, serve_reads: &dyn Fn()) -> rusqlite::Result<()> {
        self.rows += 1;
        if self.rows.is_multiple_of(ROWS_AT_A_TIME) {
            serve_reads();
        }
        let key = match found {
            Found::Row { id, values } if matches!(self.table, "live" | "finished") => self.add_job(id, &values)?,
            Found::Row { id, values } => self.add_row(id, values)?,
            Found::Gap => None,
            Found::OutOfOrder => {
                self.is_in_order = false;
                None
            }
        };
        if key.is_none() {
            self.open_gap();
            return Ok(());
        }
        if let Some(gap) = self.open_gap.take() {
            self.gaps.push(Gap { before: key.clone(), ..gap });
        }
        self.last_key = key;
        Ok(())
    }

    /// Copies a job and returns its key, if the row is good. We only trust the record, which has a checksum.
    fn add_job(&mut self, id: Option<i64>, values: &[Value]) -> rusqlite::Result<Option<Value>> {
        let is_live = self.table == "live";
        let [.., Value::Blob(record), Value::Integer(crc)] = values else { return Ok(None) };
        match jobs::rows::decode(record, *crc as u32) {
            Ok(job) if job.state.is_final() != is_live => {
                insert_job(self.tx, &job, record)?;
                Ok(Some(Value::Integer(job.id.0.cast_signed())))
            }
            Err(_) if is_live => {
                self.corrupt_live.extend(id.map(|id| JobId(id.cast_unsigned())));
                Ok(None)
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Copies a row and returns its key, if the row is good.
    fn add_row(&self, id: Option<i64>, mut values: Vec<Value>) -> rusqlite::Result<Option<Value>> {
        if values.len() != self.columns.len() {
            return Ok(None);
        }
        // SQLite stores an integer primary key as the row id, and leaves the column null.
        if self.columns[0].is_key
            && let Some(id) = id
        {
            values[0] = Value::Integer(if self.table == PIECES { self.place_of_piece(id) } else { id });
        }
        let has_type = |(value, column): (&Value, &Column)| match (value, column.kind.as_str()) {
            (Value::Integer(_), "INTEGER") | (Value::Text(_), "TEXT") | (Value::Blob(_), "BLOB") => true,
            (value, _) => *value == Value::Null && self.table == "purges",
        };
        let has_checksum = match &values[..] {
            [.., Value::Blob(record)] if self.columns[values.len() - 1].name == "record" => checked(record).is_ok(),
            [_, Value::Blob(record), Value::Integer(crc)] => i64::from(crc32fast::hash(record)) == *crc,
            _ => true,
        };
        if !has_checksum || !values.iter().zip(&self.columns).all(has_type) {
            return Ok(None);
        }
        // No checksum covers an id. If two rows have the same one, believe the row that is in order.
        let follows_last =
            matches!((&self.last_key, &values[0]), (Some(Value::Integer(last)), Value::Integer(key)) if key > last);
        insert(self.tx, if follows_last { "replace" } else { "ignore" }, self.table, &values)?;
        Ok(values.into_iter().next())
    }

    /// Returns the id that a piece of a payload should have. A job's pieces are numbered without holes, so only the
    /// job is taken from the stored id.
    fn place_of_piece(&self, id: i64) -> i64 {
        let job = id.div_euclid(PIECE_IDS_PER_JOB);
        match self.last_key {
            _ if self.open_gap.is_some() || !self.is_in_order => id,
            Some(Value::Integer(last)) if last.div_euclid(PIECE_IDS_PER_JOB) == job => last.saturating_add(1),
            _ => job * PIECE_IDS_PER_JOB,
        }
    }

    fn open_gap(&mut self) {
        self.open_gap.get_or_insert_with(|| Gap { after: self.last_key.clone(), before: None });
    }

    /// Returns the table's gaps. If the rows were out of order, any key may be missing, so one gap covers the whole
    /// table.
    fn into_gaps(self) -> Vec<Gap> {
        if self.is_in_order { self.gaps.into_iter().chain(self.open_gap).collect() } else { vec![Gap::default()] }
    }
}

/// Inserts a row, unless its key already exists.
pub(super) fn insert_row(tx: &Transaction<'_>, table: &str, values: &[Value]) -> rusqlite::Result<()> {
    insert(tx, "ignore", table, values)
}

fn insert(tx: &Transaction<'_>, on_conflict: &str, table: &str, values: &[Value]) -> rusqlite::Result<()> {
    tx.execute(
        &format!("insert or {on_conflict} into {table} values ({})", vec!["?"; values.len()].join(", ")),
        params_from_iter(values),
    )
}

pub(super) fn insert_job(tx: &Transaction<'_>, job: &Job, record: &[u8]) -> rusqlite::Result<()> {
    let id = job.id.0.cast_signed();
    let crc = crc32fast::hash(record);
    if job.state.is_final() {
        let row = params![id, job.state.number(), job.queue.as_str(), job.handler.as_str(), record, crc];
        tx.execute("insert or ignore into finished values (?, ?, ?, ?, ?, ?)", row)
    } else {
        tx.execute("insert or ignore into live values (?, ?, ?)", params![id, record, crc])
    }
}
