//! Tails a node's log file.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::PathBuf,
};

/// A log file and our read position in it.
#[derive(Debug)]
pub struct Log {
    pub path: PathBuf,
    read_bytes: u64,
    /// Maximum number of bytes per read. If more are available, we skip ahead.
    max_bytes: u64,
    /// An incomplete last line, waiting for its newline.
    partial: Vec<u8>,
}

impl Log {
    /// Creates a reader that starts at byte offset `from`.
    pub fn new(path: PathBuf, from: u64, max_bytes: u64) -> Log {
        Log { path, read_bytes: from, max_bytes, partial: Vec::new() }
    }

    /// Returns the lines completed since the last call. A missing file has no lines. If the file has shrunk, we start
    /// again from the beginning.
    pub fn more(&mut self) -> io::Result<Vec<String>> {
        let mut file = match File::open(&self.path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            opened => opened?,
        };
        let length = file.metadata()?.len();
        let has_shrunk = length < self.read_bytes;
        let from = if has_shrunk { 0 } else { self.read_bytes };
        let is_skipping = length - from > self.max_bytes;
        let from = if is_skipping { length - self.max_bytes } else { from };
        if has_shrunk || is_skipping {
            self.partial.clear();
        }
        file.seek(SeekFrom::Start(from))?;
        self.read_bytes = from + file.take(self.max_bytes).read_to_end(&mut self.partial)? as u64;
        // Return the complete lines, and keep the rest for the next call.
        let end = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let complete_lines: Vec<u8> = self.partial.drain(..end).collect();
        // After a skip, the first line is incomplete.
        Ok(String::from_utf8_lossy(&complete_lines).lines().skip(is_skipping.into()).map(str::to_owned).collect())
    }
}
