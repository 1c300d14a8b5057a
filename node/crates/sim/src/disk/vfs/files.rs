//! Implements the storage layer's [`Files`] trait for a simulated drive.
//!
//! As in a real data directory, file names are durable when a call returns, and file contents once they are synced. The
//! id file, which holds the storage id, lives beside the data directory. It survives [`Drive::wipe`], but not
//! [`Drive::lose`].

use std::{io, sync::Arc};

use raftdeck_replica::storage::{Files, MARK, MarkFile, StorageError};
use tokio_rusqlite::rusqlite::Connection;

use super::{
    Drive,
    operations::{Operation, Shared},
};

impl Drive {
    /// Runs an operation on behalf of the current process. Fails if that process has been killed.
    fn with_process<T>(&self, work: impl FnOnce(&mut Shared, u64) -> io::Result<T>) -> io::Result<T> {
        let mut shared = self.shared();
        let run = shared.run;
        shared.check(run)?;
        work(&mut shared, run)
    }
}

impl Files for Drive {
    fn directory(&self) -> Arc<dyn Files> {
        Arc::new(self.handle())
    }

    fn connect_frozen(&self, name: &str) -> Result<Connection, StorageError> {
        super::glue::connect_frozen(self.registration.0, name)
            .and_then(|conn| self.with_segments(conn))
            .map_err(|source| StorageError::Sqlite { file: "data directory", source })
    }

    fn connect(&self, name: &str) -> Result<Connection, StorageError> {
        Drive::connect(self, name).map_err(|source| StorageError::Sqlite { file: "data directory", source })
    }

    /// Does nothing. A simulated file has only one connection, whose next checkpoint copies everything.
    fn checkpoint_in_background(&self, _name: &str) -> Result<(), StorageError> {
        Ok(())
    }

    fn mark(&self) -> Result<Box<dyn MarkFile>, StorageError> {
        let mark = Drive::mark(self, MARK).map_err(|source| StorageError::Io { file: "mark", source })?;
        Ok(Box::new(mark))
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        self.with_process(|shared, _| Ok(shared.files.get(name).map(|file| file.bytes().len() as u64)))
    }

    fn read_at(&self, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.with_process(|shared, run| {
            let offset = usize::try_from(offset).map_err(io::Error::other)?;
            let left = shared.files.get(name).ok_or(io::ErrorKind::NotFound)?.bytes().len().saturating_sub(offset);
            let mut bytes = vec![0; bytes_max.min(left)];
            let read = shared.read(name, run, offset, &mut bytes)?;
            bytes.truncate(read);
            Ok(bytes)
        })
    }

    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_process(|shared, run| {
            if !shared.files.contains_key(name) {
                shared.create(name, run)?;
            }
            shared.write(name, run, None, usize::try_from(offset).map_err(io::Error::other)?, bytes)
        })
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.with_process(|shared, run| shared.sync(name, run).map(|()| shared.sync_directory()))
    }

    fn create(&self, name: &str) -> io::Result<()> {
        self.with_process(|shared, run| shared.create(name, run))?;
        self.sync(name)
    }

    fn write_durably(&self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.with_process(|shared, run| {
            shared.files.get(name).ok_or(io::ErrorKind::NotFound)?;
            shared.write(name, run, None, usize::try_from(offset).map_err(io::Error::other)?, &parts.concat())?;
            shared.sync(name, run)
        })
    }

    fn truncate(&self, name: &str, bytes: u64) -> io::Result<()> {
        self.with_process(|shared, run| shared.shorten(name, run, usize::try_from(bytes).map_err(io::Error::other)?))
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let inside = |name: &String| Some(name.strip_prefix(directory)?.strip_prefix('/')?.to_owned());
        self.with_process(|shared, _| Ok(shared.files.keys().filter_map(inside).collect()))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.with_process(|shared, run| {
            shared.begin(Operation::Delete, from, run)?;
            let file = shared.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
            shared.files.insert(to.into(), file);
            shared.unreadable.take_if(|unreadable| unreadable.file == to);
            shared.sync_directory();
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.with_process(|shared, run| {
            if shared.files.contains_key(name) {
                shared.delete(name, run)?;
                shared.sync_directory();
            }
            Ok(())
        })
    }

    fn storage_id(&self) -> io::Result<Option<String>> {
        self.with_process(|shared, _| Ok(shared.id_file.clone()))
    }

    fn set_storage_id(&self, storage_id: &str) -> io::Result<()> {
        self.with_process(|shared, run| {
            shared.begin(Operation::Write, "id file", run)?;
            shared.id_file = Some(storage_id.into());
            Ok(())
        })
    }

    fn last_generation(&self) -> io::Result<Vec<u8>> {
        self.with_process(|shared, _| Ok(shared.generation_file.clone()))
    }

    fn set_last_generation(&self, record: &[u8]) -> io::Result<()> {
        self.with_process(|shared, run| {
            shared.begin(Operation::Write, "generation file", run)?;
            shared.generation_file = record.into();
            Ok(())
        })
    }
}
