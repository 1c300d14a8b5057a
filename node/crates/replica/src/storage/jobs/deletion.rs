//! Deletes finished jobs in small steps, when they exceed the retention limits or have been purged.
//!
//! The table `finish_order` lists the jobs in the order in which they finished, with the digests needed for the totals
//! of deleted jobs. A step can therefore find the next jobs without searching or decoding records. A purge stays in the
//! table `purges` until it has visited every job that finished before it. Until then, reads filter out its jobs.
//!
//! The leader finds the jobs that have expired (see `expired`), and every replica deletes them when the log says so.
//! Each set of jobs has a cursor, so a job that stays is passed only once, however long it stays.

use std::sync::Arc;

use raftdeck_jobs::{Ending, FinishedJobs, Job, JobId, JobState, Withdrawn};
use raftdeck_shared::cluster::JobSettings;
use raftdeck_state_machine::{Feature, LogFormat};
use raftdeck_types::LogTime;
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection},
};

use super::{dependents, expiries, failed, finished_bytes, inputs, payloads, retention};
use crate::storage::{
    sqlite::{delete_rows, vacuum},
    transaction::{Database, Transaction},
};

/// How many jobs a step examines on top of those that just finished. Deletion thus keeps up with any rate.
const STEP_JOBS: usize = 2_000;

/// Maximum number of free pages that a step returns to the file system. Moving a page first takes room in the
/// write-ahead log, so the step is smaller when the disk is low.
const STEP_PAGES: u32 = 2_000;
const STEP_PAGES_ON_LOW_DISK: u32 = 1_000;

/// Free pages that always stay in the file, for the next jobs.
const SPARE_PAGES: i64 = 2_500;

/// One pass over a part of `finish_order`.
struct Sweep<'a> {
    /// The position of the last job examined.
    after_seq: i64,
    /// Selects the jobs to delete.
    matches: &'a dyn Fn(&SweptJob<'_>) -> bool,
    /// The sweep continues up to this position.
    through_seq: i64,
    /// It also continues while the jobs finished before this time. That only suits an entry from before log format 9,
    /// when finish times never decreased.
    before_ms: i64,
}

/// A job that a [`Sweep`] examines.
struct SweptJob<'a> {
    queue: &'a str,
    state: u8,
    ending: Ending,
    finished_ms: i64,
}

/// The remaining budget of a deletion step.
#[derive(Clone, Copy)]
struct Budget {
    /// The number of jobs to examine.
    jobs: usize,
    /// Bytes of records to delete.
    bytes: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Step {
    /// True if the file will shrink at the next checkpoint.
    pub(crate) has_shrunk: bool,
    /// True if the step ran out of budget.
    pub(crate) has_more: bool,
}

/// Creates the tables, and indexes the finished jobs that an earlier release wrote.
pub(crate) fn make_tables(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    if tx.has_table("finish_order")? {
        return Ok(());
    }
    tx.execute_batch(
        "create table finish_order (
             seq integer primary key, job integer not null, at_ms integer not null, digest integer not null
         ) strict;
         create table purges (
             id integer primary key, queue text, state integer, before_ms integer not null, after_seq integer not null
         ) strict;",
    )?;
    tx.with_statement("select record from finished", |select| {
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            // Skip a damaged record. It is never deleted, and is reported when it is read.
            if let Some(row) =
                Job::decode(&row.get::<_, Vec<u8>>(0)?).ok().and_then(|job| order_row(&job, job.digest()))
            {
                tx.execute("insert or replace into finish_order values (?, ?, ?, ?)", row)?;
            }
        }
        Ok(())
    })
}

/// The row of `finish_order` for a job that has finished.
pub(crate) fn order_row(job: &Job, digest: u64) -> Option<[i64; 4]> {
    Some([job.end.finish_seq?, job.id.0, job.end.finished_at_ms?.0, digest].map(u64::cast_signed))
}

/// Deletes jobs that are no longer finished, or were deleted by id.
pub(crate) fn withdraw(tx: &Transaction<'_>, jobs: &[Job], withdrawn: &Withdrawn) -> rusqlite::Result<()> {
    let deletion_row =
        |job: &Job| (job.end.finish_seq.unwrap_or_default().cast_signed(), job.id.0.cast_signed(), job.digest());
    delete(tx, &jobs.iter().map(deletion_row).collect::<Vec<_>>())?;
    count_deleted(tx, withdrawn.unwritten, withdrawn.unwritten_digest)
}

/// Deletes finished jobs without reading their records. `jobs` must be sorted.
pub(crate) fn delete_unread(tx: &Transaction<'_>, jobs: &[JobId]) -> rusqlite::Result<()> {
    let mut to_delete = Vec::new();
    tx.with_statement("select seq, job, digest from finish_order", |select| {
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let (seq, job, digest): (i64, i64, i64) = row.try_into()?;
            if jobs.binary_search(&JobId(job.cast_unsigned())).is_ok() {
                to_delete.push((seq, job, digest.cast_unsigned()));
            }
        }
        Ok(())
    })?;
    delete(tx, &to_delete)
}

/// Records a purge. From now on, reads no longer find its jobs.
pub(crate) fn begin_purge(tx: &Transaction<'_>, which: &FinishedJobs, format: LogFormat) -> rusqlite::Result<()> {
    let queue = which.queue.as_deref();
    let state = which.state.map(JobState::number);
    tx.execute("insert into purges values (null, ?, ?, ?, 0)", params![queue, state, which.before_ms.0.cast_signed()])?;
    if !format.has(Feature::FailedRetention) {
        return Ok(());
    }
    // A separate table, because the stored table `purges` of earlier releases has no such column.
    tx.execute_batch(
        "create table if not exists purge_ends (id integer primary key, through_seq integer not null) strict",
    )?;
    let through_seq = i64::try_from(which.through_seq).unwrap_or(i64::MAX);
    tx.execute("insert or replace into purge_ends select max(id), ? from purges", [through_seq])
}

/// Returns the last position that a purge covers. `None` if the purge is from before log format 9.
fn end_of_purge(db: &impl Database, id: i64) -> rusqlite::Result<Option<i64>> {
    if !db.has_table("purge_ends")? {
        return Ok(None);
    }
    db.first_row("select through_seq from purge_ends where id = ?", [id], |row| row.get(0))
}

/// The purges that are not complete.
pub(crate) fn purges(conn: &Connection) -> rusqlite::Result<Vec<FinishedJobs>> {
    let mut select = conn.prepare_cached("select queue, state, before_ms, id from purges")?;
    let purges = select.query_map([], |row| {
        Ok(FinishedJobs {
            queue: row.get::<_, Option<String>>(0)?.map(Into::into),
            state: row.get::<_, Option<u8>>(1)?.and_then(JobState::from_number),
            before_ms: LogTime(row.get::<_, i64>(2)?.cast_unsigned()),
            through_seq: end_of_purge(conn, row.get(3)?)?.map_or(u64::MAX, i64::cast_unsigned),
        })
    })?;
    purges.collect()
}

/// Deletes the next batch of jobs and returns free pages to the file system. Unless `returns_all` is set, some pages
/// are kept for new jobs. `written` are the jobs that the same transaction has written.
pub(crate) fn step(
    tx: &Transaction<'_>,
    keep: &JobSettings,
    written: &[Arc<Job>],
    returns_all: bool,
    bytes_max: usize,
) -> rusqlite::Result<Step> {
    // SQLite searches its whole free list for each page that it returns, which would take seconds with a gigabyte of
    // free pages. A large deletion therefore waits until the pages of its previous step have been returned.
    let has_shrunk_first = free_pages(tx)? > SPARE_PAGES && shrink(tx, returns_all, bytes_max)?;
    let is_shrinking_behind = has_shrunk_first && free_pages(tx)? > SPARE_PAGES;
    let mut budget = Budget { jobs: STEP_JOBS, bytes: if is_shrinking_behind { 0 } else { bytes_max } };
    // Raise the budget by the jobs that have just finished, so that deletion keeps up with them.
    for job in written.iter().filter(|job| job.state.is_final()) {
        budget.jobs += 1;
        budget.bytes += job.payload_bytes() + job.end.result.len();
    }
    let mut has_more = !continue_purges(tx, budget)?;
    retention::count_for(tx, keep)?;
    has_more |= failed::continue_backlog(tx)?;
    // A job that has expired may be the parent of a failed job that is not indexed yet.
    has_more |= inputs::continue_backlog(tx)? || !continue_expiries(tx, budget)?;
    has_more |= dependents::continue_backlog(tx)?;
    let has_shrunk = has_shrunk_first || shrink(tx, returns_all, bytes_max)?;
    Ok(Step { has_shrunk, has_more: has_more || has_shrunk })
}

/// Deletes the jobs that the log has expired. Returns false if a rule ran out of budget.
fn continue_expiries(tx: &Transaction<'_>, budget: Budget) -> rusqlite::Result<bool> {
    let mut all = expiries::read(tx)?;
    let knows_failures = failed::is_complete(tx)?;
    let mut is_complete = true;
    let mut has_advanced = false;
    for expiries::ExpiryCursor { expiry, after_seq } in &mut all {
        if expiry.queues.depends_on_failure() && !knows_failures {
            continue;
        }
        let mut sweep = Sweep {
            after_seq: *after_seq,
            matches: &|job| expiry.queues.contains(job.queue, job.ending),
            through_seq: expiry.through_seq.cast_signed(),
            before_ms: expiry.before_ms.0.cast_signed(),
        };
        let mut own_budget = budget;
        let is_swept = sweep.run(tx, &mut own_budget)?;
        is_complete &= is_swept;
        has_advanced |= *after_seq != sweep.after_seq;
        *after_seq = sweep.after_seq;
        // Forget a cutoff time that has done its work. If log time steps back, it would cover new jobs.
        if is_swept && expiry.before_ms > LogTime::ZERO {
            expiry.before_ms = LogTime::ZERO;
            has_advanced = true;
        }
    }
    if has_advanced {
        expiries::replace(tx, &all)?;
    }
    Ok(is_complete)
}

/// Continues the pending purges. Returns false if the budget ran out.
fn continue_purges(tx: &Transaction<'_>, mut budget: Budget) -> rusqlite::Result<bool> {
    type PurgeColumns = (i64, Option<String>, Option<u8>, i64, i64);
    let first = "select id, queue, state, before_ms, after_seq from purges order by id limit 1";
    while let Some((id, queue, state, before_ms, after_seq)) =
        tx.first_row(first, [], |row| PurgeColumns::try_from(row))?
    {
        let matches = &|job: &SweptJob<'_>| {
            queue.as_ref().is_none_or(|queue| queue == job.queue)
                && state.is_none_or(|state| state == job.state)
                && job.finished_ms < before_ms
        };
        let end = end_of_purge(tx, id)?;
        let mut sweep = match end {
            Some(through_seq) => Sweep { after_seq, matches, through_seq, before_ms: 0 },
            None => Sweep { after_seq, matches, through_seq: 0, before_ms },
        };
        if !sweep.run(tx, &mut budget)? {
            tx.execute("update purges set after_seq = ? where id = ?", [sweep.after_seq, id])?;
            return Ok(false);
        }
        tx.execute("delete from purges where id = ?", [id])?;
        if end.is_some() {
            tx.execute("delete from purge_ends where id = ?", [id])?;
        }
    }
    Ok(true)
}

impl Sweep<'_> {
    /// Deletes the jobs that match. Returns false if the budget ran out first.
    fn run(&mut self, tx: &Transaction<'_>, budget: &mut Budget) -> rusqlite::Result<bool> {
        if self.after_seq >= self.through_seq && self.before_ms == 0 {
            return Ok(true);
        }
        // A cross join fixes the join order, so SQLite only reads the rows that we examine.
        let sql = format!(
            "select seq, at_ms, job, finish_order.digest, queue, state, length(record) + ifnull(length(bytes), 0), {}
             from finish_order cross join finished on finished.id = finish_order.job
             left join payloads on payloads.id = finish_order.job where seq > ? order by seq",
            failed::ending_sql(tx)?
        );
        let mut to_delete = Vec::new();
        let is_complete = tx.with_statement(&sql, |select| {
            let mut rows = select.query([self.after_seq])?;
            while let Some(row) = rows.next()? {
                let seq: i64 = row.get(0)?;
                let finished_ms: i64 = row.get(1)?;
                if seq > self.through_seq && finished_ms >= self.before_ms {
                    break;
                }
                if budget.jobs == 0 || budget.bytes == 0 {
                    return Ok(false);
                }
                self.after_seq = seq;
                budget.jobs -= 1;
                let queue = row.get_ref(4)?.as_str().unwrap_or_default();
                let job = SweptJob { queue, state: row.get(5)?, ending: failed::ending(row, 7), finished_ms };
                if (self.matches)(&job) {
                    to_delete.push((seq, row.get(2)?, row.get::<_, i64>(3)?.cast_unsigned()));
                    budget.bytes = budget.bytes.saturating_sub(row.get::<_, u32>(6)? as usize);
                }
            }
            Ok(true)
        })?;
        delete(tx, &to_delete)?;
        Ok(is_complete)
    }
}

/// Deletes jobs, each given as its position in `finish_order`, its id and its digest.
fn delete(tx: &Transaction<'_>, to_delete: &[(i64, i64, u64)]) -> rusqlite::Result<()> {
    if to_delete.is_empty() {
        return Ok(());
    }
    finished_bytes::subtract(tx, to_delete.iter().map(|(seq, _, _)| *seq))?;
    dependents::remove(tx, to_delete.iter().map(|(_, job, _)| *job))?;
    let jobs = Vec::from_iter(to_delete.iter().map(|(_, job, _)| *job));
    failed::remove(tx, &jobs)?;
    inputs::remove(tx, &jobs)?;
    delete_rows(tx, "finished", jobs.clone())?;
    payloads::delete(tx, jobs)?;
    delete_rows(tx, "finish_order", to_delete.iter().map(|(seq, _, _)| *seq).collect())?;
    let digest = to_delete.iter().fold(0, |sum: u64, (_, _, digest)| sum.wrapping_add(*digest));
    count_deleted(tx, to_delete.len() as u64, digest)
}

/// Adds jobs to the totals of deleted jobs.
fn count_deleted(tx: &Transaction<'_>, jobs: u64, digest: u64) -> rusqlite::Result<()> {
    if jobs == 0 {
        return Ok(());
    }
    let (jobs_before, digest_before) = deleted(tx)?;
    let row = [1, (jobs_before + jobs).cast_signed(), digest_before.wrapping_add(digest).cast_signed()];
    tx.execute("insert or replace into deleted values (?, ?, ?)", row)
}

/// Returns how many finished jobs have ever been deleted, and the sum of their digests.
pub(crate) fn deleted(db: &impl Database) -> rusqlite::Result<(u64, u64)> {
    if !db.has_table("deleted")? {
        return Ok((0, 0)); // A snapshot of release 0.1.
    }
    let numbers =
        |row: &rusqlite::Row<'_>| Ok((row.get::<_, i64>(0)?.cast_unsigned(), row.get::<_, i64>(1)?.cast_unsigned()));
    Ok(db.first_row("select jobs, digest from deleted", [], numbers)?.unwrap_or_default())
}

/// Returns free pages to the file system, keeping some for new jobs unless `all` is set. A database created by an
/// earlier release cannot shrink, and reuses its free pages instead.
fn shrink(tx: &Transaction<'_>, all: bool, bytes_max: usize) -> rusqlite::Result<bool> {
    let free = free_pages(tx)?;
    let spare_pages = if all { 0 } else { SPARE_PAGES };
    let is_due = free > spare_pages;
    if is_due {
        let step_pages = if all { STEP_PAGES_ON_LOW_DISK } else { STEP_PAGES };
        // Moving a page writes two: the page, and the one that points to it.
        let pages_max = bytes_max / (2 * tx.value::<u32>("pragma page_size")? as usize);
        vacuum(tx, i64::try_from(pages_max).unwrap_or(i64::MAX).clamp(1, step_pages.into()))?;
    }
    Ok(is_due && free_pages(tx)? < free)
}

fn free_pages(tx: &Transaction<'_>) -> rusqlite::Result<i64> {
    tx.value("pragma freelist_count")
}
