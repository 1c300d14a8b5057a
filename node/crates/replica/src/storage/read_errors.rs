//! Handles blocks that the disk cannot read.
//!
//! A bad sector or a failed file system checksum returns an error instead of wrong bytes, and SQLite reports that as
//! corruption. The error may be transient, so a node waits briefly before it discards an unreadable file.

use std::io;

use raftdeck_raft::GroupId;

use super::{LOG, STATE, error::StorageError, files::Files, group_files::name_in, segments::DIRECTORY};

/// File systems and disks fail in units of this size.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// Bytes to read at a time when searching for unreadable blocks.
const SCANNED_BYTES: usize = 1 << 20;

/// How often a starting node tries an unreadable block again, with a [pause](Files::pause) before each attempt.
const ATTEMPTS_AT_START: usize = 10;

/// `EIO`, which has this number on all systems.
pub const UNREADABLE: i32 = 5;

/// `EBADMSG` and `EUCLEAN`, which Linux file systems return for a failed checksum.
const FAILED_CHECKSUM: [i32; 2] = [74, 117];

pub(super) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| code == UNREADABLE || FAILED_CHECKSUM.contains(&code))
}

/// A part of a file, with zeros in the place of unreadable blocks.
struct FileRange {
    bytes: Vec<u8>,
    /// The offsets of those blocks.
    unreadable: Vec<u64>,
}

/// Reads a range of a file. After a read error, reads it again block by block, to find the unreadable blocks.
fn read_range(files: &dyn Files, name: &str, offset: u64, bytes_max: usize) -> io::Result<FileRange> {
    match files.read_at(name, offset, bytes_max) {
        Err(error) if is_unreadable(&error) => {}
        read => return read.map(|bytes| FileRange { bytes, unreadable: Vec::new() }),
    }
    let end = files.size(name)?.unwrap_or(0).min(offset + bytes_max as u64);
    let mut range = FileRange { bytes: Vec::new(), unreadable: Vec::new() };
    let mut at = offset;
    while at < end {
        // Read up to the next block boundary.
        let length = ((at + 1).next_multiple_of(BLOCK_BYTES).min(end) - at) as usize;
        match files.read_at(name, at, length) {
            Ok(bytes) => range.bytes.extend(bytes),
            Err(error) if is_unreadable(&error) => {
                range.bytes.resize(range.bytes.len() + length, 0);
                range.unreadable.push(at);
            }
            Err(error) => return Err(error),
        }
        at += length as u64;
    }
    Ok(range)
}

/// Like [`Files::read_at`], but returns zeros for unreadable blocks. The caller must verify what it reads.
pub(crate) fn read_or_zeros(files: &dyn Files, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
    read_range(files, name, offset, bytes_max).map(|range| range.bytes)
}

/// Reads a whole file, and returns the offsets of the blocks that cannot be read.
pub(crate) fn unreadable_blocks(files: &dyn Files, name: &str) -> Result<Vec<u64>, StorageError> {
    let io = StorageError::io("data directory");
    let mut unreadable = Vec::new();
    for offset in (0..files.size(name).map_err(&io)?.unwrap_or(0)).step_by(SCANNED_BYTES) {
        unreadable.extend(read_range(files, name, offset, SCANNED_BYTES).map_err(&io)?.unreadable);
    }
    Ok(unreadable)
}

/// Waits a little for a file that looked corrupt to become readable. Returns whether all of it can be read now.
///
/// # Errors
/// Fails if most of the file is unreadable. The whole disk has then failed, and the file may well be intact.
pub(crate) fn await_readable(files: &dyn Files, name: &str) -> Result<bool, StorageError> {
    let io = StorageError::io([LOG, STATE].into_iter().find(|database| *database == name).unwrap_or(DIRECTORY));
    let unreadable = unreadable_blocks(files, name)?;
    let Some(&first) = unreadable.first() else { return Ok(true) };
    for _ in 0..ATTEMPTS_AT_START {
        files.pause();
        if files.read_at(name, first, 1).is_ok() {
            return Ok(true);
        }
    }
    let file_bytes = files.size(name).map_err(&io)?.unwrap_or(0);
    if unreadable.len() as u64 * BLOCK_BYTES > file_bytes / 2 {
        return Err(io(io::Error::from_raw_os_error(UNREADABLE)));
    }
    Ok(false)
}

/// Reads bytes that the node needs to start. Retries a read error briefly, then fails with advice for the operator.
pub(crate) fn read_at_start(files: &dyn Files, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
    for _ in 0..ATTEMPTS_AT_START {
        match files.read_at(name, offset, bytes_max) {
            Err(error) if is_unreadable(&error) => files.pause(),
            read => return read,
        }
    }
    Err(io::Error::other(format!(
        "the disk cannot read a block of {name}; `raftdeck recover NODE --merge --to FILE` saves all else, and a node \
         with healthy peers can start with an empty directory"
    )))
}

/// The names of all databases of a node.
pub(crate) fn databases(groups: usize) -> impl Iterator<Item = String> {
    [LOG.to_owned()].into_iter().chain(GroupId::all(groups).map(|group| name_in(group, STATE)))
}
