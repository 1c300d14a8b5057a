//! Encodes a job as a row: either as a whole record, possibly compressed, or as a *head* whose payload is in
//! [`payloads`].

use std::borrow::Cow;

use raftdeck_jobs::{Job, limits::PAYLOAD_ROW_BYTES_MIN};
use tokio_rusqlite::rusqlite::{Connection, Row, types::Value};

use super::payloads::{self, Layout};
use crate::storage::{
    STATE,
    error::StorageError,
    sqlite::{blob, read_rows},
    state::compression::{COMPRESSED, compress, decompress},
    transaction::{Database, Transaction},
};

/// The first byte of a head. Other records begin with [`COMPRESSED`] or with their format version.
const HEAD: u8 = 0xC2;

/// Encodes a job together with its payload.
pub(crate) fn full_record(tx: &Transaction<'_>, job: &Job) -> Result<Vec<u8>, StorageError> {
    let record = with_payload_and_notes(tx, job)?.encode();
    Ok(compress(&record).unwrap_or(record))
}

/// Writes a job's payload unless it is already stored, and returns the head.
pub(crate) fn write_head(tx: &Transaction<'_>, layout: Layout, job: &Job) -> Result<Vec<u8>, StorageError> {
    let written = match payloads::digest(tx, job.id).map_err(StorageError::sqlite(STATE))? {
        None => payloads::insert(tx, layout, &*with_payload_and_notes(tx, job)?),
        Some(digest) if digest != job.payload_digest => {
            payloads::replace(tx, layout, &*with_payload_and_notes(tx, job)?)
        }
        Some(_) => Ok(()),
    };
    written.map_err(StorageError::sqlite(STATE))?;
    Ok(head(job))
}

/// Encodes a job without its payload.
pub(crate) fn head(job: &Job) -> Vec<u8> {
    [&[HEAD], &job.encode_head()[..]].concat()
}

/// Returns the job with its *notes*: its error and history. Reads them from the job's stored row if they were evicted
/// from memory.
pub(crate) fn with_notes<'a>(db: &impl Database, job: &'a Job) -> Result<Cow<'a, Job>, StorageError> {
    if !job.has_evicted_notes() {
        return Ok(Cow::Borrowed(job));
    }
    let id = vec![Value::Integer(job.id.0.cast_signed())];
    match read_rows(db, "select record, crc from live where id = ?", id, read_job)?.pop() {
        Some(stored) if !stored.has_evicted_notes() => Ok(Cow::Owned(job.clone().with_notes_of(&stored))),
        _ => Err(corrupt(format!("the error and the history of job {} are missing", job.id))),
    }
}

/// Like [`with_notes`], but also loads an evicted payload.
pub(crate) fn with_payload_and_notes<'a>(db: &impl Database, job: &'a Job) -> Result<Cow<'a, Job>, StorageError> {
    let job = with_notes(db, job)?;
    if job.absent_bytes == 0 {
        return Ok(job);
    }
    // A long payload may have its own row. Otherwise it is inside the job's stored record.
    let separate_payload = match job.payload_bytes() {
        ..PAYLOAD_ROW_BYTES_MIN => None,
        _ => payloads::read(db, job.id)?,
    };
    let complete = match separate_payload {
        Some(payload) => job.with_payload(payload),
        None => {
            let id = vec![Value::Integer(job.id.0.cast_signed())];
            let stored = read_rows(db, "select record, crc from live where id = ?", id, read_job)?.pop();
            stored.filter(|stored| stored.absent_bytes == 0).and_then(|stored| job.with_payload_of(&stored))
        }
    };
    complete.map(Cow::Owned).ok_or_else(|| corrupt(format!("the payload of job {} is missing or altered", job.id)))
}

/// Decodes the columns `record` and `crc`, and loads the payload if the record is a head.
pub(crate) fn read_full_job(conn: &Connection, row: &Row<'_>) -> Result<Job, StorageError> {
    let job = read_job(row)?;
    if job.absent_bytes == 0 && !job.has_evicted_notes() {
        Ok(job)
    } else {
        with_payload_and_notes(conn, &job).map(Cow::into_owned)
    }
}

/// Reads the columns `record` and `crc`.
pub(crate) fn read_job(row: &Row<'_>) -> Result<Job, StorageError> {
    decode(blob(row, 0)?, row.get(1).map_err(StorageError::sqlite(STATE))?)
}

/// Verifies a record's checksum, and decodes it according to its first byte.
pub(crate) fn decode(record: &[u8], crc: u32) -> Result<Job, StorageError> {
    if crc != crc32fast::hash(record) {
        return Err(corrupt("a job's record does not match its checksum"));
    }
    match record {
        [HEAD, head @ ..] => Job::decode_head(head).map_err(corrupt),
        [COMPRESSED, compressed @ ..] => Job::decode(&decompress(compressed)?).map_err(corrupt),
        _ => Job::decode(record).map_err(corrupt),
    }
}

/// Returns the column `record` if it matches `crc` and contains the payload uncompressed.
pub(crate) fn plain_record<'a>(row: &'a Row<'_>) -> Option<&'a [u8]> {
    let record = blob(row, 0).ok()?;
    let is_plain = !matches!(record, [HEAD | COMPRESSED, ..]);
    (is_plain && row.get(1).ok() == Some(crc32fast::hash(record))).then_some(record)
}

fn corrupt(why: impl std::fmt::Display) -> StorageError {
    StorageError::Corrupt(format!("{STATE}: {why}"))
}
