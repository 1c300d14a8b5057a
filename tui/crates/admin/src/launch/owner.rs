//! Ties a temporary directory to the process that created it.
//!
//! The owner holds a lock on a file in the directory. The kernel releases the lock when the owner exits, even on
//! SIGKILL. Nodes and their tabs wait for the lock, and exit when they get it.

use std::{
    fs::{File, TryLockError},
    io::Write as _,
    path::{Path, PathBuf},
};

use raftdeck_shared::system::{self, OWNER_LOCK_FILE};
use tempfile::NamedTempFile;

use super::process::Process;

/// Marks this process as a directory's owner until dropped.
#[derive(Debug)]
pub struct Owner {
    lock: File,
}

impl Owner {
    pub fn take(dir: &Path) -> Result<Owner, String> {
        let path = dir.join(OWNER_LOCK_FILE);
        // Lock the file before renaming it into place, so that a new directory never looks abandoned.
        let lock = NamedTempFile::new_in(dir).and_then(|file| {
            file.as_file().lock()?;
            Ok(file.persist(&path)?)
        });
        Ok(Owner { lock: lock.map_err(|error| format!("cannot lock {}: {error}", path.display()))? })
    }

    /// Tells the cluster's nodes that they are a demo. They then skip flushes, and their data never opens again once
    /// this process has exited.
    pub fn declare_demo(&self, cluster_id: &str) -> Result<(), String> {
        let declaration =
            system::demo_declaration(std::process::id(), cluster_id).ok_or("cannot identify this process")?;
        (&self.lock).write_all(declaration.as_bytes()).map_err(|error| format!("cannot write the lock file: {error}"))
    }
}

/// Returns the lock file of a directory, if its owner still runs.
pub fn held_lock(dir: &Path) -> Option<PathBuf> {
    let path = dir.join(OWNER_LOCK_FILE);
    let attempt = File::open(&path).ok()?.try_lock_shared();
    matches!(attempt, Err(TryLockError::WouldBlock)).then_some(path)
}

/// Returns true if the directory had an owner that has since exited.
pub fn has_ended(dir: &Path) -> bool {
    File::open(dir.join(OWNER_LOCK_FILE)).is_ok_and(|file| file.try_lock_shared().is_ok())
}

/// Sends SIGTERM to this process when the directory's owner exits. Does nothing if the directory has no owner.
pub fn end_with_owner(dir: &Path) {
    if let Some(lock) = held_lock(dir) {
        system::when_unlocked(lock, || Process::of(std::process::id()).iter().for_each(Process::terminate));
    }
}
