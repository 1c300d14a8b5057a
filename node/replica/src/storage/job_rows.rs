//! The record of a job in a row: whole and perhaps compressed, or a *head* whose payload is in the table `payloads`.

use std::borrow::Cow;

use bytes::Bytes;
use raftdeck_jobs::{Job, limits::PAYLOAD_ROW_BYTES_MIN};
use tokio_rusqlite::{
    params,
    rusqlite::{Connection, Row, types::Value},
};

use super::{
    STATE,
    error::StorageError,
    sqlite::{blob, read_with},
    transaction::{Database, Transaction},
};

/// The first byte of compressed bytes, of a head, and of a payload as it is. Other records begin with their format version.
const COMPRESSED: u8 = 0xC1;
const HEAD: u8 = 0xC2;
const PLAIN: u8 = 0;

/// Smaller records save too little for the time that it takes.
const COMPRESSED_FROM_BYTES: usize = 1024;

/// The record of a job with its payload.
pub(super) fn whole_record(tx: &Transaction<'_>, job: &Job) -> Result<Vec<u8>, StorageError> {
    let record = whole(tx, job)?.encode();
    Ok(compress(&record).unwrap_or(record))
}

/// Writes the payload of a job unless it is there, and returns the head.
pub(super) fn write_head(tx: &Transaction<'_>, job: &Job) -> Result<Vec<u8>, StorageError> {
    if !has_payload_row(tx, job)? {
        write_payload(tx, &*whole(tx, job)?)?;
    }
    Ok(head(job))
}

pub(super) fn write_payload(tx: &Transaction<'_>, job: &Job) -> Result<(), StorageError> {
    assert_eq!(job.absent_bytes, 0, "job {} would lose its payload", job.id);
    let bytes = compress(&job.payload).unwrap_or_else(|| [&[PLAIN], &job.payload[..]].concat());
    let row = params![job.id.0.cast_signed(), job.payload_digest.cast_signed(), bytes];
    tx.execute("insert or replace into payloads values (?, ?, ?)", row).map_err(StorageError::sqlite(STATE))
}

pub(super) fn has_payload_row(tx: &Transaction<'_>, job: &Job) -> Result<bool, StorageError> {
    let key = [job.id.0, job.payload_digest].map(u64::cast_signed);
    let row = tx.first_row("select 1 from payloads where id = ? and digest = ?", key, |_| Ok(()));
    row.map(|row| row.is_some()).map_err(StorageError::sqlite(STATE))
}

pub(super) fn head(job: &Job) -> Vec<u8> {
    [&[HEAD], &job.encode_head()[..]].concat()
}

/// Completes a job whose texts are absent from what was written of it before.
pub(super) fn with_notes<'a>(db: &impl Database, job: &'a Job) -> Result<Cow<'a, Job>, StorageError> {
    if !job.lacks_notes() {
        return Ok(Cow::Borrowed(job));
    }
    let id = vec![Value::Integer(job.id.0.cast_signed())];
    match read_with(db, "select record, crc from live where id = ?", id, read_job)?.pop() {
        Some(stored) if !stored.lacks_notes() => Ok(Cow::Owned(job.clone().with_notes_of(&stored))),
        _ => Err(damaged(format!("the error and the history of job {} are missing", job.id))),
    }
}

/// As [`with_notes`], also for an absent payload.
pub(super) fn whole<'a>(db: &impl Database, job: &'a Job) -> Result<Cow<'a, Job>, StorageError> {
    let job = with_notes(db, job)?;
    if job.absent_bytes == 0 {
        return Ok(job);
    }
    let id = || vec![Value::Integer(job.id.0.cast_signed())];
    let apart = match job.payload_bytes() {
        ..PAYLOAD_ROW_BYTES_MIN => None,
        _ => read_with(db, "select bytes from payloads where id = ?", id(), read_payload)?.pop(),
    };
    let whole = match apart {
        Some(payload) => job.with_payload(payload),
        None => {
            let stored = read_with(db, "select record, crc from live where id = ?", id(), read_job)?.pop();
            stored.filter(|stored| stored.absent_bytes == 0).and_then(|stored| job.with_payload_of(&stored))
        }
    };
    whole.map(Cow::Owned).ok_or_else(|| damaged(format!("the payload of job {} is missing or altered", job.id)))
}

/// Reads the columns `record` and `crc`, and the payload of a head.
pub(super) fn read_whole(conn: &Connection, row: &Row<'_>) -> Result<Job, StorageError> {
    let job = read_job(row)?;
    if job.absent_bytes == 0 && !job.lacks_notes() { Ok(job) } else { whole(conn, &job).map(Cow::into_owned) }
}

/// Reads the columns `record` and `crc`.
pub(super) fn read_job(row: &Row<'_>) -> Result<Job, StorageError> {
    let (record, crc): (_, u32) = (blob(row, 0)?, row.get(1).map_err(StorageError::sqlite(STATE))?);
    if crc != crc32fast::hash(record) {
        return Err(damaged("a job's record does not match its checksum"));
    }
    match record {
        [HEAD, head @ ..] => Job::decode_head(head).map_err(damaged),
        [COMPRESSED, compressed @ ..] => Job::decode(&decompress(compressed)?).map_err(damaged),
        _ => Job::decode(record).map_err(damaged),
    }
}

/// The bytes of the column `record`, if they match `crc` and contain the payload as it is.
pub(super) fn plain_record<'a>(row: &'a Row<'_>) -> Option<&'a [u8]> {
    let record = blob(row, 0).ok()?;
    let is_plain = !matches!(record, [HEAD | COMPRESSED, ..]);
    (is_plain && row.get(1).ok() == Some(crc32fast::hash(record))).then_some(record)
}

/// The digest in the head is its checksum.
fn read_payload(row: &Row<'_>) -> Result<Bytes, StorageError> {
    match blob(row, 0)? {
        [COMPRESSED, compressed @ ..] => decompress(compressed).map(Bytes::from),
        bytes => Ok(Bytes::copy_from_slice(bytes.get(1..).unwrap_or_default())),
    }
}

/// Compresses many bytes, if that saves an eighth of them.
fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    let compressed = (bytes.len() >= COMPRESSED_FROM_BYTES).then(|| lz4_flex::block::compress_prepend_size(bytes))?;
    (compressed.len() < bytes.len() / 8 * 7).then(|| [&[COMPRESSED], &compressed[..]].concat())
}

fn decompress(compressed: &[u8]) -> Result<Vec<u8>, StorageError> {
    // No checksum has covered the size in front of a payload yet. A byte stands for at most 255 others.
    let (size, rest) = lz4_flex::block::uncompressed_size(compressed).map_err(damaged)?;
    lz4_flex::block::decompress(rest, size.min(255 * rest.len())).map_err(damaged)
}

fn damaged(why: impl std::fmt::Display) -> StorageError {
    StorageError::Damaged(format!("{STATE}: {why}"))
}
