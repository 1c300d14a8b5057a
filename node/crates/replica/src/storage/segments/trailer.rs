//! A snapshot or a backup is a state database, followed by its *trailer*: the payloads that it refers to, in the order
//! of their jobs. Whole segments are never sent, because they also hold deleted jobs and those of other groups.
//!
//! The receiver stores the trailer in a file of its own. It then moves the payloads into their rows, from the last to
//! the first, and shortens that file as it goes. It therefore needs the disk space only once.

use std::io;

use tokio_rusqlite::rusqlite::Connection;

use super::references::{self, USES};
use crate::storage::{
    STATE,
    error::StorageError,
    files::Files,
    sqlite::close,
    transaction::{Database as _, Transaction},
};

/// The trailer of the database that is being received.
pub(crate) const RECEIVED: &str = "incoming.payloads";

/// The part of a database's header that has its page size and its number of pages.
const HEADER_BYTES: usize = 32;

/// The received file is shortened in steps of this size.
const SHORTENED_BYTES: u64 = 256 << 10;

/// Payloads take up to this fraction more in rows.
const ROW_OVERHEAD_SHARE: u64 = 7;

/// The trailer of a database that does not change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trailer {
    pub(crate) bytes: u64,
    /// The offsets of some payloads, about one for each chunk, with their jobs.
    starts: Vec<(u64, i64)>,
}

impl Trailer {
    pub(crate) fn of(conn: &Connection, chunk_bytes: usize) -> Result<Trailer, StorageError> {
        let mut trailer = Trailer::default();
        if !conn.has_table(USES).map_err(StorageError::sqlite(STATE))? {
            return Ok(trailer);
        }
        references::visit(conn, i64::MIN, |reference| {
            if trailer.starts.last().is_none_or(|(offset, _)| trailer.bytes - offset >= chunk_bytes as u64) {
                trailer.starts.push((trailer.bytes, reference.job));
            }
            trailer.bytes += u64::from(reference.place.length);
            Ok(true)
        })?;
        Ok(trailer)
    }

    /// Appends up to `bytes_max` bytes from `offset` on to `chunk`. `name` is the database.
    pub(crate) fn read(
        &self,
        (files, name): (&dyn Files, &str),
        offset: u64,
        bytes_max: usize,
        chunk: &mut Vec<u8>,
    ) -> Result<(), StorageError> {
        let end = self.bytes.min(offset + bytes_max as u64);
        if offset >= end {
            return Ok(());
        }
        let (mut start, first_job) = self.starts[self.starts.partition_point(|(start, _)| *start <= offset) - 1];
        references::visit(&files.connect_frozen(name)?, first_job, |reference| {
            let next = start + u64::from(reference.place.length);
            let from = start.max(offset);
            if from < next {
                chunk.extend(reference.place.part(from - start, next.min(end) - from).read(files)?);
            }
            start = next;
            Ok(next < end)
        })
    }
}

/// Returns the size of a database by its header (SQLite's file format, section 1.3). Without a header, all bytes count
/// as the database.
pub(crate) fn database_bytes(header: &[u8]) -> u64 {
    let Some(header) = header.first_chunk::<HEADER_BYTES>() else { return u64::MAX };
    let page_bytes = u16::from_be_bytes([header[16], header[17]]);
    let pages = u32::from_be_bytes([header[28], header[29], header[30], header[31]]);
    if page_bytes == 0 || pages == 0 { u64::MAX } else { u64::from(page_bytes) * u64::from(pages) }
}

fn stored_database_bytes(files: &dyn Files, name: &str) -> io::Result<u64> {
    let header = if files.size(name)?.is_some() { files.read_at(name, 0, HEADER_BYTES)? } else { Vec::new() };
    Ok(database_bytes(&header))
}

/// Stores a part of a snapshot or a backup, whose database is to have this name. The first part must come first.
///
/// # Errors
/// A file cannot be written.
pub fn write_at(files: &dyn Files, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
    let end = if offset == 0 { database_bytes(bytes) } else { stored_database_bytes(files, name)? };
    let (database, trailer) = bytes.split_at(end.saturating_sub(offset).min(bytes.len() as u64) as usize);
    if !database.is_empty() {
        files.write_at(name, offset, database)?;
    }
    if !trailer.is_empty() {
        files.write_at(RECEIVED, offset.saturating_sub(end), trailer)?;
    }
    Ok(())
}

/// Returns how many bytes [`write_at`] has stored.
pub(crate) fn size(files: &dyn Files, name: &str) -> io::Result<u64> {
    let database = files.size(name)?.unwrap_or(0);
    let is_complete = database >= stored_database_bytes(files, name)?;
    Ok(if is_complete { database + files.size(RECEIVED)?.unwrap_or(0) } else { database })
}

/// Returns how much more disk space a snapshot of this size takes once it is absorbed. 0 until its first part is stored.
pub(crate) fn growth_bytes(files: &dyn Files, name: &str, bytes: u64) -> io::Result<u64> {
    Ok(bytes.saturating_sub(stored_database_bytes(files, name)?) / ROW_OVERHEAD_SHARE)
}

/// Reads what [`write_at`] has stored. Returns nothing at the end.
pub(crate) fn read_at(files: &dyn Files, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
    match offset.checked_sub(files.size(name)?.unwrap_or(0)) {
        None => files.read_at(name, offset, bytes_max),
        Some(offset) if files.size(RECEIVED)?.is_some() => files.read_at(RECEIVED, offset, bytes_max),
        Some(_) => Ok(Vec::new()),
    }
}

/// Moves the stored trailer into the database, which is then self-contained. Nothing is flushed, and after an error
/// the database is useless.
///
/// # Errors
/// The database is damaged, or the disk fails.
pub fn absorb(files: &dyn Files, name: &str) -> Result<(), StorageError> {
    let io = StorageError::io(RECEIVED);
    let error = StorageError::sqlite(STATE);
    let Some(mut file_bytes) = files.size(RECEIVED).map_err(&io)? else { return Ok(()) };
    let conn = files.connect(name)?;
    conn.execute_batch("pragma journal_mode = off; pragma synchronous = off").map_err(&error)?;
    let tx = Transaction::begin(&conn).map_err(&error)?;
    let mut left_bytes = file_bytes;
    references::resolve_backwards(&tx, |length| {
        if file_bytes - left_bytes >= SHORTENED_BYTES {
            files.truncate(RECEIVED, left_bytes).map_err(&io)?;
            file_bytes = left_bytes;
        }
        let lacking = || StorageError::Corrupt(format!("{STATE}: payloads are missing after the database"));
        left_bytes = left_bytes.checked_sub(length.into()).ok_or_else(lacking)?;
        files.read_at(RECEIVED, left_bytes, length as usize).map_err(&io)
    })?;
    files.remove(RECEIVED).map_err(&io)?;
    tx.commit().map_err(&error)?;
    close(conn)
}
