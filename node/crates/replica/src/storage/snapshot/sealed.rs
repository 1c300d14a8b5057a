//! Sends the state database as a snapshot or backup without copying it first.
//!
//! SQLite only writes to a database file during a checkpoint. Between two checkpoints, `state.db` therefore holds the
//! state at one index and does not change: it is *frozen*. The node keeps writing, but only to the write-ahead log.
//!
//! ```text
//! freeze ──> seal: check every record, hash every chunk ──> read chunks ──> checkpoint in the background ──> thaw
//! ```
//!
//! Invariants:
//! - a database with a corrupt record is not sealed;
//! - a chunk that has changed since the seal is not sent, whether a bit has flipped or the file was thawed;
//! - free pages are sent as zeros, because they may hold jobs and keys that were deleted;
//! - the payloads that the database refers to follow it (see [`trailer`]). Their segments stay while it is frozen.

use std::{io::Write, ops::Range};

use bytes::Bytes;
use raftdeck_raft::{Chunk, SnapshotId};
use raftdeck_state_machine::LogFormat;
use tokio_rusqlite::rusqlite::Connection;

use crate::storage::{
    STATE,
    error::StorageError,
    files::Files,
    segments::{
        references,
        trailer::{self, Trailer},
    },
    sqlite::{checkpoint, drop_cache, set_checkpoints},
    state::{self, store::Checked},
    transaction::Database as _,
};

/// Offsets in the database header: the page size, the two journal modes, and the first page of the free list.
const PAGE_SIZE_AT: usize = 16;
const JOURNAL_MODES: Range<usize> = 18..20;
const FREE_LIST_AT: usize = 32;

/// The journal mode of a database without a write-ahead log.
const ROLLBACK_JOURNAL: u8 = 1;

/// A database that was checked, and can be read in chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    pub id: SnapshotId,
    pub bytes: u64,
    pub(crate) jobs: u64,
    pub(crate) voters: usize,
    pub(crate) log_format: LogFormat,
    file: ChunkedFile,
    /// The checksum of each chunk, in order.
    checksums: Vec<u32>,
}

/// A database file that we read in chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ChunkedFile {
    name: &'static str,
    chunk_bytes: usize,
    /// The bytes that are not in use, in order.
    unused: Vec<Range<u64>>,
    /// Where the trailer begins.
    database_bytes: u64,
    trailer: Trailer,
}

/// Keeps `state.db` as it is now, until [`thaw`]. Returns the size of the file plus its payloads in segments.
///
/// # Errors
/// The disk failed: the process must end.
pub fn freeze(conn: &Connection, files: &dyn Files) -> Result<u64, StorageError> {
    checkpoint(conn)?;
    set_checkpoints(conn, false)?;
    // If this cannot be read, the seal reports the corruption.
    let referred_bytes = references::total_bytes(conn).unwrap_or(0);
    Ok(referred_bytes.saturating_add(files.size(STATE).map_err(StorageError::io(STATE))?.unwrap_or(0)))
}

/// Moves what was written since [`freeze`] into `state.db`.
///
/// # Errors
/// The disk failed: the process must end.
pub fn thaw(conn: &Connection) -> Result<(), StorageError> {
    set_checkpoints(conn, true)?;
    checkpoint(conn)?;
    // The seal may have found a corrupt page of which we have a good copy cached. A repair must see the file itself.
    drop_cache(conn)
}

/// Verifies and hashes a frozen state database or a copy. Opens its own connection, so any thread may call it.
///
/// # Errors
/// The database is corrupt or cannot be read.
pub fn seal(files: &dyn Files, name: &'static str, chunk_bytes: usize) -> Result<Sealed, StorageError> {
    let conn = files.connect_frozen(name)?;
    let Checked { applied, voters, log_format, .. } = state::store::check(&conn)?;
    let jobs = conn.value("select (select count(*) from live) + (select count(*) from finished)");
    let jobs: i64 = jobs.map_err(StorageError::sqlite(STATE))?;
    let header = files.read_at(name, 0, FREE_LIST_AT).map_err(StorageError::io(STATE))?;
    let file = ChunkedFile {
        name,
        chunk_bytes,
        unused: unused_bytes(files, name)?,
        database_bytes: trailer::database_bytes(&header),
        trailer: Trailer::of(&conn, chunk_bytes)?,
    };
    let mut checksums = Vec::new();
    let (bytes, checksum) = hash(|offset| {
        let chunk = file.read(files, offset)?;
        if !chunk.is_empty() {
            checksums.push(crc32fast::hash(&chunk));
        }
        Ok(chunk)
    })?;
    Ok(Sealed {
        id: SnapshotId { index: applied, checksum },
        bytes,
        jobs: jobs.cast_unsigned(),
        voters,
        log_format,
        file,
        checksums,
    })
}

impl Sealed {
    /// Reads from `offset` to the end of that chunk. `None` if the chunk has changed since the seal.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read_chunk(&self, files: &dyn Files, offset: u64) -> Result<Option<Chunk>, StorageError> {
        let chunk_bytes = self.file.chunk_bytes as u64;
        let within = offset % chunk_bytes;
        let mut bytes = Bytes::from(self.file.read(files, offset - within)?);
        if self.checksums.get((offset / chunk_bytes) as usize) != Some(&crc32fast::hash(&bytes)) {
            return Ok(None);
        }
        // The last chunk may be shorter than the others, and end before `within`.
        let bytes = bytes.split_off(bytes.len().min(within as usize));
        Ok(Some(Chunk { id: self.id, offset, checksum: crc32fast::hash(&bytes), bytes }))
    }

    /// Writes all chunks to `to`. The checksum covers these bytes, which differ from those in the file.
    ///
    /// # Errors
    /// The file cannot be read or has changed since the seal, or the write fails.
    pub fn write_to(&self, files: &dyn Files, to: &mut impl Write) -> Result<(), StorageError> {
        let name = self.file.name;
        for offset in (0..self.bytes).step_by(self.file.chunk_bytes) {
            let changed = || StorageError::Corrupt(format!("{name} has changed since it was checked"));
            let chunk = self.read_chunk(files, offset)?.ok_or_else(changed)?;
            to.write_all(&chunk.bytes).map_err(StorageError::io(name))?;
        }
        Ok(())
    }
}

impl ChunkedFile {
    /// Reads the chunk at `offset` in the form in which we send it.
    fn read(&self, files: &dyn Files, offset: u64) -> Result<Vec<u8>, StorageError> {
        let bytes_max = self.database_bytes.saturating_sub(offset).min(self.chunk_bytes as u64) as usize;
        let mut chunk = files.read_at(self.name, offset, bytes_max).map_err(StorageError::io(STATE))?;
        // The receiver gets no write-ahead log, so change the header to say that the database has none.
        if offset == 0
            && let Some(modes) = chunk.get_mut(JOURNAL_MODES)
        {
            modes.fill(ROLLBACK_JOURNAL);
        }
        // Zero the unused ranges that overlap this chunk.
        let end = offset + chunk.len() as u64;
        let first = self.unused.partition_point(|unused| unused.end <= offset);
        for unused in self.unused[first..].iter().take_while(|unused| unused.start < end) {
            let [from, to] = [unused.start, unused.end].map(|at| (at.clamp(offset, end) - offset) as usize);
            chunk[from..to].fill(0);
        }
        if let Some(offset) = end.checked_sub(self.database_bytes) {
            self.trailer.read((files, self.name), offset, self.chunk_bytes - chunk.len(), &mut chunk)?;
        }
        Ok(chunk)
    }
}

/// Returns the unused byte ranges by following the free list (SQLite's file format, section 1.5). Each *trunk* page
/// holds the number of the next trunk, a count, and that many free page numbers.
fn unused_bytes(files: &dyn Files, name: &str) -> Result<Vec<Range<u64>>, StorageError> {
    let io = StorageError::io(STATE);
    let corrupt = || StorageError::Corrupt(format!("{STATE}: its list of free pages is corrupt"));
    let number_at = |page: &[u8], at: usize| {
        let bytes = page.get(at..).and_then(<[u8]>::first_chunk).ok_or_else(corrupt)?;
        Ok::<u64, StorageError>(u32::from_be_bytes(*bytes).into())
    };
    let header = files.read_at(name, 0, FREE_LIST_AT + 4).map_err(&io)?;
    // The page size is a two-byte field, and we have read four bytes.
    let page_bytes = number_at(&header, PAGE_SIZE_AT)? >> 16;
    let pages = files.size(name).map_err(&io)?.unwrap_or(0) / page_bytes.max(1);
    let bytes_of = |page: u64| page.saturating_sub(1) * page_bytes..page * page_bytes;
    let mut unused = Vec::new();
    let mut trunk = number_at(&header, FREE_LIST_AT)?;
    while trunk != 0 {
        if unused.len() as u64 > pages {
            return Err(corrupt()); // The list has a cycle.
        }
        let own = bytes_of(trunk);
        let page = files.read_at(name, own.start, page_bytes as usize).map_err(&io)?;
        let list_end = 8 + 4 * number_at(&page, 4)?;
        for at in (8..list_end as usize).step_by(4) {
            unused.push(bytes_of(number_at(&page, at)?));
        }
        unused.push(own.start + list_end..own.end);
        trunk = number_at(&page, 0)?;
    }
    unused.sort_by_key(|bytes| bytes.end);
    Ok(unused)
}

/// Returns the size of a file and the first 16 bytes of its BLAKE3 hash. `read` returns the next bytes from an offset.
pub(crate) fn hash(mut read: impl FnMut(u64) -> Result<Vec<u8>, StorageError>) -> Result<(u64, u128), StorageError> {
    let mut hasher = blake3::Hasher::new();
    loop {
        let bytes = read(hasher.count())?;
        if bytes.is_empty() {
            let first = *hasher.finalize().as_bytes().first_chunk().expect("the hash has 32 bytes");
            return Ok((hasher.count(), u128::from_le_bytes(first)));
        }
        hasher.update(&bytes);
    }
}
