//! Stores jobs in the state database. Live jobs are also in memory, though possibly without their payloads. Finished
//! jobs are only stored here.
//!
//! Each job is a blob with a checksum (see `rows`). Finished jobs also have columns for filtering lists. We keep count
//! of deleted jobs (see `deletion`), so that a check can notice if any other job is missing.

use std::borrow::Cow;

use raftdeck_jobs::{Job, JobId, JobRecords, JobState, LiveSummary, Withdrawn, limits::PAYLOAD_ROW_BYTES_MIN};
use raftdeck_state_machine::Feature;
use tokio_rusqlite::rusqlite::{self, Connection, types::Value};

use super::{
    blocks, deletion, dependents, expiries, failed, inputs,
    payloads::{self, Layout},
    rows::{self, read_full_job, read_job},
};
use crate::storage::{
    Record, STATE,
    error::StorageError,
    sqlite::{Inserts, delete_rows, read_rows},
    transaction::{Database as _, Transaction},
};

/// Most finished jobs are completed, so only the other states are indexed.
pub(crate) const COMPLETED: u8 = JobState::Completed.number();

pub(crate) fn make_tables(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    // If this table came last, a salvage could mistake an older file's table of pieces for it.
    inputs::make_table(tx)?;
    tx.execute_batch(&format!(
        "create table if not exists live (id integer primary key, record blob not null, crc integer not null) strict;
         create table if not exists payloads (id integer primary key, digest integer not null, bytes blob not null) strict;
         create table if not exists finished (
             id integer primary key, state integer not null, queue text not null, handler text not null,
             record blob not null, crc integer not null
         ) strict;
         create table if not exists deleted (
             one integer primary key check (one = 1), jobs integer not null, digest integer not null
         ) strict;
         create index if not exists finished_badly on finished (state, id) where state > {COMPLETED};"
    ))?;
    tx.execute_batch(blocks::SCHEMA)?;
    failed::drop_draft(tx)?;
    deletion::make_tables(tx)
}

/// Writes the changed jobs. If a job's stored payload, error or history is corrupt, the job is written without it,
/// and stays unreadable until it is repaired or deleted.
pub(crate) fn write(tx: &Transaction<'_>, records: &JobRecords) -> Result<(), StorageError> {
    // This comes before the other tables that a write creates, so that a salvage can find it without the schema.
    if records.format.has(Feature::PayloadPieces) {
        payloads::allow_pieces(tx).map_err(StorageError::sqlite(STATE))?;
    }
    failed::make_index(tx, records.format).map_err(StorageError::sqlite(STATE))?;
    withdraw(tx, &records.withdrawn)?;
    write_jobs(tx, records)?;
    blocks::write(tx, records).map_err(StorageError::sqlite(STATE))?;
    dependents::write(tx, records).map_err(StorageError::sqlite(STATE))?;
    inputs::write(tx, records).map_err(StorageError::sqlite(STATE))?;
    expiries::write(tx, records).map_err(StorageError::sqlite(STATE))?;
    for which in &records.deleted {
        deletion::begin_purge(tx, which, records.format).map_err(StorageError::sqlite(STATE))?;
    }
    Ok(())
}

/// Deletes the records of jobs that went back to their queue or were deleted by id. A job that is already gone was
/// counted when it was deleted.
fn withdraw(tx: &Transaction<'_>, withdrawn: &Withdrawn) -> Result<(), StorageError> {
    let mut records = Vec::new();
    let mut corrupt = Vec::new();
    for id in withdrawn.jobs.iter().map(|id| id.0.cast_signed()) {
        let sql = "select record, crc from finished where id = ?";
        match read_rows(tx, sql, vec![Value::Integer(id)], read_job) {
            Err(error) if error.is_corruption() => corrupt.push(JobId(id.cast_unsigned())),
            read => records.extend(read?),
        }
        tx.execute("delete from live where id = ?", [id]).map_err(StorageError::sqlite(STATE))?;
    }
    if !corrupt.is_empty() {
        deletion::delete_unread(tx, &corrupt).map_err(StorageError::sqlite(STATE))?;
    }
    deletion::withdraw(tx, &records, withdrawn).map_err(StorageError::sqlite(STATE))?;
    // Delete the remaining payloads, which belong to jobs that were stored as live.
    payloads::delete(tx, withdrawn.jobs.iter().map(|id| id.0.cast_signed()).collect())
        .map_err(StorageError::sqlite(STATE))
}

/// Writes each changed job to `live` or `finished`, and deletes the rows that this makes obsolete.
fn write_jobs(tx: &Transaction<'_>, records: &JobRecords) -> Result<(), StorageError> {
    let error = StorageError::sqlite(STATE);
    let layout = Layout::of(tx).map_err(&error)?;
    // Skip needless deletes: in a short queue, most jobs finish before they are written, and most payloads are short.
    let last_live: Option<i64> = tx.value("select max(id) from live").map_err(&error)?;
    let last_payload: Option<i64> = tx.value("select max(id) from payloads").map_err(&error)?;
    let mut obsolete_live = Vec::new();
    let mut obsolete_payloads = Vec::new();
    let [mut live, mut finished, mut order] = ["live", "finished", "finish_order"].map(|table| Inserts::new(tx, table));
    for (job, digest) in records.jobs.iter().zip(&records.digests) {
        let id = job.id.0.cast_signed();
        let job = match rows::with_notes(tx, job) {
            Err(error) if error.is_corruption() => Cow::Borrowed(&**job),
            completed => completed?,
        };
        let job = &*job;
        // A long payload is stored apart, in its own row, once the log format shows that all members can read that.
        let has_payload_row = if job.payload_bytes() < PAYLOAD_ROW_BYTES_MIN {
            false
        } else if job.state.is_final() {
            records.format.has(Feature::PayloadStoredOnce)
        } else {
            records.format.has(Feature::PayloadRows)
        };
        let record = if has_payload_row { rows::write_head(tx, layout, job) } else { rows::full_record(tx, job) };
        // If the stored payload is corrupt, write the job without it. A repair can restore it later.
        let record = match record {
            Err(error) if error.is_corruption() => rows::head(job),
            record => record?,
        };
        if !has_payload_row && Some(id) <= last_payload {
            obsolete_payloads.push(id);
        }
        let crc = crc32fast::hash(&record).into();
        let record = Value::Blob(record);
        if job.state.is_final() {
            if Some(id) <= last_live {
                obsolete_live.push(id);
            }
            let [queue, handler] = [&job.queue, &job.handler].map(|name| Value::Text(name.to_string()));
            finished.add([id.into(), job.state.number().into(), queue, handler, record, crc]).map_err(&error)?;
            if let Some(row) = deletion::order_row(job, *digest) {
                order.add(row.map(Value::Integer)).map_err(&error)?;
            }
            failed::add(tx, job).map_err(&error)?;
        } else {
            live.add([id.into(), record, crc]).map_err(&error)?;
        }
    }
    payloads::delete(tx, obsolete_payloads).map_err(&error)?;
    delete_rows(tx, "live", obsolete_live).map_err(&error)?;
    [live, finished, order].into_iter().try_for_each(Inserts::finish).map_err(&error)
}

/// Streams the live jobs to `take`, without the payloads that have their own rows.
pub(crate) fn read_live<T>(
    conn: &Connection,
    take: impl FnOnce(&mut dyn Iterator<Item = Job>) -> T,
) -> Result<T, StorageError> {
    let error = StorageError::sqlite(STATE);
    let mut statement = conn.prepare("select record, crc from live").map_err(&error)?;
    // The iterator cannot return errors. It ends at the first error, which we report afterwards.
    let mut rows = statement.query([]).map_err(&error)?;
    let mut failure = Ok(());
    let taken = take(&mut std::iter::from_fn(|| {
        let job = rows.next().map_err(&error).and_then(|row| row.map(read_job).transpose());
        match job {
            Ok(job) => job,
            Err(error) => {
                failure = Err(error);
                None
            }
        }
    }));
    failure.map(|()| taken)
}

/// Reads these jobs, live or finished, skipping any that do not exist.
pub(crate) fn find_all(conn: &Connection, ids: &[JobId]) -> Result<Vec<Job>, StorageError> {
    let sql =
        "select record, crc from live where id = ?1 union all select record, crc from finished where id = ?1 limit 1";
    let mut found = Vec::with_capacity(ids.len());
    for id in ids {
        let read = read_rows(conn, sql, vec![Value::Integer(id.0.cast_signed())], |row| read_full_job(conn, row));
        found.extend(read.map_err(|error| error.in_record(Record::Job(*id)))?);
    }
    Ok(found)
}

/// Reads every record. Returns a summary of the live jobs, and the count and digest sum of all finished jobs, including
/// deleted ones.
pub(crate) fn check(conn: &Connection) -> Result<(LiveSummary, u64, u64), StorageError> {
    let mut live = LiveSummary::default();
    for_each_job(conn, "select record, crc from live", |job| {
        live.add(&job);
    })?;
    let (mut finished, mut digest) = deletion::deleted(conn).map_err(StorageError::sqlite(STATE))?;
    for_each_job(conn, "select record, crc from finished", |job| {
        finished += 1;
        digest = digest.wrapping_add(job.digest());
    })?;
    Ok((live, finished, digest))
}

/// The jobs, live or finished, whose record or payload is corrupt.
pub(crate) fn find_corrupt(conn: &Connection) -> Result<Vec<JobId>, StorageError> {
    let error = StorageError::sqlite(STATE);
    let mut corrupt = Vec::new();
    let sql = "select record, crc, id from live union all select record, crc, id from finished";
    let mut statement = conn.prepare(sql).map_err(&error)?;
    let mut rows = statement.query([]).map_err(&error)?;
    while let Some(row) = rows.next().map_err(&error)? {
        match read_full_job(conn, row) {
            Err(why) if why.is_corruption() => {
                corrupt.push(JobId(row.get::<_, i64>(2).map_err(&error)?.cast_unsigned()));
            }
            read => drop(read?),
        }
    }
    corrupt.sort_unstable();
    Ok(corrupt)
}

/// Calls `visit` with each job. Jobs are streamed because they may not all fit in memory.
fn for_each_job(conn: &Connection, sql: &str, mut visit: impl FnMut(Job)) -> Result<(), StorageError> {
    let error = StorageError::sqlite(STATE);
    let mut statement = conn.prepare(sql).map_err(&error)?;
    let mut rows = statement.query([]).map_err(&error)?;
    while let Some(row) = rows.next().map_err(&error)? {
        visit(read_full_job(conn, row)?);
    }
    Ok(())
}

/// Returns a job, live or finished, as last written.
pub(crate) fn find(conn: &Connection, id: JobId) -> Result<Option<Job>, StorageError> {
    let mut found = find_all(conn, &[id])?;
    let purges = deletion::purges(conn).map_err(StorageError::sqlite(STATE))?;
    Ok(found.pop().filter(|job| !purges.iter().any(|purge| purge.contains(job))))
}

/// Counts the stored jobs in `queues` that have failed permanently, looking at no more than `limit` jobs.
pub(crate) fn count_discarded(conn: &Connection, queues: &[String], limit: u32) -> Result<u64, StorageError> {
    let discarded = JobState::Discarded.number();
    let newest =
        format!("from finished where state = {discarded} and state > {COMPLETED} order by id desc limit {limit}");
    let sql = if queues.is_empty() {
        format!("select count(*) from (select 1 {newest})")
    } else {
        format!("select count(*) from (select queue {newest}) where queue in ({})", vec!["?"; queues.len()].join(", "))
    };
    let queues = tokio_rusqlite::rusqlite::params_from_iter(queues);
    let count = conn.prepare_cached(&sql).and_then(|mut select| select.query_row(queues, |row| row.get::<_, i64>(0)));
    count.map(i64::cast_unsigned).map_err(StorageError::sqlite(STATE))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftdeck_jobs::{Cancel, Command, Machine, NewJob, Op, Submit};
    use raftdeck_types::{Millis, Stamp};

    use super::*;

    fn commit(conn: &Connection, records: &JobRecords) {
        let tx = Transaction::begin(conn).unwrap();
        write(&tx, records).unwrap();
        tx.commit().unwrap();
    }

    #[test]
    fn a_long_payload_is_written_once_and_not_read_at_a_start() {
        let (mut machine, conn) = (Machine::new(), Connection::open_in_memory().unwrap());
        let number = |sql: &str| conn.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
        let payload = raftdeck_jobs::Payload::from(b"0123456789".repeat(1000)).compressed();
        let jobs = vec![NewJob { payload: payload.clone(), delay_ms: Millis(5), ..NewJob::default() }; 100];
        Transaction::run(&conn, make_tables).unwrap();
        let mut step = |op, elapsed_ms| {
            let index = machine.applied() + 1;
            machine.apply(index, &Command { elapsed_ms, ..Command::of(Stamp(10 * index), op, None) });
            let changes = machine.take_changes();
            commit(&conn, &changes.records);
            machine.persisted(&changes);
            machine.evict(&changes, 0);
        };
        step(Op::Submit(Submit::of(jobs)), None);
        assert_eq!(number("select count(*) from payloads"), 0, "a member of an earlier release may need this database");
        step(Op::Tick, Some(Millis(10)));
        let heads = read_live(&conn, |jobs| Vec::from_iter(jobs.map(|job| (job.state, job.absent_bytes)))).unwrap();
        assert_eq!(heads, [(JobState::Available, 10_000); 100]);
        assert_eq!(find(&conn, JobId(100)).unwrap().unwrap().payload, payload);

        step(Op::Cancel(Cancel { job: JobId(1) }), Some(Millis(10)));
        assert_eq!(find(&conn, JobId(1)).unwrap().unwrap().payload, payload);
        assert_eq!((number("select count(*) from payloads"), check(&conn).unwrap().1), (99, 1));
        conn.execute_batch("update payloads set bytes = x'00ff' where id = 2").unwrap();
        assert!(check(&conn).unwrap_err().is_corruption());
    }

    #[test]
    fn a_payload_stays_in_its_row_until_its_job_is_deleted() {
        let (mut machine, conn) = (crate::group::Machine::new(), Connection::open_in_memory().unwrap());
        let number = |sql: &str| conn.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
        let mut payload = vec![0; 10_000];
        blake3::Hasher::new().finalize_xof().fill(&mut payload);
        Transaction::run(&conn, make_tables).unwrap();
        let upgrade = crate::group::GroupOp::Upgrade(Feature::PayloadStoredOnce.since());
        let submit = Op::Submit(Submit::of(vec![NewJob { payload: payload.clone().into(), ..NewJob::default() }]));
        for (index, op) in (1..).zip([upgrade, submit.into(), Op::Cancel(Cancel { job: JobId(1) }).into()]) {
            machine.apply(index, &crate::group::Command::of(Stamp(index), op, None));
            commit(&conn, &machine.take_changes().records);
        }
        assert!(number("select length(record) from finished") < 200);
        assert_eq!(find(&conn, JobId(1)).unwrap().unwrap().payload.to_bytes(), payload);
        Transaction::run(&conn, |tx| deletion::delete_unread(tx, &[JobId(1)])).unwrap();
        assert_eq!(number("select count(*) from payloads"), 0);
    }

    #[test]
    fn only_records_that_shrink_are_compressed() {
        let mut noise = vec![0; 10_000];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        let jobs =
            [b"0123456789".repeat(1000), noise].map(|payload| NewJob { payload: payload.into(), ..NewJob::default() });
        let (mut machine, conn) = (Machine::new(), Connection::open_in_memory().unwrap());
        machine.apply(1, &Command::of(Stamp(1), Op::Submit(Submit::of(jobs.into())), None));
        let records = machine.take_changes().records;
        Transaction::run(&conn, make_tables).unwrap();
        commit(&conn, &records);
        let bytes = |id: u32| {
            conn.query_row("select length(record) from live where id = ?", [id], |row| row.get::<_, u32>(0)).unwrap()
        };
        assert!(bytes(1) < 200, "{}", bytes(1));
        assert_eq!(bytes(2) as usize, records.jobs[1].encode().len());
        assert_eq!(read_live(&conn, |jobs| Vec::from_iter(jobs.map(Arc::new))).unwrap(), records.jobs);
    }
}
