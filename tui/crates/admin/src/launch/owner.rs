//! Ties a temporary directory to the process that has created it.
//!
//! The owner holds a lock on a file in the directory. The kernel releases that lock however the owner ends, even by SIGKILL.
//! Nodes and their tabs wait for the lock, and end when they get it.

use std::{
    fs::{File, TryLockError},
    path::{Path, PathBuf},
};

use raftdeck_shared::system;
use tempfile::NamedTempFile;

use super::process::Process;

const LOCK_FILE: &str = "owner";

/// This process owns a directory until the value is dropped.
#[derive(Debug)]
pub struct Owner {
    _lock: File,
}

impl Owner {
    pub fn take(dir: &Path) -> Result<Owner, String> {
        let path = dir.join(LOCK_FILE);
        // The file gets its name only once it is locked, so that nobody takes a new directory for an abandoned one.
        let lock = NamedTempFile::new_in(dir).and_then(|file| {
            file.as_file().lock()?;
            Ok(file.persist(&path)?)
        });
        Ok(Owner { _lock: lock.map_err(|error| format!("cannot lock {}: {error}", path.display()))? })
    }
}

/// Returns the lock file of a directory, if its owner still runs.
pub fn held_lock(dir: &Path) -> Option<PathBuf> {
    let path = dir.join(LOCK_FILE);
    let attempt = File::open(&path).ok()?.try_lock_shared();
    matches!(attempt, Err(TryLockError::WouldBlock)).then_some(path)
}

/// Whether a directory had an owner that no longer runs.
pub fn has_ended(dir: &Path) -> bool {
    File::open(dir.join(LOCK_FILE)).is_ok_and(|file| file.try_lock_shared().is_ok())
}

/// Sends SIGTERM to this process when the owner of a directory ends. Does nothing if the directory has no owner.
pub fn end_with_owner(dir: &Path) {
    if let Some(lock) = held_lock(dir) {
        system::when_unlocked(lock, || Process::of(std::process::id()).iter().for_each(Process::terminate));
    }
}
