//! Keeps the inputs of [failed](Ending::Failed) jobs: which of their parents have completed, and with what result.
//!
//! The index `input_readers` lists the parents of each failed job. [`TABLE`] has one row for each of those parents that
//! has completed, whether before or after the failure, until its last reader is retried or deleted. Retention can thus
//! delete the parent itself.
//!
//! The first write of a log with [`Feature::RequiredInputs`] creates the index. Older jobs are then added in steps, and
//! retention waits for that.

use bytes::Bytes;
use raftdeck_jobs::{Ending, Input, Job, JobId, JobRecords, JobState, RESULT_TABLE};
use raftdeck_state_machine::{Feature, KeyKind, Schema};
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection},
};

use super::{failed, rows::read_job, store::COMPLETED};
use crate::storage::{
    Record, RowKey,
    error::StorageError,
    sqlite::{blob, read_rows},
    state::store::{checked, pack, unpack},
    transaction::{Database, Transaction},
};

/// A row has the same form as in [`RESULT_TABLE`]. If the parent has no result, its record is empty.
pub(crate) const TABLE: Schema =
    Schema { table: "kept_inputs", key: "id", key_kind: KeyKind::Number, has_record: true };

/// Maximum number of the older jobs that one step reads, and of the bytes that it reads and copies.
const STEP_JOBS: usize = 2_000;
const STEP_BYTES: usize = 8 << 20;

const INDEX: &str = "
    create table input_readers (job integer not null, parent integer not null, primary key (job, parent)) strict;
    create index input_readers_by_parent on input_readers (parent);
    create table inputs_backlog (after_job integer not null) strict;
    insert into inputs_backlog values (0);
";

const HAS_READER: &str = "select 1 from input_readers where parent = ?";

pub(crate) fn make_table(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    tx.execute_batch("create table if not exists kept_inputs (id integer primary key, record blob not null) strict")
}

/// Adds the jobs that have failed, and keeps the inputs that a failed job has. Call this after the jobs are written,
/// and before rows are deleted from [`RESULT_TABLE`].
pub(crate) fn write(tx: &Transaction<'_>, records: &JobRecords) -> rusqlite::Result<()> {
    if !records.format.has(Feature::RequiredInputs) {
        return Ok(());
    }
    if !tx.has_table("input_readers")? {
        tx.execute_batch(INDEX)?;
    }
    for job in records.jobs.iter().filter(|job| job.ending() == Some(Ending::Failed)) {
        add_reader(tx, job)?;
    }
    if !has_readers(tx)? {
        return Ok(());
    }
    let completed = records.jobs.iter().filter(|job| job.state == JobState::Completed);
    let completed = completed.map(|job| (job.id, input_of(job)));
    for (parent, input) in completed.chain(records.inputs.clone()) {
        if tx.first_row(HAS_READER, [parent.0.cast_signed()], |_| Ok(()))?.is_some() {
            keep(tx, parent, &input)?;
        }
    }
    Ok(())
}

fn input_of(parent: &Job) -> Input {
    parent.result().cloned().map_or(Input::NoResult, Input::Result)
}

fn has_readers(tx: &Transaction<'_>) -> rusqlite::Result<bool> {
    Ok(tx.has_table("input_readers")? && tx.value("select exists (select 1 from input_readers)")?)
}

/// Indexes a failed job, and copies the results of its stored parents. Returns the bytes that it has copied.
fn add_reader(tx: &Transaction<'_>, job: &Job) -> rusqlite::Result<usize> {
    let unkept = format!(
        "select record, crc from finished
         where id = ?1 and state = {COMPLETED} and not exists (select 1 from kept_inputs where id = ?1)"
    );
    let mut bytes = 0;
    for parent in job.options.parents().map(|parent| parent.0.cast_signed()) {
        tx.execute("insert or ignore into input_readers values (?, ?)", [job.id.0.cast_signed(), parent])?;
        // A corrupt record is reported when a client reads it.
        if let Some(parent) = tx.first_row(&unkept, [parent], |row| Ok(read_job(row).ok()))?.flatten() {
            keep(tx, parent.id, &input_of(&parent))?;
            bytes += parent.end.result.len();
        }
    }
    Ok(bytes)
}

/// Stores an input. A result replaces a row without one, since a message from another group may omit it.
fn keep(tx: &Transaction<'_>, parent: JobId, input: &Input) -> rusqlite::Result<()> {
    const UNLESS_KEPT: &str =
        "on conflict do update set record = excluded.record where length(record) < length(excluded.record)";
    let id = parent.0.cast_signed();
    let record = match input {
        Input::Result(result) => pack(result),
        Input::NoResult => pack(&()),
        Input::Evicted => {
            let row = format!("select id, record from {RESULT_TABLE} where id = ?");
            return tx.execute(&format!("insert into kept_inputs {row} {UNLESS_KEPT}"), [id]);
        }
    };
    tx.execute(&format!("insert into kept_inputs values (?, ?) {UNLESS_KEPT}"), params![id, record])
}

/// Removes deleted jobs from the index, and deletes the inputs that only they had.
pub(crate) fn remove(tx: &Transaction<'_>, jobs: &[i64]) -> rusqlite::Result<()> {
    if !has_readers(tx)? {
        return Ok(());
    }
    let unshared = "
        delete from kept_inputs where id in (select parent from input_readers where job = ?1)
        and not exists (select 1 from input_readers where parent = id and job != ?1)";
    // While the index is incomplete, an input may have another reader. The last step of the backlog cleans up.
    let is_complete = !is_behind(tx)?;
    for job in jobs {
        if is_complete {
            tx.execute(unshared, [job])?;
        }
        tx.execute("delete from input_readers where job = ?", [job])?;
    }
    Ok(())
}

/// Returns whether older jobs are still to be indexed.
pub(crate) fn is_behind(db: &impl Database) -> rusqlite::Result<bool> {
    db.has_table("inputs_backlog")
}

/// Indexes the next batch of older jobs. Returns whether any remain.
pub(crate) fn continue_backlog(tx: &Transaction<'_>) -> rusqlite::Result<bool> {
    if !is_behind(tx)? {
        return Ok(false);
    }
    if !failed::is_complete(tx)? {
        return Ok(true);
    }
    let sql = "select record, crc, id, length(record) from failed_jobs cross join finished using (id)
               where id > (select after_job from inputs_backlog) order by id";
    let stopped_at = tx.with_statement(sql, |select| {
        let mut rows = select.query([])?;
        let mut jobs = 0;
        let mut bytes = 0;
        while let Some(row) = rows.next()? {
            if let Ok(job) = read_job(row) {
                bytes += add_reader(tx, &job)?;
            }
            jobs += 1;
            bytes += row.get::<_, u32>(3).unwrap_or(0) as usize;
            if jobs >= STEP_JOBS || bytes >= STEP_BYTES {
                return row.get::<_, i64>(2).map(Some);
            }
        }
        Ok(None)
    })?;
    match stopped_at {
        Some(job) => tx.execute("update inputs_backlog set after_job = ?", [job])?,
        None => tx.execute_batch(
            "drop table inputs_backlog; delete from kept_inputs where id not in (select parent from input_readers)",
        )?,
    }
    Ok(stopped_at.is_some())
}

/// Returns what is kept of a parent, if it has completed: its result, or `None` if it has none.
///
/// # Errors
/// The disk failed, or the row is corrupt.
pub fn find(conn: &Connection, parent: JobId) -> Result<Option<Option<Bytes>>, StorageError> {
    let key = RowKey::Number(parent.0.cast_signed());
    let rows = read_rows(conn, "select record from kept_inputs where id = ?", vec![key.to_sql()], |row| {
        let packed = blob(row, 0)?;
        if checked(packed)?.is_empty() { Ok(None) } else { unpack(packed).map(Some) }
    });
    Ok(rows.map_err(|error| error.in_record(Record::Row { table: TABLE.table.into(), key }))?.pop())
}
