//! Scrubbing reads all records of the state database, a few at a time, to find corruption before a client does.
//!
//! Release 0.2.0 stored long payloads inside live records. A pass also moves those to their own rows, using one small
//! transaction per step that frees as much space as it writes.

use raftdeck_jobs::{Job, JobId, limits::PAYLOAD_ROW_BYTES_MIN};
use raftdeck_state_machine::{KeyKind, Schema};
use tokio_rusqlite::rusqlite::{Connection, Row};

use super::{
    record::{Record, RowKey},
    schema,
    store::{checked, lacks_finished_jobs},
};
use crate::storage::{
    STATE,
    error::StorageError,
    jobs::{self, payloads::Layout, store::COMPLETED},
    rescue::repair::{self, JOB_TABLES, TABLES},
    segments::references,
    sqlite::{blob, drop_cache},
    transaction::{Database as _, Transaction},
};

/// The fixed cost that we count per row, so that a step over short rows takes no longer than one over long rows.
const ROW_BYTES: u64 = 200;

/// Where a pass continues. The default is its beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The current table. The job tables come first, followed by those of the services and `finish_order`.
    table: usize,
    after: Option<RowKey>,
}

#[derive(Debug, Default)]
pub struct Scrubbed {
    /// `None` at the end of a pass.
    pub next: Option<Cursor>,
    pub bytes: u64,
    pub corrupt: Vec<Record>,
}

/// Checks about `bytes_max` of records. Only set `moves_payloads` if every member can read payload rows.
///
/// # Errors
/// The disk failed, or a table is corrupt beyond single records.
pub fn step(conn: &Connection, from: Cursor, bytes_max: u64, moves_payloads: bool) -> Result<Scrubbed, StorageError> {
    if from == Cursor::default() {
        drop_cache(conn)?; // A small database would otherwise never be read from its file.
        schema::check(conn)?;
        references::uses(conn)?;
    }
    let mut step = Step { conn, bytes_max, moves_payloads, scrubbed: Scrubbed::default(), to_move: Vec::new() };
    let mut after = from.after;
    // Continue through the tables until the budget runs out. A check returns the key to resume after, or `None` at the
    // end of its table.
    for table in from.table..=JOB_TABLES.len() + TABLES.len() {
        after = match table.checked_sub(JOB_TABLES.len()) {
            None => step.check_jobs(table, after)?,
            Some(position) if position < TABLES.len() => step.check_rows(TABLES[position], after)?,
            Some(_) => step.check_finish_order(after)?,
        };
        if after.is_some() {
            step.scrubbed.next = Some(Cursor { table, after });
            break;
        }
    }
    if !step.to_move.is_empty() {
        let tx = Transaction::begin(conn).map_err(StorageError::sqlite(STATE))?;
        let layout = Layout::of(&tx).map_err(StorageError::sqlite(STATE))?;
        for job in &step.to_move {
            repair::replace_job(&tx, job, &jobs::rows::write_head(&tx, layout, job)?)?;
        }
        tx.commit().map_err(StorageError::sqlite(STATE))?;
    }
    Ok(step.scrubbed)
}

/// Checks that a job is in the state index. Indexes have no checksum, and a list or purge would silently miss the job.
fn check_index(conn: &Connection, job: &Job) -> Result<(), StorageError> {
    if !job.state.is_final() || job.state.number() <= COMPLETED {
        return Ok(());
    }
    let sql =
        format!("select 1 from finished indexed by finished_badly where state > {COMPLETED} and state = ? and id = ?");
    let found = conn.first_row(&sql, (job.state.number(), job.id.0.cast_signed()), |_| Ok(()));
    found
        .map_err(StorageError::sqlite(STATE))?
        .ok_or_else(|| StorageError::Corrupt(format!("{STATE}: an index lacks job {}", job.id)))
}

/// The state of one step. `to_move` collects the jobs whose payloads we move to their own rows.
struct Step<'a> {
    conn: &'a Connection,
    bytes_max: u64,
    moves_payloads: bool,
    scrubbed: Scrubbed,
    to_move: Vec<Job>,
}

impl Step<'_> {
    /// Checks the jobs of one of the [`JOB_TABLES`], starting after the key `after`.
    fn check_jobs(&mut self, table: usize, after: Option<RowKey>) -> Result<Option<RowKey>, StorageError> {
        self.walk(JOB_TABLES[table], ("id", KeyKind::Number), after, |step, row, _| {
            match repair::check_job(step.conn, row) {
                Ok(job) => {
                    check_index(step.conn, &job)?;
                    step.scrubbed.bytes += (job.payload_bytes() + job.end.result.len()) as u64;
                    let needs_row = !job.state.is_final() && job.payload_bytes() >= PAYLOAD_ROW_BYTES_MIN;
                    if step.moves_payloads && needs_row && job.absent_bytes == 0 {
                        step.to_move.push(job);
                    }
                }
                Err(error) if error.is_corruption() => {
                    let id: i64 = row.get("id").map_err(StorageError::sqlite(STATE))?;
                    step.scrubbed.corrupt.push(Record::Job(JobId(id.cast_unsigned())));
                }
                Err(error) => return Err(error),
            }
            Ok(())
        })
    }

    /// Verifies the checksums of a service's table, starting after the key `after`.
    fn check_rows(&mut self, schema: Schema, after: Option<RowKey>) -> Result<Option<RowKey>, StorageError> {
        let select = format!("select record, {} from {}", schema.key, schema.table);
        self.walk(&select, (schema.key, schema.key_kind), after, |step, row, key| {
            match blob(row, 0).and_then(checked) {
                Ok(record) => step.scrubbed.bytes += record.len() as u64,
                Err(_) => step.scrubbed.corrupt.push(Record::Row { table: schema.table.into(), key: key.clone() }),
            }
            Ok(())
        })
    }

    /// Checks that each job in `finish_order` has a record, because a corrupt page can hide rows without an error.
    fn check_finish_order(&mut self, after: Option<RowKey>) -> Result<Option<RowKey>, StorageError> {
        let error = StorageError::sqlite(STATE);
        let select = "select job, job in (select id from finished), seq from finish_order";
        self.walk(select, ("seq", KeyKind::Number), after, |step, row, _| {
            if row.get(1).map_err(&error)? {
                return Ok(());
            }
            // `finish_order` has no checksum, so its id may be what is wrong.
            let found: i64 = step.conn.value("select count(*) from finished").map_err(&error)?;
            if !lacks_finished_jobs(step.conn, found.cast_unsigned()) {
                return Ok(());
            }
            let job = JobId(row.get::<_, i64>(0).map_err(&error)?.cast_unsigned());
            Err(StorageError::Corrupt(format!("{STATE}: the finished job {job} is missing")))
        })
    }

    /// Visits a table's rows in key order. Returns the last key visited if the step's budget runs out first.
    fn walk(
        &mut self,
        select: &str,
        (column, kind): (&str, KeyKind),
        mut last: Option<RowKey>,
        visit: impl Fn(&mut Self, &Row<'_>, &RowKey) -> Result<(), StorageError>,
    ) -> Result<Option<RowKey>, StorageError> {
        let error = StorageError::sqlite(STATE);
        let condition = if last.is_some() { format!("where {column} > ?") } else { String::new() };
        let mut statement = self.conn.prepare(&format!("{select} {condition} order by {column}")).map_err(&error)?;
        let column = statement.column_index(column).map_err(&error)?;
        let bound = tokio_rusqlite::rusqlite::params_from_iter(last.as_ref().map(RowKey::to_sql));
        let mut rows = statement.query(bound).map_err(&error)?;
        while let Some(row) = rows.next().map_err(&error)? {
            let key = match kind {
                KeyKind::Number => RowKey::Number(row.get(column).map_err(&error)?),
                KeyKind::Text => RowKey::Text(row.get(column).map_err(&error)?),
            };
            if last.is_some_and(|last| key <= last) {
                return Err(StorageError::Corrupt(format!("{STATE}: the rows of a table are out of order")));
            }
            visit(self, row, &key)?;
            last = Some(key);
            self.scrubbed.bytes += ROW_BYTES;
            if self.scrubbed.bytes >= self.bytes_max {
                return Ok(last);
            }
        }
        Ok(None)
    }
}
