//! Deletes finished jobs in small steps: those that are older, or more, than the cluster keeps, and those that were purged.
//!
//! Jobs finish in the order of the log, and log time never goes back. The table `finish_order` has them in this order, with
//! what the sums of deleted jobs need, so a step finds the next jobs without a search and without their records. A purge
//! stays in the table `purges` until it has seen all jobs that finished before it; reads leave out its jobs until then.
//!
//! The leader finds the [`expired`] jobs by the rules of `retention`, and every replica deletes them once the log says so. Only while
//! the log has older members does each node delete by itself. A purge with an empty name of a queue is the [`Trim`] of such a log.

use std::sync::Arc;

use raftdeck_jobs::{Expiry, FinishedJobs, Job, JobId, JobState, Kept, Meta, TRIM_MAX, Trim, Withdrawn};
use raftdeck_shared::cluster::JobSettings;
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection},
};

use super::{
    dependents,
    expiries::{self, Expired},
    finished_bytes, payloads, retention,
};
use crate::storage::{
    sqlite::{delete_rows, vacuum},
    transaction::{Database, Transaction},
};

/// A step looks at so many jobs more than have just finished, so deletion keeps up with any rate.
const STEP_JOBS: usize = 2_000;

/// Maximum of the free pages that one step returns to the file system. A page that is moved for it takes room in the
/// write-ahead log first, so the step is smaller on a low disk.
const STEP_PAGES: u32 = 2_000;
const STEP_PAGES_ON_LOW_DISK: u32 = 1_000;

/// Free pages that always stay in the file, for the next jobs.
const SPARE_PAGES: i64 = 2_500;

/// A search for expired jobs looks at so many more than twice those that were just written.
const SEARCHED_JOBS: usize = 20_000;

/// One pass over a part of `finish_order`.
struct Sweep<'a> {
    /// The position of the last job that was looked at.
    after_seq: i64,
    /// Selects the jobs to delete by their queue and the number of their state.
    matches: &'a dyn Fn(&str, u8) -> bool,
    /// The sweep deletes the jobs that finished before this time ...
    before_ms: i64,
    /// ... those up to this position ...
    through_seq: i64,
    /// ... and at least so many.
    surplus: u64,
}

/// The remaining budget of a deletion step.
#[derive(Clone, Copy)]
struct Budget {
    /// Jobs to look at.
    jobs: usize,
    /// Bytes of records to delete.
    bytes: usize,
}

/// What a step has done.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Step {
    /// The file becomes shorter with the next checkpoint.
    pub(crate) has_shrunk: bool,
    /// The step has ended at its budget.
    pub(crate) has_more: bool,
}

/// Makes the tables, and enters the jobs that an earlier release wrote.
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
            // A damaged record is not deleted: it is reported when it is read.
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
    Some([job.end.finish_seq?, job.id.0, job.end.finished_at_ms?, digest].map(u64::cast_signed))
}

/// Deletes jobs that are no longer finished, or were deleted by id.
pub(crate) fn withdraw(tx: &Transaction<'_>, jobs: &[Job], withdrawn: &Withdrawn) -> rusqlite::Result<()> {
    let place =
        |job: &Job| (job.end.finish_seq.unwrap_or_default().cast_signed(), job.id.0.cast_signed(), job.digest());
    delete(tx, &jobs.iter().map(place).collect::<Vec<_>>())?;
    count_deleted(tx, withdrawn.unwritten, withdrawn.unwritten_digest)
}

/// Deletes finished jobs without reading their records. `jobs` are in order.
pub(crate) fn delete_unread(tx: &Transaction<'_>, jobs: &[JobId]) -> rusqlite::Result<()> {
    let mut gone = Vec::new();
    tx.with_statement("select seq, job, digest from finish_order", |select| {
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let (seq, job, digest): (i64, i64, i64) = row.try_into()?;
            if jobs.binary_search(&JobId(job.cast_unsigned())).is_ok() {
                gone.push((seq, job, digest.cast_unsigned()));
            }
        }
        Ok(())
    })?;
    delete(tx, &gone)
}

/// Enters jobs that are to be deleted. They are no longer found from now on.
pub(crate) fn begin_purge(tx: &Transaction<'_>, which: &FinishedJobs) -> rusqlite::Result<()> {
    let (queue, state) = (which.queue.as_deref(), which.state.map(JobState::number));
    tx.execute("insert into purges values (null, ?, ?, ?, 0)", params![queue, state, which.before_ms.cast_signed()])
}

/// The purges that are not complete.
pub(crate) fn purges(conn: &Connection) -> rusqlite::Result<Vec<FinishedJobs>> {
    let mut select = conn.prepare_cached("select queue, state, before_ms from purges")?;
    let purges = select.query_map([], |row| {
        Ok(FinishedJobs {
            queue: row.get::<_, Option<String>>(0)?.map(Into::into),
            state: row.get::<_, Option<u8>>(1)?.and_then(JobState::from_number),
            before_ms: row.get::<_, i64>(2)?.cast_unsigned(),
        })
    })?;
    purges.collect()
}

/// Deletes the next jobs, and returns free pages to the file system: all of them, or those beyond what the next jobs need.
/// `written` are the jobs that the same transaction has written.
pub(crate) fn step(
    tx: &Transaction<'_>,
    keep: &JobSettings,
    meta: &Meta,
    written: &[Arc<Job>],
    returns_all: bool,
    bytes_max: usize,
) -> rusqlite::Result<Step> {
    // SQLite searches its whole list of free pages for each page that it returns. With a gigabyte in that list, a step would take
    // seconds. So a large deletion waits until the pages of its last step are returned.
    let has_shrunk_first = free_pages(tx)? > SPARE_PAGES && shrink(tx, returns_all, bytes_max)?;
    let is_shrinking_behind = has_shrunk_first && free_pages(tx)? > SPARE_PAGES;
    let mut budget = Budget { jobs: STEP_JOBS, bytes: if is_shrinking_behind { 0 } else { bytes_max } };
    for job in written.iter().filter(|job| job.state.is_final()) {
        budget.jobs += 1;
        budget.bytes += job.payload_bytes() + job.end.result.len();
    }
    let mut has_more = !continue_purges(tx, budget)?;
    retention::count_for(tx, keep)?;
    has_more |= !continue_expiries(tx, budget)?;
    has_more |= !delete_by_own_rules(tx, keep, meta, budget)?;
    has_more |= dependents::continue_backlog(tx)?;
    let has_shrunk = has_shrunk_first || shrink(tx, returns_all, bytes_max)?;
    Ok(Step { has_shrunk, has_more: has_more || has_shrunk })
}

/// Returns false if the budget of a rule ran out first.
fn continue_expiries(tx: &Transaction<'_>, budget: Budget) -> rusqlite::Result<bool> {
    let mut all = expiries::read(tx)?;
    let mut is_complete = true;
    let mut has_advanced = false;
    for expiries::ExpiryCursor { expiry, after_seq } in &mut all {
        let mut sweep = Sweep {
            after_seq: *after_seq,
            matches: &|queue, state| expiry.queues.contains(queue, state == JobState::Completed.number()),
            before_ms: expiry.before_ms.cast_signed(),
            through_seq: expiry.through_seq.cast_signed(),
            surplus: 0,
        };
        let mut own_budget = budget;
        is_complete &= sweep.run(tx, &mut own_budget)?;
        has_advanced |= std::mem::replace(after_seq, sweep.after_seq) != sweep.after_seq;
    }
    if has_advanced {
        expiries::replace(tx, &all)?;
    }
    Ok(is_complete)
}

/// Retention in a log with older members. Returns false if the budget of a rule ran out first.
fn delete_by_own_rules(
    tx: &Transaction<'_>,
    keep: &JobSettings,
    meta: &Meta,
    budget: Budget,
) -> rusqlite::Result<bool> {
    let trim_ms: Option<i64> = tx.value("select max(before_ms) from purges where queue = ''")?;
    let mut is_complete = true;
    if !expiries::are_logged(tx)? {
        for rule in retention::rules(tx, keep, meta.finish_seq.saturating_sub(deleted(tx)?.0))? {
            let queues = rule.queues();
            let trim_ms = if rule.is_general() { trim_ms.unwrap_or(0) } else { 0 };
            let mut sweep = Sweep {
                after_seq: rule.after_seq,
                matches: &|queue, _| queues.contains(queue, false),
                before_ms: meta.now_ms.saturating_sub(rule.age_ms).cast_signed().max(trim_ms),
                through_seq: 0,
                surplus: rule.surplus,
            };
            let mut own_budget = budget;
            is_complete &= sweep.run(tx, &mut own_budget)?;
            rule.continue_after(tx, sweep.after_seq)?;
        }
    }
    if is_complete && trim_ms.is_some() {
        tx.execute("delete from purges where queue = ''", [])?;
    }
    Ok(is_complete)
}

/// See [`StateStore::expired`](crate::storage::StateStore::expired).
pub(crate) fn expired(
    conn: &Connection,
    keep: &JobSettings,
    bytes_max: Option<u64>,
    meta: &Meta,
    written_jobs: usize,
) -> rusqlite::Result<Expired> {
    // Jobs that are being purged still count, and would push out others.
    if !expiries::are_logged(conn)? || !purges(conn)?.is_empty() {
        return Ok(Expired::default());
    }
    let logged = expiries::read(conn)?;
    let mut select = conn.prepare_cached(if keep.queues.is_empty() {
        "select seq, at_ms, '' from finish_order where seq > ? order by seq"
    } else {
        "select seq, at_ms, queue from finish_order cross join finished on finished.id = finish_order.job
         where seq > ? order by seq"
    })?;
    let mut expired = Vec::new();
    let rules = retention::rules(conn, keep, meta.finish_seq.saturating_sub(deleted(conn)?.0))?;
    for rule in rules.iter().filter(|rule| rule.jobs > 0) {
        let queues = rule.queues();
        let before_ms = meta.now_ms.saturating_sub(rule.age_ms).cast_signed();
        let mut rows = select.query([expiries::after_seq(&logged, &queues)])?;
        let mut through_seq = 0;
        let mut searched = 0;
        let mut found = 0;
        while searched < SEARCHED_JOBS + 2 * written_jobs
            && let Some(row) = rows.next()?
            && (found < rule.surplus || row.get::<_, i64>(1)? < before_ms)
        {
            through_seq = row.get::<_, i64>(0)?.cast_unsigned();
            searched += 1;
            found += u64::from(queues.contains(row.get_ref(2)?.as_str().unwrap_or_default(), false));
        }
        // An entry that deletes nothing still lets the next search begin behind many jobs of other rules.
        if found > 0 || searched >= STEP_JOBS {
            expired.push(Expiry { queues, through_seq, before_ms: 0 });
        }
    }
    let by_size = match bytes_max {
        Some(bytes_max) => finished_bytes::expired(conn, keep, &logged, bytes_max, SEARCHED_JOBS + 2 * written_jobs)?,
        None => Expired::default(),
    };
    expired.extend(by_size.expiries);
    expired.retain(|new| {
        !logged.iter().any(|known| known.expiry.queues == new.queues && known.expiry.through_seq >= new.through_seq)
    });
    Ok(Expired { expiries: expired, early_seqs: by_size.early_seqs })
}

/// See [`StateStore::kept`](crate::storage::StateStore::kept). `finished` jobs have ever finished.
pub(crate) fn kept(conn: &Connection, keep: &JobSettings, finished: u64, surplus: u64) -> rusqlite::Result<Kept> {
    let rules = retention::rules(conn, keep, finished.saturating_sub(deleted(conn)?.0))?;
    let Some(rule) = rules.iter().find(|rule| rule.is_general()) else { return Ok(Kept::default()) };
    // Jobs that are being purged would push out those of other groups.
    if purges(conn)?.iter().any(|purge| purge.queue.as_deref() != Some("")) {
        return Ok(Kept::default());
    }
    let after_seq = rule.after_seq.max(expiries::after_seq(&expiries::read(conn)?, &rule.queues()));
    let mut select = conn.prepare_cached(if keep.queues.is_empty() {
        "select at_ms from finish_order where seq > ? order by seq limit ?"
    } else {
        "select at_ms from finish_order cross join finished on finished.id = finish_order.job
         where seq > ? and queue not in (select queue from retention) order by seq limit ?"
    })?;
    let wanted = if surplus == 0 { 0 } else { surplus.min(TRIM_MAX) + 1 };
    let times = select.query_map([after_seq, wanted.cast_signed()], |row| row.get(0).map(i64::cast_unsigned))?;
    Ok(Kept { jobs: rule.jobs, oldest_ms: times.step_by(Trim::stride(surplus) as usize).collect::<Result<_, _>>()? })
}

/// Returns false if the budget ran out first.
fn continue_purges(tx: &Transaction<'_>, mut budget: Budget) -> rusqlite::Result<bool> {
    type PurgeColumns = (i64, Option<String>, Option<u8>, i64, i64);
    let first = "select id, queue, state, before_ms, after_seq from purges where queue is not '' order by id limit 1";
    while let Some((id, queue, state, before_ms, after_seq)) =
        tx.first_row(first, [], |row| PurgeColumns::try_from(row))?
    {
        let matches =
            &|q: &str, s| queue.as_ref().is_none_or(|queue| queue == q) && state.is_none_or(|state| state == s);
        let mut sweep = Sweep { after_seq, matches, before_ms, through_seq: 0, surplus: 0 };
        if !sweep.run(tx, &mut budget)? {
            tx.execute("update purges set after_seq = ? where id = ?", [sweep.after_seq, id])?;
            return Ok(false);
        }
        tx.execute("delete from purges where id = ?", [id])?;
    }
    Ok(true)
}

impl Sweep<'_> {
    /// Deletes the jobs that match. Returns false if the budget ran out first.
    fn run(&mut self, tx: &Transaction<'_>, budget: &mut Budget) -> rusqlite::Result<bool> {
        // The order of a cross join is the order of the tables, so only rows that are looked at are read.
        let sql = "select seq, at_ms, job, finish_order.digest, queue, state, length(record) + ifnull(length(bytes), 0)
             from finish_order cross join finished on finished.id = finish_order.job
             left join payloads on payloads.id = finish_order.job where seq > ? order by seq";
        let mut gone = Vec::new();
        let is_complete = tx.with_statement(sql, |select| {
            let mut rows = select.query([self.after_seq])?;
            while let Some(row) = rows.next()? {
                if gone.len() as u64 >= self.surplus
                    && row.get::<_, i64>(1)? >= self.before_ms
                    && row.get::<_, i64>(0)? > self.through_seq
                {
                    break;
                }
                if budget.jobs == 0 || budget.bytes == 0 {
                    return Ok(false);
                }
                self.after_seq = row.get(0)?;
                budget.jobs -= 1;
                if (self.matches)(row.get_ref(4)?.as_str().unwrap_or_default(), row.get(5)?) {
                    gone.push((self.after_seq, row.get(2)?, row.get::<_, i64>(3)?.cast_unsigned()));
                    budget.bytes = budget.bytes.saturating_sub(row.get::<_, u32>(6)? as usize);
                }
            }
            Ok(true)
        })?;
        delete(tx, &gone)?;
        Ok(is_complete)
    }
}

/// Deletes jobs, given by their place, id and digest.
fn delete(tx: &Transaction<'_>, gone: &[(i64, i64, u64)]) -> rusqlite::Result<()> {
    if gone.is_empty() {
        return Ok(());
    }
    finished_bytes::subtract(tx, gone.iter().map(|(seq, _, _)| *seq))?;
    dependents::remove(tx, gone.iter().map(|(_, job, _)| *job))?;
    let jobs = Vec::from_iter(gone.iter().map(|(_, job, _)| *job));
    delete_rows(tx, "finished", jobs.clone())?;
    payloads::delete(tx, jobs)?;
    delete_rows(tx, "finish_order", gone.iter().map(|(seq, _, _)| *seq).collect())?;
    let digest = gone.iter().fold(0, |sum: u64, (_, _, digest)| sum.wrapping_add(*digest));
    count_deleted(tx, gone.len() as u64, digest)
}

/// Adds jobs to the sums of those that were deleted.
fn count_deleted(tx: &Transaction<'_>, jobs: u64, digest: u64) -> rusqlite::Result<()> {
    if jobs == 0 {
        return Ok(());
    }
    let before = deleted(tx)?;
    let row = [1, (before.0 + jobs).cast_signed(), before.1.wrapping_add(digest).cast_signed()];
    tx.execute("insert or replace into deleted values (?, ?, ?)", row)
}

/// How many finished jobs were ever deleted, and the sum of their digests.
pub(crate) fn deleted(db: &impl Database) -> rusqlite::Result<(u64, u64)> {
    if !db.has_table("deleted")? {
        return Ok((0, 0)); // A snapshot of release 0.1.
    }
    let numbers =
        |row: &rusqlite::Row<'_>| Ok((row.get::<_, i64>(0)?.cast_unsigned(), row.get::<_, i64>(1)?.cast_unsigned()));
    Ok(db.first_row("select jobs, digest from deleted", [], numbers)?.unwrap_or_default())
}

/// Returns free pages to the file system beyond those that the next jobs need, or `all`. A
/// database of an earlier release cannot do that: its free pages wait for the next jobs.
fn shrink(tx: &Transaction<'_>, all: bool, bytes_max: usize) -> rusqlite::Result<bool> {
    let free = free_pages(tx)?;
    let is_due = free > if all { 0 } else { SPARE_PAGES };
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
