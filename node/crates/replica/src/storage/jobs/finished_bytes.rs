//! Limits the disk space of finished jobs: measures their size, and chooses which to delete.
//!
//! The limit never covers failed jobs. The default limit also spares the queues with their own retention, because a
//! default must not override a setting.
//!
//! We only start counting when the whole database exceeds the limit, so a cluster far below it pays nothing. The table
//! `finished_bytes` then holds the total size of the covered jobs up to a position in `finish_order`. We count again if
//! that total is corrupt, or if the limit now covers different jobs.

use std::{collections::BTreeSet, ops::ControlFlow};

use raftdeck_jobs::{Ending, Expiry, Queues};
use raftdeck_shared::cluster::JobSettings;
use raftdeck_state_machine::{decode_record, encode_record};
use raftdeck_types::LogTime;
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection, Row},
};

use super::{
    expiries::{self, Expired, ExpiryCursor},
    failed,
    payloads::{self, Layout, PIECE_IDS_PER_JOB, PIECES},
    retention::general_queues,
};
use crate::storage::{
    sqlite::{DatabaseSize, runs},
    transaction::{Database, Transaction},
};

/// The overhead of a job's rows, on top of its record, payload and names.
const ROW_BYTES: u64 = 64;

/// How many jobs a step counts, on top of those just written.
const COUNTED_JOBS: usize = 5_000;

/// We delete down to this far below the limit, so that not every write needs a log entry.
const HEADROOM_PERCENT: u64 = 5;

/// We keep the newest jobs up to this share of the limit, so results stay readable whatever fills the rest.
const NEWEST_PERCENT: u64 = 10;
const NEWEST_JOBS_MAX: usize = 10_000;

/// Returns the jobs that count towards the limit and may be deleted for it.
fn covered_jobs(keep: &JobSettings) -> Queues {
    let queues = if keep.keep_finished_mb.is_some() { Queues::AllBut(BTreeSet::new()) } else { general_queues(keep) };
    queues.without_failed()
}

/// The total size of the `covered` jobs up to the position `through_seq` in `finish_order`.
struct Sum {
    /// Stored in the separate table `covered_jobs`.
    covered: Queues,
    through_seq: i64,
    bytes: u64,
}

impl Sum {
    fn checksum(&self) -> u32 {
        let covered = encode_record(&self.covered);
        crc32fast::hash(&[&self.through_seq.to_le_bytes()[..], &self.bytes.to_le_bytes(), &covered].concat())
    }

    /// Reads the sum. Returns `None` if counting has not started or the row is corrupt.
    fn read(db: &impl Database) -> rusqlite::Result<Option<Sum>> {
        if !db.has_table("finished_bytes")? {
            return Ok(None);
        }
        let mut covered = None;
        if db.has_table("covered_jobs")? {
            let decode = |row: &Row<'_>| decode_record(&row.get::<_, Vec<u8>>(0).ok()?).ok();
            covered = db.first_row("select queues from covered_jobs", [], |row| Ok(decode(row)))?.flatten();
        }
        let intact = |row: &Row<'_>| {
            let (through_seq, bytes, crc): (i64, i64, u32) = row.try_into().ok()?;
            let sum = Sum { covered: covered?, through_seq, bytes: bytes.cast_unsigned() };
            (sum.checksum() == crc).then_some(sum)
        };
        Ok(db.first_row("select through_seq, bytes, crc from finished_bytes", [], |row| Ok(intact(row)))?.flatten())
    }

    /// Like [`Sum::read`], but also returns `None` if the sum covers other jobs.
    fn read_for(db: &impl Database, covered: &Queues) -> rusqlite::Result<Option<Sum>> {
        Ok(Sum::read(db)?.filter(|sum| sum.covered == *covered))
    }

    /// Stores an empty sum for these jobs.
    fn begin(tx: &Transaction<'_>, covered: Queues) -> rusqlite::Result<Sum> {
        let sum = Sum { covered, through_seq: 0, bytes: 0 };
        tx.execute_batch(
            "create table if not exists finished_bytes (through_seq integer not null, bytes integer not null, crc integer not null) strict;
             create table if not exists covered_jobs (queues blob not null) strict;
             delete from covered_jobs;",
        )?;
        tx.execute("insert into covered_jobs values (?)", [encode_record(&sum.covered)])?;
        sum.write(tx)?;
        Ok(sum)
    }

    fn write(&self, tx: &Transaction<'_>) -> rusqlite::Result<()> {
        tx.execute("delete from finished_bytes", [])?;
        tx.execute(
            "insert into finished_bytes values (?, ?, ?)",
            params![self.through_seq, self.bytes.cast_signed(), self.checksum()],
        )
    }
}

/// A finished job as [`scan`] reports it. `seq` is its position in `finish_order`.
struct FinishedJob<'a> {
    seq: i64,
    bytes: u64,
    queue: &'a str,
    ending: Ending,
}

impl FinishedJob<'_> {
    fn is_in(&self, queues: &Queues) -> bool {
        queues.contains(self.queue, self.ending)
    }
}

#[derive(Clone, Copy)]
enum Order {
    OldestFirst,
    NewestFirst,
}

/// Visits the jobs in a range of positions. Only the lengths of payloads are read, not their contents.
fn scan(
    db: &impl Database,
    seqs: [i64; 2],
    order: Order,
    mut visit: impl FnMut(&FinishedJob<'_>) -> ControlFlow<()>,
) -> rusqlite::Result<()> {
    let order = match order {
        Order::OldestFirst => "asc",
        Order::NewestFirst => "desc",
    };
    let pieces_bytes_sql = if db.has_table(PIECES)? {
        format!(
            "select ifnull(sum(length(piece.bytes)), 0) from {PIECES} as piece
             where piece.id >= job * {PIECE_IDS_PER_JOB} and piece.id < (job + 1) * {PIECE_IDS_PER_JOB}"
        )
    } else {
        "0".to_owned()
    };
    let ending_sql = failed::ending_sql(db)?;
    let reference_sql = payloads::reference_sql();
    let layout = Layout::of(db)?;
    let sql = format!(
        "select seq, queue, {ending_sql}, length(record) + length(queue) + length(handler),
             iif(payloads.id is null, 0, length(payloads.bytes) + ({pieces_bytes_sql})), {reference_sql}
         from finish_order cross join finished on finished.id = job left join payloads on payloads.id = job
         where seq between ? and ? order by seq {order}"
    );
    db.with_statement(&sql, |select| {
        let mut rows = select.query(seqs)?;
        while let Some(row) = rows.next()? {
            let bytes_of = |column| row.get::<_, u32>(column).map_or(0, u64::from);
            let referred_bytes = row.get_ref(5)?.as_blob().ok().and_then(|row| layout.referred_bytes(row));
            let job = FinishedJob {
                seq: row.get(0)?,
                queue: row.get_ref(1)?.as_str().unwrap_or_default(),
                ending: failed::ending(row, 2),
                bytes: ROW_BYTES + bytes_of(3) + referred_bytes.unwrap_or_else(|| bytes_of(4)),
            };
            if visit(&job).is_break() {
                break;
            }
        }
        Ok(())
    })
}

/// Ends a [`scan`] if `is_done`.
fn stop_if(is_done: bool) -> ControlFlow<()> {
    if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Adds the next jobs to the sum, if the database exceeds the limit. Returns whether more jobs remain.
pub(crate) fn count_next(
    tx: &Transaction<'_>,
    keep: &JobSettings,
    bytes_max: Option<u64>,
    written_jobs: usize,
) -> rusqlite::Result<bool> {
    let Some(bytes_max) = bytes_max else { return Ok(false) };
    let database_bytes = DatabaseSize::of(tx)?.used_bytes;
    if database_bytes <= bytes_max || !failed::is_complete(tx)? {
        return Ok(false);
    }
    let covered = covered_jobs(keep);
    let mut sum = match Sum::read_for(tx, &covered)? {
        Some(sum) => sum,
        None => Sum::begin(tx, covered)?,
    };
    let counted_seq = sum.through_seq;
    let mut jobs_left = COUNTED_JOBS + written_jobs;
    scan(tx, [counted_seq + 1, i64::MAX], Order::OldestFirst, |job| {
        sum.through_seq = job.seq;
        if job.is_in(&sum.covered) {
            sum.bytes += job.bytes;
        }
        jobs_left -= 1;
        stop_if(jobs_left == 0)
    })?;
    if sum.through_seq > counted_seq {
        sum.write(tx)?;
    }
    Ok(jobs_left == 0)
}

/// Takes the jobs at these positions out of the sum, before they are deleted.
pub(crate) fn subtract(tx: &Transaction<'_>, seqs: impl Iterator<Item = i64>) -> rusqlite::Result<()> {
    let Some(mut sum) = Sum::read(tx)? else { return Ok(()) };
    let counted = Vec::from_iter(seqs.filter(|seq| *seq <= sum.through_seq));
    if counted.is_empty() {
        return Ok(());
    }
    for run in runs(counted) {
        scan(tx, [*run.start(), *run.end()], Order::OldestFirst, |job| {
            if job.is_in(&sum.covered) {
                sum.bytes = sum.bytes.saturating_sub(job.bytes);
            }
            ControlFlow::Continue(())
        })?;
    }
    sum.write(tx)
}

/// Finds the next jobs to delete to get under the limit, examining up to `jobs_max` jobs of each kind. A limit set by
/// the user starts with the queues that have no rule of their own.
pub(crate) fn expired(
    conn: &Connection,
    keep: &JobSettings,
    logged: &[ExpiryCursor],
    bytes_max: u64,
    jobs_max: usize,
) -> rusqlite::Result<Expired> {
    let mut expired = Expired::default();
    if !failed::is_complete(conn)? {
        return Ok(expired);
    }
    let covered = covered_jobs(keep);
    let bytes = Sum::read_for(conn, &covered)?.map_or(0, |sum| sum.bytes);
    if bytes <= bytes_max {
        return Ok(expired);
    }
    // Work out how much to delete, and exclude the newest jobs. `kinds` lists the sets of jobs in the order in which we
    // delete them.
    let surplus_bytes = bytes - bytes_max + bytes_max / 100 * HEADROOM_PERCENT;
    let last_seq = first_of_newest(conn, bytes_max / 100 * NEWEST_PERCENT)? - 1;
    let mut kinds = vec![general_queues(keep).without_failed(), covered];
    kinds.dedup();

    let mut found_bytes = 0;
    for (rank, queues) in kinds.iter().enumerate() {
        let mut through_seq = 0;
        let mut searched = 0;
        scan(conn, [expiries::after_seq(logged, queues) + 1, last_seq], Order::OldestFirst, |job| {
            through_seq = job.seq.cast_unsigned();
            searched += 1;
            // The sets overlap, so count a job only for the first set that contains it. Jobs outside the very first set
            // are reported as deleted early.
            if kinds.iter().position(|kind| job.is_in(kind)) == Some(rank) {
                found_bytes += job.bytes;
                if rank > 0 {
                    expired.early_seqs.insert(through_seq);
                }
            }
            stop_if(found_bytes >= surplus_bytes || searched == jobs_max)
        })?;
        // Even an entry that deletes nothing is useful: the next search can skip the jobs of other kinds.
        if searched > 0 {
            expired.expiries.push(Expiry { queues: queues.clone(), through_seq, before_ms: LogTime::ZERO });
        }
        if found_bytes >= surplus_bytes || searched == jobs_max {
            break;
        }
    }
    Ok(expired)
}

/// Returns the first position of the newest jobs that together take `bytes_min`, up to [`NEWEST_JOBS_MAX`] jobs.
fn first_of_newest(conn: &Connection, bytes_min: u64) -> rusqlite::Result<i64> {
    let mut first_seq = 0;
    let mut bytes = 0;
    let mut jobs = 0;
    scan(conn, [0, i64::MAX], Order::NewestFirst, |job| {
        first_seq = job.seq;
        bytes += job.bytes;
        jobs += 1;
        stop_if(bytes >= bytes_min || jobs == NEWEST_JOBS_MAX)
    })?;
    Ok(first_seq)
}
