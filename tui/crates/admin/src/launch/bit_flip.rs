//! Flips bits in the files of a local node, as a bad disk does. Only lessons, scenarios and `chaos` use this.

use std::{fs, io, os::unix::fs::FileExt as _, path::Path};

/// How the record of a job names the built-in handler that these submit to: a length, and the name.
const HANDLER: &[u8] = b"\x04echo";

/// In each state database of a data directory, flips a bit of the last jobs for the handler `echo`. The node may run. Returns how
/// many bits were flipped; a write-ahead log may have several versions of one job.
pub fn flip_jobs(data: &Path, flips_max: usize) -> io::Result<usize> {
    let mut flipped = 0;
    for entry in fs::read_dir(data)? {
        let path = entry?.path();
        if !["state.db", "state.db-wal"].iter().any(|name| path.to_string_lossy().ends_with(name)) {
            continue;
        }
        let file = fs::OpenOptions::new().write(true).open(&path)?;
        let bytes = fs::read(&path)?;
        let records = bytes.windows(HANDLER.len()).enumerate().rev().filter(|(_, window)| *window == HANDLER);
        for (at, _) in records.take(flips_max) {
            file.write_all_at(&[HANDLER[1] ^ 1], at as u64 + 1)?;
            flipped += 1;
        }
    }
    Ok(flipped)
}
