//! Keeps the segments of a database that was set aside as `NAME.damaged`, for a salvage.
//!
//! A damaged file cannot be trusted to list its references. The file `NAME.damaged-segments` therefore *pins* a whole
//! range of segments, for as long as `NAME.damaged` exists.

use std::ops::Range;

use raftdeck_raft::GroupId;

use super::{DIRECTORY, frames::Cursor, list, references};
use crate::storage::{
    LOG, STATE,
    damaged_files::{damaged, exists},
    error::StorageError,
    files::Files,
    group_files::name_in,
    read_errors::read_or_zeros,
    state::{
        schema,
        store::{pack, unpack},
    },
};

/// What is appended to the name of a database that was set aside.
pub(crate) const SUFFIX: &str = "-segments";

/// More than the file of a pin has.
const FILE_BYTES_MAX: usize = 64;

/// Pins the segments that the closed file `file` may refer to, before it is set aside as the damaged version of `name`.
/// Durable when it returns.
pub(crate) fn pin(files: &dyn Files, file: &str, name: &str) -> Result<(), StorageError> {
    let Some(newest) = list(files)?.pop() else { return Ok(()) };
    let oldest = match name {
        // This ignores the write-ahead log. An older cursor only pins more.
        LOG => {
            files
                .connect_frozen(file)
                .and_then(|conn| Cursor::read(&conn))
                .unwrap_or_default()
                .unwrap_or_default()
                .oldest
        }
        STATE if !is_self_contained(files, file).unwrap_or(false) => 0,
        _ => return Ok(()),
    };
    let pin = format!("{}{SUFFIX}", damaged(name));
    let written = files.write_at(&pin, 0, &pack(&(oldest..newest + 1))).and_then(|()| files.sync(&pin));
    written.map_err(StorageError::io(DIRECTORY))
}

/// Whether a closed state database is certain to refer to no segment.
fn is_self_contained(files: &dyn Files, file: &str) -> Result<bool, StorageError> {
    if exists(files, &format!("{file}-wal"))? {
        return Ok(false);
    }
    let conn = files.connect_frozen(file)?;
    schema::check(&conn)?;
    Ok(references::uses(&conn)?.is_empty())
}

/// Returns the pinned segments. `files` is the whole data directory.
///
/// # Errors
/// The directory cannot be read.
pub fn read(files: &dyn Files, groups: usize) -> Result<Vec<Range<u64>>, StorageError> {
    let mut pinned = Vec::new();
    for database in GroupId::all(groups).map(|group| name_in(group, STATE)).chain([LOG.to_owned()]) {
        let kept = damaged(&database);
        let pin = format!("{kept}{SUFFIX}");
        if !exists(files, &kept)? || !exists(files, &pin)? {
            continue;
        }
        // A pin that cannot be read, or that is just being replaced, keeps all segments.
        let record = read_or_zeros(files, &pin, 0, FILE_BYTES_MAX).unwrap_or_default();
        pinned.push(unpack(&record).unwrap_or(0..u64::MAX));
    }
    Ok(pinned)
}
