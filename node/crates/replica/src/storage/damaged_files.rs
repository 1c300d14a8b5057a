//! Keeps a discarded file as `NAME.damaged`, replacing any earlier one. A salvage reads these files.

use super::{
    error::StorageError,
    files::Files,
    read_errors::{databases, read_or_zeros, unreadable_blocks},
    segments::pins,
};

/// Bytes that are copied at a time.
const COPIED_BYTES: usize = 1 << 20;

/// A file is copied to this name before the copy replaces it.
const READABLE_COPY: &str = "readable.tmp";

pub(crate) fn damaged(name: &str) -> String {
    format!("{name}.damaged")
}

/// Renames a database or the `mark` file to `NAME.damaged`. If the file does not exist, only removes any journals that
/// it left behind.
pub(crate) fn set_file_aside(files: &dyn Files, name: &str) -> Result<(), StorageError> {
    if exists(files, name)? { set_aside_as(files, name, name) } else { remove(files, name) }
}

/// Like [`set_file_aside`], but if the database is empty and `NAME.damaged` already exists, deletes the database
/// instead. The existing `NAME.damaged` may hold the last copy of the data, so an empty file must not replace it.
pub(crate) fn set_aside_unless_empty(
    files: &dyn Files,
    name: &str,
    is_empty: impl FnOnce() -> bool,
) -> Result<(), StorageError> {
    if exists(files, &damaged(name))? && is_empty() { remove(files, name) } else { set_file_aside(files, name) }
}

/// Sets `file` aside as the damaged version of `name`, replacing any earlier one.
///
/// We copy the write-ahead log before renaming the database. Otherwise a crash could leave a database, under either
/// name, that lacks its write-ahead log but looks complete.
pub(crate) fn set_aside_as(files: &dyn Files, file: &str, name: &str) -> Result<(), StorageError> {
    let io = StorageError::io("data directory");
    let kept = damaged(name);
    remove(files, &kept)?;
    pins::pin(files, file, name)?;
    copy_file(files, &wal(file), (files, &wal(&kept)))?;
    files.rename(file, &kept).map_err(io)?;
    remove(files, file)
}

pub(crate) fn exists(files: &dyn Files, name: &str) -> Result<bool, StorageError> {
    files.size(name).map(|size| size.is_some()).map_err(StorageError::io("data directory"))
}

/// Copies a database, if it exists, with its write-ahead log. Unreadable blocks become zeros. Durable when it returns.
pub(crate) fn copy(from: &dyn Files, name: &str, (to, copy): (&dyn Files, &str)) -> Result<(), StorageError> {
    remove(to, copy)?;
    copy_file(from, name, (to, copy))?;
    copy_file(from, &wal(name), (to, &wal(copy)))
}

pub(crate) fn copy_file(from: &dyn Files, name: &str, (to, copy): (&dyn Files, &str)) -> Result<(), StorageError> {
    let io = StorageError::io("a file that was set aside");
    let bytes = from.size(name).map_err(&io)?.unwrap_or(0);
    for at in (0..bytes).step_by(COPIED_BYTES) {
        read_or_zeros(from, name, at, COPIED_BYTES).and_then(|bytes| to.write_at(copy, at, &bytes)).map_err(&io)?;
    }
    if bytes > 0 { to.sync(copy).map_err(io) } else { Ok(()) }
}

/// Replaces each database or write-ahead log that has unreadable blocks with a copy in which they are zeros. Only call
/// this if the operator has accepted the loss.
pub(crate) fn zero_unreadable_blocks(files: &dyn Files, groups: usize) -> Result<(), StorageError> {
    let io = StorageError::io("data directory");
    let _lock = files.mark()?;
    for name in databases(groups).flat_map(|database| [format!("{database}-wal"), database]) {
        if !unreadable_blocks(files, &name)?.is_empty() {
            files.remove(READABLE_COPY).map_err(&io)?;
            copy_file(files, &name, (files, READABLE_COPY))?;
            files.rename(READABLE_COPY, &name).map_err(&io)?;
        }
    }
    Ok(())
}

/// Removes a database with its journals, and the pin of its segments.
pub(crate) fn remove(files: &dyn Files, name: &str) -> Result<(), StorageError> {
    let mut names = ["", "-wal", "-journal", pins::SUFFIX].into_iter().map(|suffix| format!("{name}{suffix}"));
    names.try_for_each(|name| files.remove(&name)).map_err(StorageError::io("data directory"))
}

fn wal(name: &str) -> String {
    format!("{name}-wal")
}
