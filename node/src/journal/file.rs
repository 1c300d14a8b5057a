//! The `journal` file in the data directory. Each record is a marker, a length, a CRC-32 and a `JournalRecord`.
//!
//! The file is never fsynced, to avoid competing with the Raft log. It is rewritten from memory on startup, after a
//! write error, and when more than half of its contents have expired.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::PathBuf,
};

use bytes::Bytes;
use prost::Message as _;
use raftdeck_shared::wire::JournalRecord;

pub(super) const NAME: &str = "journal";
const NEW_NAME: &str = "journal.new";

/// Starts every record, so that a reader can skip past corruption. It is invalid UTF-8, so no string can contain it.
const MARKER: &[u8] = b"\xffRJ1";

/// Maximum number of bytes to read. A node never writes a larger file.
const READ_BYTES_MAX: u64 = 40 << 20;

/// Files smaller than this are not worth rewriting.
const REWRITE_BYTES_MIN: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct JournalFile {
    directory: PathBuf,
    /// The open file. `None` before the first rewrite, and after any failed write until the next rewrite.
    open: Option<File>,
    bytes: usize,
}

impl JournalFile {
    pub(super) fn new(directory: PathBuf) -> JournalFile {
        JournalFile { directory, open: None, bytes: 0 }
    }

    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        let file = match File::open(self.directory.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            file => file?,
        };
        let mut bytes = Vec::new();
        file.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn needs_rewrite(&self, live_bytes: usize) -> bool {
        self.open.is_none() || self.bytes > REWRITE_BYTES_MIN.max(2 * live_bytes)
    }

    /// Atomically replaces the file with one that holds these records.
    pub(super) fn rewrite(&mut self, records: &[Bytes]) -> io::Result<()> {
        let new = self.directory.join(NEW_NAME);
        self.open = None;
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        let replaced =
            write(&file, records).and_then(|bytes| fs::rename(&new, self.directory.join(NAME)).map(|()| bytes));
        if replaced.is_err() {
            // Remove the partial file, since the disk may be full.
            let _ = fs::remove_file(&new);
        }
        self.bytes = replaced?;
        self.open = Some(file);
        Ok(())
    }

    pub(super) fn append(&mut self, records: &[Bytes]) -> io::Result<()> {
        let file = self.open.take().ok_or(io::ErrorKind::NotFound)?;
        self.bytes += write(&file, records)?;
        self.open = Some(file);
        Ok(())
    }
}

/// Returns the number of bytes written.
fn write(file: &File, records: &[Bytes]) -> io::Result<usize> {
    let mut out = BufWriter::new(file);
    let mut bytes = 0;
    for record in records {
        let length = (record.len() as u32).to_le_bytes();
        let checksum = crc32fast::hash(record).to_le_bytes();
        for part in [MARKER, &length[..], &checksum[..], &record[..]] {
            out.write_all(part)?;
            bytes += part.len();
        }
    }
    out.flush()?;
    Ok(bytes)
}

/// Decodes the intact records in a file, skipping any corrupt bytes.
pub(super) fn decode(mut bytes: &[u8]) -> impl Iterator<Item = JournalRecord> {
    std::iter::from_fn(move || {
        loop {
            if let Some((record, rest)) = first_record(bytes) {
                bytes = rest;
                return Some(record);
            }
            bytes = bytes.get(1..)?;
        }
    })
}

/// Decodes the record at the start of `bytes`, and returns it with the remaining bytes. Returns `None` if it is
/// corrupt.
fn first_record(bytes: &[u8]) -> Option<(JournalRecord, &[u8])> {
    let (length, rest) = bytes.strip_prefix(MARKER)?.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (encoded, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    if crc32fast::hash(encoded) != u32::from_le_bytes(*checksum) {
        return None;
    }
    Some((JournalRecord::decode(encoded).ok()?, rest))
}
