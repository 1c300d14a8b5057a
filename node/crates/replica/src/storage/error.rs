//! Storage errors, and which of them mean that a file is damaged.

use std::io;

use raftdeck_raft::{GroupId, Index};
use thiserror::Error;
use tokio_rusqlite::rusqlite;

use super::{Identity, LOG, Record, STATE, group_files::name_in};

/// Why the disk cannot be used.
#[derive(Debug, Error)]
pub enum StorageError {
    /// SQLite failed.
    #[error("{file}: {source}")]
    Sqlite { file: &'static str, source: rusqlite::Error },
    /// An operation on another file, or on the directory, failed.
    #[error("{file}: {source}")]
    Io { file: &'static str, source: io::Error },
    /// A file does not have the content that was written to it.
    #[error("damaged: {0}")]
    Corrupt(String),
    /// One record of the state database cannot be read. A peer may have a good copy.
    #[error("damaged: {1}")]
    CorruptRecord(Record, String),
    /// A file does not belong here. For example, it is a restored copy or another directory's log.
    #[error("files in the data directory were replaced: {0}")]
    Replaced(String),
    #[error("this data directory belongs to {found}, not to {wanted}")]
    OtherNode { found: Identity, wanted: Identity },
    #[error("this data directory has {found} groups, expected {wanted}; the number of groups of a cluster is fixed")]
    Groups { found: usize, wanted: usize },
    /// The remaining data is only safe to use through a recovery or a restore, which issue new ids.
    #[error("{0}; `--merge --to FILE` saves what is left, for a restore")]
    NeedsNewEpoch(String),
    /// A newer release wrote the file.
    #[error(
        "{file} has format {found}, this program reads formats up to {newest}; a newer release has used it: run that release"
    )]
    Format { file: &'static str, found: i64, newest: i64 },
    /// The log and the state differ from those of the other nodes. The next start discards them.
    #[error(
        "the state as of entry {0} differs from that of a majority; it is set aside, and this node resyncs at its next start"
    )]
    Diverged(Index),
    #[error("{0} is in use by another process")]
    InUse(&'static str),
}

impl StorageError {
    /// Returns a function that converts an SQLite error on `file`, recognising locked and corrupt databases.
    pub(super) fn sqlite(file: &'static str) -> impl Fn(rusqlite::Error) -> StorageError {
        move |source| match source.sqlite_error_code() {
            Some(rusqlite::ErrorCode::DatabaseBusy | rusqlite::ErrorCode::DatabaseLocked) => StorageError::InUse(file),
            Some(rusqlite::ErrorCode::NotADatabase | rusqlite::ErrorCode::DatabaseCorrupt) => {
                StorageError::Corrupt(format!("{file}: {source}"))
            }
            _ => StorageError::Sqlite { file, source },
        }
    }

    /// Returns a function that converts an I/O error on `file`.
    pub(super) fn io(file: &'static str) -> impl Fn(io::Error) -> StorageError {
        move |source| StorageError::Io { file, source }
    }

    /// If this error is corruption, attributes it to the record that was being read.
    pub(super) fn in_record(self, record: Record) -> StorageError {
        match self {
            StorageError::Corrupt(why) => StorageError::CorruptRecord(record, why),
            StorageError::Sqlite { .. } if self.is_corruption() => {
                StorageError::CorruptRecord(record, self.to_string())
            }
            other => other,
        }
    }

    /// Adds the group's prefix to the name of a damaged state database. The code that reads it does not know its group.
    #[must_use]
    pub fn in_group(self, group: GroupId) -> StorageError {
        match self {
            StorageError::Corrupt(why) if why.starts_with(STATE) => StorageError::Corrupt(name_in(group, &why)),
            StorageError::CorruptRecord(record, why) if why.starts_with(STATE) => {
                StorageError::CorruptRecord(record, name_in(group, &why))
            }
            StorageError::Sqlite { file: STATE, .. } if self.is_corruption() => {
                StorageError::Corrupt(name_in(group, &self.to_string()))
            }
            other => other,
        }
    }

    /// Returns SQLite's error for a full disk, for fault injection.
    pub fn as_if_full(fault: u64) -> StorageError {
        StorageError::injected(rusqlite::ffi::SQLITE_FULL, format!("database or disk is full (by fault {fault})"))
    }

    /// Returns SQLite's error for a failed fsync, for fault injection.
    pub fn as_if_unsynced(fault: u64) -> StorageError {
        StorageError::injected(rusqlite::ffi::SQLITE_IOERR_FSYNC, format!("fsync failed (by fault {fault})"))
    }

    fn injected(code: i32, message: String) -> StorageError {
        let source = rusqlite::Error::SqliteFailure(rusqlite::ffi::Error::new(code), Some(message));
        StorageError::Sqlite { file: LOG, source }
    }

    /// Returns whether a file's content is damaged. Other errors are disk failures, or concern another node's files.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        match self {
            StorageError::Corrupt(_) | StorageError::CorruptRecord(..) => true,
            StorageError::Sqlite { source, .. } => indicates_corruption(source),
            StorageError::Io { .. }
            | StorageError::Replaced(_)
            | StorageError::OtherNode { .. }
            | StorageError::Format { .. }
            | StorageError::Groups { .. }
            | StorageError::NeedsNewEpoch(_)
            | StorageError::Diverged(_)
            | StorageError::InUse(_) => false,
        }
    }
}

/// Whether an error of SQLite means that the file is damaged. Otherwise the disk or the process is at fault.
fn indicates_corruption(error: &rusqlite::Error) -> bool {
    use rusqlite::{ErrorCode as Code, ffi};
    let rusqlite::Error::SqliteFailure(failure, _) = error else {
        return true; // A value has a different type from the one we wrote.
    };
    match failure.code {
        Code::DatabaseBusy | Code::DatabaseLocked => false,
        // A short read means that the file is truncated. All other I/O errors are failures of the disk.
        Code::SystemIoFailure => failure.extended_code.get() == ffi::SQLITE_IOERR_SHORT_READ,
        Code::DiskFull
        | Code::CannotOpen
        | Code::PermissionDenied
        | Code::OutOfMemory
        | Code::NoLargeFileSupport
        | Code::OperationInterrupted
        | Code::OperationAborted
        | Code::AuthorizationForStatementDenied
        | Code::ApiMisuse
        | Code::FileLockingProtocolFailed => false,
        // `Files::connect` has checked that the file is writable, so `ReadOnly` must come from a corrupt header.
        Code::ReadOnly
        | Code::InternalMalfunction
        | Code::DatabaseCorrupt
        | Code::NotFound
        | Code::SchemaChanged
        | Code::TooBig
        | Code::ConstraintViolation
        | Code::TypeMismatch
        | Code::ParameterOutOfRange
        | Code::NotADatabase
        | Code::Unknown => true,
        _ => true,
    }
}

/// The loss of a storage thread is as fatal as any disk error.
impl From<tokio_rusqlite::Error<StorageError>> for StorageError {
    fn from(error: tokio_rusqlite::Error<StorageError>) -> StorageError {
        match error {
            tokio_rusqlite::Error::Error(error) => error,
            other => StorageError::Corrupt(format!("the storage thread ended: {other}")),
        }
    }
}
