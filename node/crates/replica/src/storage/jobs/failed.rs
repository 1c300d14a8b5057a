//! An index of the finished jobs that have [failed](Ending::Failed), and their number in each queue. With it, retention
//! can spare and count these jobs without decoding a record. Jobs that complete pay nothing for it.
//!
//! The first write of a log with [`Feature::FailedRetention`] creates the index. Older jobs are then added in steps,
//! and retention waits for that.

use raftdeck_jobs::{Ending, Job, JobState};
use raftdeck_state_machine::{Feature, LogFormat};
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection, Row},
};

use super::{rows::read_job, store::COMPLETED};
use crate::storage::{
    STATE,
    error::StorageError,
    sqlite::delete_rows,
    transaction::{Database, Transaction},
};

const CANCELLED: u8 = JobState::Cancelled.number();
const DISCARDED: u8 = JobState::Discarded.number();

/// Maximum number and size of the older jobs that one step reads.
const STEP_JOBS: usize = 2_000;
const STEP_BYTES: usize = 8 << 20;

/// How many jobs [`estimate_bytes`] reads.
const SAMPLES: u32 = 32;

/// In `failed_counts`, the row with an empty name has the sum of all queues.
const SCHEMA: &str = "
    create table failed_jobs (id integer primary key, queue text not null) strict;
    create table failed_counts (queue text primary key, jobs integer not null) strict, without rowid;
    insert into failed_counts values ('', 0);
    create trigger failed_add after insert on failed_jobs begin
        insert into failed_counts select new.queue, 0 where not exists (select 1 from failed_counts where queue = new.queue);
        update failed_counts set jobs = jobs + 1 where queue in (new.queue, '');
    end;
    create trigger failed_remove after delete on failed_jobs begin
        update failed_counts set jobs = jobs - 1 where queue in (old.queue, '');
        delete from failed_counts where queue = old.queue and queue != '' and jobs = 0;
    end;
    create table failed_backlog (state integer not null, after_job integer not null) strict;
";

/// Creates the index if the log format allows it.
pub(crate) fn make_index(tx: &Transaction<'_>, format: LogFormat) -> rusqlite::Result<()> {
    if !format.has(Feature::FailedRetention) || tx.has_table("failed_jobs")? {
        return Ok(());
    }
    tx.execute_batch(SCHEMA)?;
    tx.execute("insert into failed_backlog values (?, 0)", [CANCELLED])
}

/// Drops the index if it is a *draft*, which release 0.8.0 stored for an older log. A draft lists all cancelled jobs.
pub(crate) fn drop_draft(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    if !tx.has_table("failed_draft")? {
        return Ok(());
    }
    tx.execute_batch(
        "drop table failed_draft; drop table failed_jobs; drop table failed_counts; drop table if exists failed_backlog",
    )
}

/// Returns whether the index exists, and has all older jobs.
pub(crate) fn is_complete(db: &impl Database) -> rusqlite::Result<bool> {
    Ok(db.has_table("failed_jobs")? && !db.has_table("failed_backlog")?)
}

/// Adds a job that has just finished, if it has failed.
pub(crate) fn add(tx: &Transaction<'_>, job: &Job) -> rusqlite::Result<()> {
    if job.ending() == Some(Ending::Failed) && tx.has_table("failed_jobs")? {
        insert(tx, job.id.0.cast_signed(), &job.queue)?;
    }
    Ok(())
}

fn insert(tx: &Transaction<'_>, job: i64, queue: &str) -> rusqlite::Result<()> {
    tx.execute("insert or ignore into failed_jobs values (?, ?)", params![job, queue])
}

/// Removes deleted jobs from the index.
pub(crate) fn remove(tx: &Transaction<'_>, jobs: &[i64]) -> rusqlite::Result<()> {
    if tx.has_table("failed_jobs")? && tx.value("select exists (select 1 from failed_jobs)")? {
        delete_rows(tx, "failed_jobs", jobs.to_vec())?;
    }
    Ok(())
}

/// Indexes the next batch of older jobs: first the cancelled ones, then the discarded ones. Returns whether any remain.
pub(crate) fn continue_backlog(tx: &Transaction<'_>) -> rusqlite::Result<bool> {
    if !tx.has_table("failed_backlog")? {
        return Ok(false);
    }
    let position = tx.first_row("select state, after_job from failed_backlog", [], |row| <(u8, i64)>::try_from(row))?;
    let (mut state, after_job) = position.unwrap_or((CANCELLED, 0));
    let mut stopped_at = add_older(tx, state, after_job)?;
    if stopped_at.is_none() && state != DISCARDED {
        state = DISCARDED;
        stopped_at = add_older(tx, state, 0)?;
    }
    match stopped_at {
        Some(job) => tx.execute("update failed_backlog set state = ?, after_job = ?", params![state, job])?,
        None => tx.execute_batch("drop table failed_backlog")?,
    }
    Ok(stopped_at.is_some())
}

/// Indexes the jobs in one state after the id `after_job`. Returns the last id if the step has no room for more.
fn add_older(tx: &Transaction<'_>, state: u8, after_job: i64) -> rusqlite::Result<Option<i64>> {
    // `state > completed` looks redundant, but lets SQLite use the partial index `finished_badly`.
    let sql = format!(
        "select record, crc, id, queue, length(record) from finished
         where state = {state} and state > {COMPLETED} and id > ? order by id"
    );
    tx.with_statement(&sql, |select| {
        let mut rows = select.query([after_job])?;
        let mut jobs = 0;
        let mut bytes = 0;
        while let Some(row) = rows.next()? {
            let id = row.get(2)?;
            // If a record is corrupt, we cannot tell why the job was cancelled, so we keep the job.
            if state == DISCARDED || !read_job(row).is_ok_and(|job| job.ending() == Some(Ending::Cancelled)) {
                insert(tx, id, row.get_ref(3)?.as_str().unwrap_or_default())?;
            }
            jobs += 1;
            bytes += row.get::<_, u32>(4).unwrap_or(0) as usize;
            if jobs >= STEP_JOBS || bytes >= STEP_BYTES {
                return Ok(Some(id));
            }
        }
        Ok(None)
    })
}

/// Counts the indexed jobs of one queue, or of all queues if the name is empty. The index must exist.
pub(crate) fn count(db: &impl Database, queue: &str) -> rusqlite::Result<u64> {
    let jobs = db.first_row("select jobs from failed_counts where queue = ?", [queue], |row| row.get::<_, i64>(0))?;
    Ok(jobs.map_or(0, i64::cast_unsigned))
}

/// Estimates the disk space of the failed jobs from a sample that is spread over their ids.
///
/// # Errors
/// The disk failed.
pub fn estimate_bytes(conn: &Connection) -> Result<u64, StorageError> {
    let estimate = || {
        if !conn.has_table("failed_jobs")? || count(conn, "")? == 0 {
            return Ok(0);
        }
        let first: i64 = conn.value("select min(id) from failed_jobs")?;
        let last: i64 = conn.value("select max(id) from failed_jobs")?;
        let sql = "select record, crc, length(record) from failed_jobs cross join finished using (id)
                   where id >= ? order by id limit 1";
        let size = |row: &Row<'_>| Ok(row.get::<_, u32>(2)? + read_job(row).map_or(0, |job| job.absent_bytes));
        let mut sampled_bytes = 0;
        for sample in 0..SAMPLES {
            let id = first + (last - first) * i64::from(sample) / i64::from(SAMPLES);
            sampled_bytes += u64::from(conn.first_row(sql, [id], size)?.unwrap_or(0));
        }
        Ok(count(conn, "")? * sampled_bytes / u64::from(SAMPLES))
    };
    estimate().map_err(StorageError::sqlite(STATE))
}

/// Returns an expression over a row of `finished`, for [`ending`]. It is the job's state, except that a job that was
/// cancelled for a failure counts as discarded. That exception needs a complete index.
pub(crate) fn ending_sql(db: &impl Database) -> rusqlite::Result<String> {
    if !is_complete(db)? {
        return Ok("state".to_owned());
    }
    Ok(format!("iif(exists (select 1 from failed_jobs where failed_jobs.id = finished.id), {DISCARDED}, state)"))
}

/// Reads a column that was selected with [`ending_sql`].
pub(crate) fn ending(row: &Row<'_>, column: usize) -> Ending {
    match row.get(column) {
        Ok(COMPLETED) => Ending::Completed,
        Ok(CANCELLED) => Ending::Cancelled,
        Ok(_) | Err(_) => Ending::Failed,
    }
}
