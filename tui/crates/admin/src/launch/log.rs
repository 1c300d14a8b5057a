//! Reads the log of a node while the node writes it.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::PathBuf,
};

/// A log file, and how far it was read.
#[derive(Debug)]
pub struct Log {
    pub path: PathBuf,
    read_bytes: u64,
    /// At most this much of its end is read at once.
    max_bytes: u64,
    /// The start of a line whose end has not been written yet.
    partial: Vec<u8>,
}

impl Log {
    /// A log that was read up to `from`.
    pub fn new(path: PathBuf, from: u64, max_bytes: u64) -> Log {
        Log { path, read_bytes: from, max_bytes, partial: Vec::new() }
    }

    /// Returns the lines that were completed since the last call. A log that does not exist yet has none; a log that became
    /// shorter is read from its start.
    pub fn more(&mut self) -> io::Result<Vec<String>> {
        let mut file = match File::open(&self.path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            opened => opened?,
        };
        let length = file.metadata()?.len();
        let is_new = length < self.read_bytes;
        let from = if is_new { 0 } else { self.read_bytes };
        let is_skipping = length - from > self.max_bytes;
        let from = if is_skipping { length - self.max_bytes } else { from };
        if is_new || is_skipping {
            self.partial.clear();
        }
        file.seek(SeekFrom::Start(from))?;
        self.read_bytes = from + file.take(self.max_bytes).read_to_end(&mut self.partial)? as u64;
        let end = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let whole: Vec<u8> = self.partial.drain(..end).collect();
        // After a skip, the first line is incomplete.
        Ok(String::from_utf8_lossy(&whole).lines().skip(is_skipping.into()).map(str::to_owned).collect())
    }
}
