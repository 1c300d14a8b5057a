//! Flips bits in a local node's files to simulate a bad disk. Only used by lessons, scenarios and `chaos`.

use std::{fs, io, os::unix::fs::FileExt as _, path::Path};

/// The `echo` handler's name as encoded in a job record, with a length prefix. We search for it to find test jobs.
const HANDLER: &[u8] = b"\x04echo";

/// Flips one bit in each of the last `flips_max` `echo` job records of every state database file in `data`. The node
/// may be running. Returns the number of flipped bits; a write-ahead log may hold several versions of one job.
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
            // Turn the `e` of `echo` into a `d`.
            file.write_all_at(&[HANDLER[1] ^ 1], at as u64 + 1)?;
            flipped += 1;
        }
    }
    Ok(flipped)
}
