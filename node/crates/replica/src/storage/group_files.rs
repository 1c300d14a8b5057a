//! The files of one group. Group 7's state database is `g7.state.db`. Group 1's files have no prefix, and
//! neither have the segments, which all groups share.

use std::{fmt, io, ops::Deref, sync::Arc};

use raftdeck_raft::GroupId;
use tokio_rusqlite::rusqlite::Connection;

use super::{Files, MarkFile, StorageError, segments};

/// A view of a data directory that adds the prefix of a group to each name. `F` points to the directory.
#[derive(Debug)]
pub struct GroupFiles<F> {
    pub files: F,
    pub group: GroupId,
}

impl<F: Clone> GroupFiles<F> {
    pub(super) fn all(files: F, groups: usize) -> impl Iterator<Item = GroupFiles<F>> {
        GroupId::all(groups).map(move |group| GroupFiles { files: files.clone(), group })
    }

    fn name(&self, name: &str) -> String {
        if name.starts_with(segments::DIRECTORY) { name.to_owned() } else { name_in(self.group, name) }
    }
}

/// Returns the name of a group's file in the data directory.
pub(super) fn name_in(group: GroupId, name: &str) -> String {
    if group == GroupId::FIRST { name.to_owned() } else { format!("g{}.{name}", group.0) }
}

impl<F: Deref<Target: Files> + Clone + Send + Sync + fmt::Debug> Files for GroupFiles<F> {
    fn directory(&self) -> Arc<dyn Files> {
        self.files.directory()
    }

    fn connect_frozen(&self, name: &str) -> Result<Connection, StorageError> {
        self.files.connect_frozen(&self.name(name))
    }

    fn connect(&self, name: &str) -> Result<Connection, StorageError> {
        self.files.connect(&self.name(name))
    }

    fn checkpoint_in_background(&self, name: &str) -> Result<(), StorageError> {
        self.files.checkpoint_in_background(&self.name(name))
    }

    fn mark(&self) -> Result<Box<dyn MarkFile>, StorageError> {
        self.files.mark()
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        self.files.size(&self.name(name))
    }

    fn read_at(&self, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.files.read_at(&self.name(name), offset, bytes_max)
    }

    fn pause(&self) {
        self.files.pause();
    }

    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.files.write_at(&self.name(name), offset, bytes)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.files.sync(&self.name(name))
    }

    fn create(&self, name: &str) -> io::Result<()> {
        self.files.create(&self.name(name))
    }

    fn write_durably(&self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.files.write_durably(&self.name(name), offset, parts)
    }

    fn truncate(&self, name: &str, bytes: u64) -> io::Result<()> {
        self.files.truncate(&self.name(name), bytes)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.files.list(&self.name(directory))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.rename(&self.name(from), &self.name(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove(&self.name(name))
    }

    fn storage_id(&self) -> io::Result<Option<String>> {
        self.files.storage_id()
    }

    fn set_storage_id(&self, storage_id: &str) -> io::Result<()> {
        self.files.set_storage_id(storage_id)
    }

    fn last_generation(&self) -> io::Result<Vec<u8>> {
        self.files.last_generation()
    }

    fn set_last_generation(&self, record: &[u8]) -> io::Result<()> {
        self.files.set_last_generation(record)
    }
}
