//! Detects a data directory that was replaced by an older copy of itself.
//!
//! An old copy has forgotten votes and acknowledged entries, but its files look sound. So the node keeps a counter, the
//! *generation*, in two files: one inside the directory and one beside it. It advances the counter at each start, and once a
//! second while its log or term changes. A directory whose generation is below the one beside it is an old copy.
//!
//! Law: the file inside is durable before the one beside it is written. So a crash, a failed write or a corrupt file never
//! makes a current directory look old.
//!
//! Two kinds of copies are not detected here: one that is restored together with the file beside it, such as a snapshot of a
//! whole machine, and one from the last second before the node stopped. `group::comparison` finds the damage that they cause.

use std::io;

use super::{GENERATION, directory::Files};

/// A record is the generation, and a checksum of it and the storage id.
const RECORD_BYTES: usize = 12;

/// Returns whether the directory with this storage id is an older copy of one that was here before.
pub(super) fn is_old_copy(files: &dyn Files, storage_id: &str) -> io::Result<bool> {
    Ok(matches!(read(files, storage_id)?, (Some(inside), Some(beside)) if inside < beside))
}

/// Advances the generation, so that all copies made before are recognized as old.
///
/// # Errors
/// A file cannot be read or written. The node can continue: only the newest copies are not recognized.
pub fn advance_generation(files: &dyn Files, storage_id: &str) -> io::Result<()> {
    let (inside, beside) = read(files, storage_id)?;
    let record = encode(inside.max(beside).unwrap_or(0) + 1, storage_id);
    files.write_at(GENERATION, 0, &record)?;
    files.sync(GENERATION)?;
    files.set_last_generation(&record)
}

/// The generations inside and beside the directory; `None` for one that is missing, corrupt, or of another storage id.
fn read(files: &dyn Files, storage_id: &str) -> io::Result<(Option<u64>, Option<u64>)> {
    let inside = match files.size(GENERATION)? {
        Some(_) => files.read_at(GENERATION, 0, RECORD_BYTES)?,
        None => Vec::new(),
    };
    Ok((decode(&inside, storage_id), decode(&files.last_generation()?, storage_id)))
}

fn encode(generation: u64, storage_id: &str) -> Vec<u8> {
    let number = generation.to_le_bytes();
    let checksum = crc32fast::hash(&[&number, storage_id.as_bytes()].concat());
    [&number[..], &checksum.to_le_bytes()].concat()
}

fn decode(record: &[u8], storage_id: &str) -> Option<u64> {
    let generation = u64::from_le_bytes(*record.first_chunk()?);
    (record == encode(generation, storage_id)).then_some(generation)
}
