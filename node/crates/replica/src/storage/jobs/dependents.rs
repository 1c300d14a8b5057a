//! An index of the jobs that were cancelled because of a parent, by each condition that they waited for.
//!
//! The first write of a log with [`Feature::CancelCauses`] creates the index. Older jobs are then added in steps.
//! Readers must verify each job that they find in the index.

use raftdeck_jobs::{Condition, Job, JobId, JobRecords, JobState};
use raftdeck_state_machine::Feature;
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection},
};

use super::rows::read_job;
use crate::storage::{
    STATE,
    error::StorageError,
    transaction::{Database as _, Transaction},
};

/// Maximum number and size of the older jobs that one step reads.
const STEP_JOBS: usize = 2_000;
const STEP_BYTES: usize = 8 << 20;

/// Creates the index if the log format allows it, and adds the changed jobs that were cancelled because of a parent.
pub(crate) fn write(tx: &Transaction<'_>, records: &JobRecords) -> rusqlite::Result<()> {
    if !records.format.has(Feature::CancelCauses) {
        return Ok(());
    }
    if !tx.has_table("dependents")? {
        tx.execute_batch(
            "create table dependents (job integer not null, condition text not null, primary key (job, condition)) strict;
             create index dependents_by_condition on dependents (condition, job);
             create table dependents_backlog (after_job integer not null) strict;
             insert into dependents_backlog values (0);",
        )?;
    }
    records.jobs.iter().try_for_each(|job| add(tx, job))
}

/// Indexes a job under each of its conditions, if it was cancelled because of a parent.
fn add(tx: &Transaction<'_>, job: &Job) -> rusqlite::Result<()> {
    if job.state != JobState::Cancelled || job.cancelled_by().is_none() {
        return Ok(());
    }
    let rows = job.conditions().map(|condition| (job.id.0.cast_signed(), condition.key()));
    tx.execute_each("insert or ignore into dependents values (?, ?)", rows)
}

/// Removes deleted jobs from the index.
pub(crate) fn remove(tx: &Transaction<'_>, jobs: impl Iterator<Item = i64>) -> rusqlite::Result<()> {
    if tx.has_table("dependents")? && tx.value("select exists (select 1 from dependents)")? {
        tx.execute_each("delete from dependents where job = ?", jobs.map(|job| [job]))?;
    }
    Ok(())
}

/// Indexes the next batch of older jobs. Returns whether any remain.
pub(crate) fn continue_backlog(tx: &Transaction<'_>) -> rusqlite::Result<bool> {
    if !tx.has_table("dependents_backlog")? {
        return Ok(false);
    }
    // `state > completed` looks redundant, but lets SQLite use the partial index `finished_badly`.
    let [cancelled, completed] = [JobState::Cancelled, JobState::Completed].map(JobState::number);
    let sql = format!(
        "select record, crc, id from finished
         where state = {cancelled} and state > {completed} and id > (select after_job from dependents_backlog) order by id"
    );
    let stopped_at = tx.with_statement(&sql, |select| {
        let mut rows = select.query([])?;
        let mut jobs = 0;
        let mut bytes = 0;
        while let Some(row) = rows.next()? {
            // A corrupt record is reported when a client reads it.
            if let Ok(job) = read_job(row) {
                add(tx, &job)?;
                bytes += job.payload.len();
            }
            jobs += 1;
            if jobs >= STEP_JOBS || bytes >= STEP_BYTES {
                return row.get::<_, i64>(2).map(Some);
            }
        }
        Ok(None)
    })?;
    match stopped_at {
        Some(job) => tx.execute("update dependents_backlog set after_job = ?", [job])?,
        None => tx.execute_batch("drop table dependents_backlog")?,
    }
    Ok(stopped_at.is_some())
}

/// Returns the first `limit` jobs after `after` for each condition, or `None` while the index is incomplete.
///
/// # Errors
/// The disk failed.
pub fn find(
    conn: &Connection,
    conditions: &[Condition],
    after: JobId,
    limit: u32,
) -> Result<Option<Vec<JobId>>, StorageError> {
    let read = || {
        // The index is missing or incomplete. We can still answer if there are no cancelled jobs at all.
        if !conn.has_table("dependents")? || conn.has_table("dependents_backlog")? {
            let [cancelled, completed] = [JobState::Cancelled, JobState::Completed].map(JobState::number);
            let sql =
                format!("select exists (select 1 from finished where state = {cancelled} and state > {completed})");
            return Ok(if conn.value(&sql)? { None } else { Some(Vec::new()) });
        }
        let mut select =
            conn.prepare_cached("select job from dependents where condition = ? and job > ? order by job limit ?")?;
        let mut found = Vec::new();
        for condition in conditions {
            for job in
                select.query_map(params![condition.key(), after.0.cast_signed(), limit], |row| row.get::<_, i64>(0))?
            {
                found.push(JobId(job?.cast_unsigned()));
            }
        }
        Ok(Some(found))
    };
    read().map_err(StorageError::sqlite(STATE))
}
