//! Rewrites one corrupt record of the state database from a peer's copy.
//!
//! The peer may be ahead or behind, so its copy may be a different version of the record. Invariant: we only write a
//! copy if something stored in this database proves that it is the same version.
//!
//! | what is corrupt | the proof |
//! |---|---|
//! | the payload of a job | the digest in the job's record |
//! | the error and history of a job that was written without them | the numbers of its events; the error may be that of a later attempt |
//! | the record of a finished job | its digest in the table `finish_order` |
//! | the record of an unfinished job that was lost in a rewrite | its digest, which the rewrite took from memory |
//! | any other record | the checksum of the row; or the stored bytes, if the checksum is what has changed |
//!
//! A purge or retention can miss a corrupt job, because its queue and state are lost too. No peer has a copy then. If
//! a peer has seen the job finish and no longer has the job, the log must have deleted it, so we delete ours too.

use std::sync::LazyLock;

use raftdeck_jobs::{Job, JobId, limits::PAYLOAD_ROW_BYTES_MIN};
use raftdeck_state_machine::Schema;
use tokio_rusqlite::{
    params,
    rusqlite::{Connection, Row, types::Value},
};

use crate::{
    group::Machine,
    storage::{
        STATE,
        error::StorageError,
        jobs::{
            self, deletion, inputs,
            payloads::{self, Layout},
            rows::read_job,
        },
        sqlite::{blob, read_rows},
        state::{
            record::{Record, RowKey},
            store::{CHECKSUM_BYTES, checked, read_meta},
        },
        transaction::{Database as _, Transaction},
    },
};

/// Selects the rows that [`check_job`] takes.
pub(crate) const JOB_TABLES: [&str; 2] =
    ["select record, crc, id from live", "select record, crc, id, state, queue, handler from finished"];

/// Begins the reply of a peer that lacks a job. It is followed by the number of jobs whose end the peer has stored.
const ABSENT: &[u8] = b"absent after ";

/// The tables whose rows have a checksum, other than those of jobs.
pub(crate) static TABLES: LazyLock<Vec<Schema>> = LazyLock::new(|| {
    let of_services = Vec::from_iter(Machine::new().tables().into_iter().map(|table| table.schema()));
    of_services.into_iter().filter(|schema| schema.has_record).chain([inputs::TABLE]).collect()
});

/// The state of a record after [`repair`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The record has been overwritten or deleted in the meantime.
    Healthy,
    Repaired,
    Corrupt,
}

/// Reads a record for a peer. `None` if this database does not have it.
///
/// # Errors
/// The record is corrupt here too, or the disk failed.
pub fn read_copy(conn: &Connection, record: &Record) -> Result<Option<Vec<u8>>, StorageError> {
    let copy = match record {
        Record::Job(id) => jobs::store::find_all(conn, &[*id]).map(|jobs| jobs.first().map(Job::encode)),
        Record::Row { table, key } => read_row(conn, table, key).and_then(|row| {
            row.as_deref().map(checked).transpose()?;
            Ok(row)
        }),
    };
    copy.map_err(|error| error.in_record(record.clone()))
}

/// Like [`read_copy`], but also replies that a job is absent.
///
/// # Errors
/// As [`read_copy`].
pub fn reply_to_peer(conn: &Connection, record: &Record) -> Result<Option<Vec<u8>>, StorageError> {
    match (read_copy(conn, record)?, record) {
        (None, Record::Job(_)) => Ok(read_meta(conn)?.map(|meta| [ABSENT, &meta.finish_seq.to_le_bytes()].concat())),
        (copy, _) => Ok(copy),
    }
}

/// Checks a record again, and rewrites it if it is corrupt and the copy is the same version.
///
/// # Errors
/// The disk failed, or the table is corrupt beyond this record.
pub fn repair(conn: &Connection, record: &Record, copy: Option<&[u8]>) -> Result<Verdict, StorageError> {
    match record {
        Record::Job(id) => repair_job(conn, *id, copy),
        Record::Row { table, key } => repair_row(conn, table, key, copy),
    }
}

/// Reads a row. The table name comes from a peer, so only known names may be put into the query.
fn read_row(conn: &Connection, table: &str, key: &RowKey) -> Result<Option<Vec<u8>>, StorageError> {
    let Some(schema) = TABLES.iter().find(|schema| schema.table == table) else { return Ok(None) };
    let sql = format!("select record from {} where {} = ?", schema.table, schema.key);
    Ok(read_rows(conn, &sql, vec![key.to_sql()], |row| Ok(blob(row, 0)?.to_vec()))?.pop())
}

/// Repairs a row of a service's table. The row consists of a checksum followed by the record.
fn repair_row(conn: &Connection, table: &str, key: &RowKey, copy: Option<&[u8]>) -> Result<Verdict, StorageError> {
    let Some(stored) = read_row(conn, table, key)?.filter(|stored| checked(stored).is_err()) else {
        return Ok(Verdict::Healthy);
    };
    let Some(copy) = copy.filter(|copy| checked(copy).is_ok()) else { return Ok(Verdict::Corrupt) };
    let (checksum, record) = copy.split_at(CHECKSUM_BYTES);
    // The copy is the same version if either our checksum or our record still matches it.
    if !stored.starts_with(checksum) && stored.get(CHECKSUM_BYTES..) != Some(record) {
        return Ok(Verdict::Corrupt);
    }
    let sql = format!("insert or replace into {table} values (?, ?)");
    Transaction::run(conn, |tx| tx.execute(&sql, params![key.to_sql(), copy])).map_err(StorageError::sqlite(STATE))?;
    Ok(Verdict::Repaired)
}

/// Checks a job's record, its payload, and the columns that duplicate parts of the record. Returns the job.
pub(crate) fn check_job(conn: &Connection, row: &Row<'_>) -> Result<Job, StorageError> {
    let job = read_job(row)?;
    jobs::rows::with_payload_and_notes(conn, &job)?;
    let has_text = |column, text: &str| row.get_ref(column).is_ok_and(|value| value == text.into());
    let has_columns = !job.state.is_final()
        || (row.get(3) == Ok(job.state.number()) && has_text(4, &job.queue) && has_text(5, &job.handler));
    if row.get(2) != Ok(job.id.0.cast_signed()) || !has_columns {
        return Err(StorageError::Corrupt(format!("{STATE}: the row of job {} differs from its record", job.id)));
    }
    Ok(job)
}

/// What is left of a corrupt job.
struct Remains {
    /// The record, if only the payload or another column is corrupt.
    job: Option<Job>,
    bytes: Vec<u8>,
    crc: Option<u32>,
}

/// Repairs a job from a peer's copy, if what remains of the job proves that the copy is the right version.
fn repair_job(conn: &Connection, id: JobId, copy: Option<&[u8]>) -> Result<Verdict, StorageError> {
    let Some(remains) = read_remains(conn, id)? else { return Ok(Verdict::Healthy) };
    if remains.job.as_ref().is_some_and(|job| job.id != id) {
        return Err(StorageError::Corrupt(format!("{STATE}: the record of a job is in the row of another")));
    }
    if let Some(Ok(finished)) = copy.and_then(|copy| copy.strip_prefix(ABSENT)).map(TryInto::try_into) {
        return delete_if_ended(conn, id, u64::from_le_bytes(finished));
    }
    let Some(copy) = copy.and_then(|copy| Job::decode(copy).ok()).filter(|copy| copy.id == id) else {
        return Ok(Verdict::Corrupt);
    };
    let error = StorageError::sqlite(STATE);
    let tx = Transaction::begin(conn).map_err(&error)?;
    // If our record is intact, take only the payload, error and history from the copy. Otherwise take all of it.
    let verified = match &remains.job {
        Some(job) if job.has_evicted_notes() && copy.event_count() < job.event_count() => None,
        Some(job) => job.clone().with_notes_of(&copy).with_payload(copy.payload),
        None => is_same_version(&tx, &remains, &copy)?.then_some(copy),
    };
    let Some(job) = verified else { return Ok(Verdict::Corrupt) };
    let payload_row = payloads::digest(&tx, id);
    let record = if payload_row.map_err(&error)?.is_some() && job.payload_bytes() >= PAYLOAD_ROW_BYTES_MIN {
        let layout = Layout::of(&tx).map_err(&error)?;
        payloads::replace(&tx, layout, &job).map_err(&error)?;
        jobs::rows::head(&job)
    } else {
        jobs::rows::full_record(&tx, &job)?
    };
    replace_job(&tx, &job, &record)?;
    tx.commit().map_err(&error)?;
    Ok(Verdict::Repaired)
}

/// Deletes a corrupt job if it is among the first `finished` jobs that have ended.
fn delete_if_ended(conn: &Connection, id: JobId, finished: u64) -> Result<Verdict, StorageError> {
    let deleted = Transaction::run(conn, |tx| {
        let sql = "select 1 from finish_order where job = ? and seq <= ?";
        if tx.first_row(sql, [id.0, finished].map(u64::cast_signed), |_| Ok(()))?.is_none() {
            return Ok(Verdict::Corrupt);
        }
        deletion::delete_unread(tx, &[id]).map(|()| Verdict::Healthy)
    });
    deleted.map_err(StorageError::sqlite(STATE))
}

/// Reads what is left of a corrupt job. Returns `None` if the job is healthy or does not exist.
fn read_remains(conn: &Connection, id: JobId) -> Result<Option<Remains>, StorageError> {
    let remains_of = |row: &Row<'_>| match check_job(conn, row) {
        Err(error) if error.is_corruption() => {
            let bytes = blob(row, 0).unwrap_or_default().to_vec();
            Ok(Some(Remains { job: read_job(row).ok(), bytes, crc: row.get(1).ok() }))
        }
        checked => checked.map(|_| None),
    };
    for select in JOB_TABLES {
        let id = vec![Value::Integer(id.0.cast_signed())];
        if let Some(remains) = read_rows(conn, &format!("{select} where id = ?"), id, remains_of)?.pop() {
            return Ok(remains);
        }
    }
    Ok(None)
}

/// Returns whether `copy` is the version of the job that we have lost. See the table in the module documentation.
fn is_same_version(tx: &Transaction<'_>, remains: &Remains, copy: &Job) -> Result<bool, StorageError> {
    if let Some(order) = deletion::order_row(copy, copy.digest()) {
        let sql = "select 1 from finish_order where seq = ? and job = ? and at_ms = ? and digest = ?";
        return Ok(tx.first_row(sql, order, |_| Ok(())).map_err(StorageError::sqlite(STATE))?.is_some());
    }
    // A rewrite stores the digest of an unreadable job in place of its record.
    if remains.bytes == copy.digest().to_le_bytes() {
        return Ok(true);
    }
    let encodings = [jobs::rows::head(copy), jobs::rows::full_record(tx, copy)?, copy.encode()];
    Ok(encodings.iter().any(|record| Some(crc32fast::hash(record)) == remains.crc || *record == remains.bytes))
}

/// Replaces the row of a job with another encoding of the same record.
pub(crate) fn replace_job(tx: &Transaction<'_>, job: &Job, record: &[u8]) -> Result<(), StorageError> {
    let id = job.id.0.cast_signed();
    let crc = crc32fast::hash(record);
    let replaced = if job.state.is_final() {
        let row = params![job.state.number(), job.queue.as_str(), job.handler.as_str(), record, crc, id];
        tx.execute("update finished set state = ?, queue = ?, handler = ?, record = ?, crc = ? where id = ?", row)
    } else {
        tx.execute("update live set record = ?, crc = ? where id = ?", params![record, crc, id])
    };
    replaced.map_err(StorageError::sqlite(STATE))
}
