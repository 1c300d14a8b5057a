//! *Segments* are append-only files that hold large log entries, so that a large payload is written only once. All
//! groups share them. Rows of the log and of the state databases refer to their bytes by a [`Place`].
//!
//! | part | job |
//! |---|---|
//! | `frames` | appends a batch of entries, and reads back those whose rows a power cut has lost |
//! | `references` | the rows of a state database that refer to segments |
//! | `ledger` | who needs which segment, and which one is removed or emptied next |
//! | `pins` | keeps the segments of a database that was set aside |
//! | `trailer` | the referenced payloads of a snapshot or a backup |
//!
//! Invariants:
//! - a segment's name and bytes are durable before any row refers to them, and its bytes never change;
//! - a place means something only in its own data directory. Every copy of a database has the bytes in its rows;
//! - a segment has no checks of its own. A reader verifies the bytes as if they came from the row, so a missing or
//!   corrupt segment is a corrupt entry or a corrupt record.

pub(super) mod frames;
mod ledger;
pub mod pins;
pub(super) mod references;
pub mod trailer;

use std::{io, sync::Arc};

use bytes::{Buf as _, BufMut as _};
use tokio_rusqlite::rusqlite::{self, Connection, ffi, functions::FunctionFlags};
use tracing::warn;

pub use self::{
    ledger::{Limits, Segments, Usage, Wanted},
    references::Source,
};
use super::{STATE, error::StorageError, files::Files, read_errors::is_unreadable, transaction::Database};

/// The directory of the segments, inside the data directory. A segment's name is its number.
pub const DIRECTORY: &str = "payloads";

/// How many bytes one task moves from a segment into rows.
pub(super) const MOVED_BYTES_MAX: usize = 1 << 20;

/// Returns the name of a segment in the data directory.
#[must_use]
pub fn name(segment: u64) -> String {
    format!("{DIRECTORY}/{segment:08}")
}

/// Returns the numbers of the segments on disk, in order.
///
/// # Errors
/// The directory cannot be read.
pub fn list(files: &dyn Files) -> Result<Vec<u64>, StorageError> {
    let names = files.list(DIRECTORY).map_err(StorageError::io(DIRECTORY))?;
    let mut segments: Vec<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
    segments.sort_unstable();
    Ok(segments)
}

/// A range of bytes in a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

impl Place {
    /// The size of an encoded place, with its checksum.
    pub(crate) const BYTES: usize = 8 + 8 + 4 + 4;

    pub(crate) fn encode(self) -> [u8; Place::BYTES] {
        let mut encoded = [0; Place::BYTES];
        let (body, checksum) = encoded.split_last_chunk_mut().expect("a place ends in its checksum");
        let mut bytes = &mut body[..];
        bytes.put_u64_le(self.segment);
        bytes.put_u64_le(self.offset);
        bytes.put_u32_le(self.length);
        *checksum = crc32fast::hash(body).to_le_bytes();
        encoded
    }

    /// Returns `None` if the bytes are corrupt.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Place> {
        let (mut body, checksum) = bytes.split_last_chunk()?;
        if bytes.len() != Place::BYTES || crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        Some(Place { segment: body.get_u64_le(), offset: body.get_u64_le(), length: body.get_u32_le() })
    }

    /// Returns `length` bytes of this place, from `offset` within it.
    pub(crate) fn part(self, offset: u64, length: u64) -> Place {
        assert!(offset + length <= self.length.into(), "a part lies outside its place");
        Place { offset: self.offset + offset, length: length as u32, ..self }
    }

    /// Reads the bytes, which the caller must verify. A segment that is missing, short or unreadable is corrupt.
    pub(crate) fn read(self, files: &dyn Files) -> Result<Vec<u8>, StorageError> {
        match files.read_at(&name(self.segment), self.offset, self.length as usize) {
            Ok(bytes) if bytes.len() == self.length as usize => Ok(bytes),
            Err(error) if error.kind() != io::ErrorKind::NotFound && !is_unreadable(&error) => {
                Err(StorageError::io(DIRECTORY)(error))
            }
            Ok(_) | Err(_) => Err(self.lost()),
        }
    }

    /// Like [`Place::read`], in the data directory of a database. See [`attach`].
    pub(super) fn read_beside(self, db: &impl Database) -> Result<Vec<u8>, StorageError> {
        let bytes = db.first_row("select segment_bytes(?)", [self.encode()], |row| row.get::<_, Option<Vec<u8>>>(0));
        bytes.map_err(StorageError::sqlite(STATE))?.flatten().ok_or_else(|| self.lost())
    }

    fn lost(self) -> StorageError {
        StorageError::Corrupt(format!("{} is missing, short or unreadable", name(self.segment)))
    }
}

/// Lets a connection read the segments of its data directory, so that whoever has a database also has its payloads.
/// Every implementation of [`Files`] calls this for the connections that it opens.
///
/// # Errors
/// SQLite is out of memory.
pub fn attach(conn: &Connection, files: Arc<dyn Files>) -> rusqlite::Result<()> {
    conn.create_scalar_function("segment_bytes", 1, FunctionFlags::SQLITE_DIRECTONLY, move |call| {
        let Some(place) = Place::decode(call.get_raw(0).as_blob()?) else { return Ok(None) };
        match place.read(&*files) {
            Ok(bytes) => Ok(Some(bytes)),
            // An SQL error would fail the whole transaction, and only one record is corrupt.
            Err(error) if error.is_corruption() => Ok(None),
            Err(error) => {
                // With a message, SQLite would replace this code by one that we take for corruption.
                warn!("{error}");
                Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CANTOPEN), None))
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_with_a_flipped_bit_or_another_length_is_not_read() {
        let place = Place { segment: 7, offset: 1 << 33, length: 5_000 };
        let bytes = place.encode();
        assert_eq!(Place::decode(&bytes), Some(place));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Place::decode(&flipped), None, "bit {bit}");
        }
        for length in 0..bytes.len() {
            assert_eq!(Place::decode(&bytes[..length]), None, "{length} bytes");
        }
    }
}
