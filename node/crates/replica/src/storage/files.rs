//! The interface through which storage reaches its files, so that the simulator can supply its own.

use std::{fmt, io, sync::Arc};

use tokio_rusqlite::rusqlite::Connection;

use super::{error::StorageError, log::mark::MarkFile};

/// The files of one node, by name. The simulator implements them in memory.
pub trait Files: Send + Sync + fmt::Debug {
    /// Returns the whole data directory, for whoever must keep it.
    fn directory(&self) -> Arc<dyn Files>;

    /// Opens an unchanging database for reading, ignoring its locks and its write-ahead log.
    ///
    /// # Errors
    /// The file cannot be opened.
    fn connect_frozen(&self, name: &str) -> Result<Connection, StorageError>;

    /// Opens or creates a database. It has no shared-memory file. After its first use, no other process can open it,
    /// not even the `sqlite3` shell.
    ///
    /// # Errors
    /// The file cannot be opened. An invalid database is only detected later.
    fn connect(&self, name: &str) -> Result<Connection, StorageError>;

    /// Checkpoints an open state database while another thread keeps using it. Anything left in the write-ahead log is
    /// copied by the next checkpoint.
    ///
    /// # Errors
    /// The disk failed.
    fn checkpoint_in_background(&self, name: &str) -> Result<(), StorageError>;

    /// Opens the `mark` file (see [`MarkFile`]). On a real disk, this locks the directory.
    ///
    /// # Errors
    /// The mark cannot be opened, or another process has locked it.
    fn mark(&self) -> Result<Box<dyn MarkFile>, StorageError>;

    /// The size of a file; `None` if it does not exist.
    ///
    /// # Errors
    /// The size cannot be read.
    fn size(&self, name: &str) -> io::Result<Option<u64>>;

    /// Reads `bytes_max` bytes at an offset, or fewer at the end of the file.
    ///
    /// # Errors
    /// The file cannot be read.
    fn read_at(&self, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>>;

    /// Waits briefly before a failed read is retried. A simulated disk does not need to wait.
    fn pause(&self) {}

    /// Writes at an offset, creating the file if necessary. Not durable until [`Files::sync`].
    ///
    /// # Errors
    /// The file cannot be written.
    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes a file's content durable.
    ///
    /// # Errors
    /// The file cannot be synced. Its content on disk is then unknown.
    fn sync(&self, name: &str) -> io::Result<()>;

    /// Creates an empty file, and its directory if necessary. Durable when it returns.
    ///
    /// # Errors
    /// The file cannot be created, or a directory cannot be synced.
    fn create(&self, name: &str) -> io::Result<()>;

    /// Writes these parts one after another at an offset of an existing file. Durable when it returns.
    ///
    /// # Errors
    /// The file does not exist, or cannot be written or synced.
    fn write_durably(&self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()>;

    /// Shortens a file. Not durable until [`Files::sync`].
    ///
    /// # Errors
    /// The file cannot be written.
    fn truncate(&self, name: &str, bytes: u64) -> io::Result<()>;

    /// Returns the names of the files in a subdirectory; none if it does not exist.
    ///
    /// # Errors
    /// The directory cannot be read.
    fn list(&self, directory: &str) -> io::Result<Vec<String>>;

    /// Renames a file, replacing any file with the new name. Durable when it returns.
    ///
    /// # Errors
    /// The file cannot be renamed, or the directory cannot be synced.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file, if it exists. Durable when it returns.
    ///
    /// # Errors
    /// The file cannot be removed, or the directory cannot be synced.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Reads the storage id in the id file; `None` if there is no id file.
    ///
    /// # Errors
    /// The id file cannot be read.
    fn storage_id(&self) -> io::Result<Option<String>>;

    /// Writes the storage id to the id file. Durable when it returns.
    ///
    /// # Errors
    /// The id file cannot be written.
    fn set_storage_id(&self, storage_id: &str) -> io::Result<()>;

    /// Reads the generation file beside the directory; empty if there is none.
    ///
    /// # Errors
    /// The file cannot be read.
    fn last_generation(&self) -> io::Result<Vec<u8>>;

    /// Replaces the content of the generation file beside the directory. A crash may undo or tear the write.
    ///
    /// # Errors
    /// The file cannot be written.
    fn set_last_generation(&self, record: &[u8]) -> io::Result<()>;
}
