//! A simulated disk under real SQLite.
//!
//! A [`Drive`] holds the files of one node's data directory in memory, including the mark file. SQLite accesses them
//! through a virtual file system ([`sqlite_vfs`]). This lets us run the node's storage code unchanged while we inject
//! these faults:
//!
//! | fault | call |
//! |---|---|
//! | the process ends, the machine keeps running | [`Drive::kill`], then [`Drive::reopen`] |
//! | a power failure: unsynced writes are lost, or torn at sectors | [`Drive::crash`], then [`Drive::reopen`] |
//! | the process ends in the middle of a transaction, after any operation | [`Drive::kill_after`] |
//! | a write or a sync fails; a failed sync marks lost pages as clean | [`Drive::fail_nth`], [`Drive::evict`] |
//! | a block cannot be read | [`Drive::fail_reads`] |
//! | the disk is full | [`Drive::limit`] |
//! | flipped bits, truncated files, an empty directory, an old copy restored | [`Drive::flip`], [`Drive::shorten`], [`Drive::wipe`], [`Drive::restore`] |
//!
//! Invariants:
//! - a drive has no clock and no randomness of its own: the same calls on drives with the same seed give the same
//!   bytes;
//! - nothing reaches the files after a kill, even though SQLite tries to write when a connection is closed. A
//!   connection opened before a kill stays unusable after [`Drive::reopen`];
//! - drives share no state. Each path includes its drive's number, so one process can have any number of drives.
//!
//! As on Unix, a new file name only becomes durable when its directory is synced. SQLite syncs the directory on the
//! first sync of a new journal or write-ahead log, and the node syncs it when it creates the mark. Until then, a crash
//! may remove a new file or bring back a deleted one.
//!
//! # Caveats
//!
//! The rollback journal that SQLite writes when it creates a database contains a random number. Each file is opened by
//! one connection at a time, as in the node, and locks always succeed. SQLite's `date` functions would read the real
//! clock; the storage code uses none. The `sqlite_vfs` crate takes a `&mut` to data that threads share, but changes
//! only a counter for its trace output there.

mod file;
mod files;
mod glue;
mod operations;
mod wal;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
};

use raftdeck_replica::storage::{MarkFile, segments};
use tokio_rusqlite::rusqlite::{self, Connection};

use self::{
    file::File,
    operations::{Shared, Unreadable, lock},
};

pub use self::{file::Survivors, operations::Operation};

/// All files as a reader sees them.
pub type Image = BTreeMap<String, Vec<u8>>;

/// A simulated disk.
#[derive(Debug)]
pub struct Drive {
    registration: Arc<Registration>,
    shared: Arc<Mutex<Shared>>,
}

/// The number under which SQLite finds a drive, until this is dropped.
#[derive(Debug)]
struct Registration(u64);

impl Drive {
    /// Creates an empty drive.
    #[must_use]
    pub fn new(seed: u64) -> Drive {
        Drive::register(Shared {
            files: BTreeMap::new(),
            unsynced_names: BTreeSet::new(),
            deleted: BTreeMap::new(),
            run: 1,
            is_dead: false,
            operations: 0,
            watched: None,
            kill_at: None,
            failing: BTreeMap::new(),
            unreadable: None,
            bytes_max: None,
            state_wal_written: 0,
            seed,
            id_file: None,
            generation_file: Vec::new(),
        })
    }

    fn register(shared: Shared) -> Drive {
        let shared = Arc::new(Mutex::new(shared));
        Drive { registration: Arc::new(Registration(glue::register(&shared))), shared }
    }

    /// Returns another handle of this same drive.
    fn handle(&self) -> Drive {
        Drive { registration: Arc::clone(&self.registration), shared: Arc::clone(&self.shared) }
    }

    /// Copies this drive, including unsynced writes. Connections are not copied.
    #[must_use]
    pub fn fork(&self) -> Drive {
        Drive::register(self.shared().clone())
    }

    /// Opens a file of this drive as a SQLite database.
    ///
    /// # Errors
    /// If SQLite cannot open it.
    pub fn connect(&self, file: &str) -> rusqlite::Result<Connection> {
        self.with_segments(glue::connect(self.registration.0, file)?)
    }

    fn with_segments(&self, conn: Connection) -> rusqlite::Result<Connection> {
        segments::attach(&conn, Arc::new(self.handle())).map(|()| conn)
    }

    /// Opens the mark file, creating it if necessary.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn mark(&self, file: &str) -> io::Result<DriveMark> {
        let mut shared = self.shared();
        let run = shared.run;
        if !shared.files.contains_key(file) {
            shared.create(file, run)?;
            shared.sync(file, run)?;
            shared.sync_directory();
        }
        Ok(DriveMark { shared: Arc::clone(&self.shared), file: file.into(), run })
    }

    /// Kills the process that uses the drive. Every operation then fails until [`Drive::reopen`].
    pub fn kill(&self) {
        self.shared().is_dead = true;
    }

    /// Simulates a power failure, which kills the process and may lose unsynced writes.
    pub fn crash(&self, mut survivors: Survivors<'_>) {
        self.shared().crash(&mut survivors);
    }

    /// Lets a new process use the drive. Planned faults are cancelled, and old connections stay unusable.
    pub fn reopen(&self) {
        let mut shared = self.shared();
        shared.is_dead = false;
        shared.run += 1;
        shared.kill_at = None;
        shared.failing.clear();
    }

    /// Returns the number of operations so far, including failed ones.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.shared().operations
    }

    /// Returns the successful operations since the last call, each with its file. The first call starts the recording.
    pub fn watched(&self) -> Vec<(Operation, String)> {
        self.shared().watched.replace(Vec::new()).unwrap_or_default()
    }

    /// Whether the process that used the drive has ended.
    #[must_use]
    pub fn is_dead(&self) -> bool {
        self.shared().is_dead
    }

    /// Kills the process after this many more operations.
    pub fn kill_after(&self, operations: u64) {
        let mut shared = self.shared();
        shared.kill_at = Some(shared.operations + operations);
        shared.is_dead |= operations == 0;
    }

    /// Makes the nth operation of this kind fail, counting from now and starting at 1.
    pub fn fail_nth(&self, operation: Operation, nth: u64) {
        self.shared().failing.insert(operation, nth.saturating_sub(1));
    }

    /// Makes every read of this byte range fail.
    pub fn fail_reads(&self, file: &str, bytes: Range<usize>) {
        self.shared().unreadable = Some(Unreadable { file: file.into(), bytes });
    }

    /// Sets the drive's capacity. Writes fail if they would grow the total size of all files beyond it.
    pub fn limit(&self, bytes: Option<usize>) {
        self.shared().bytes_max = bytes;
    }

    /// Returns the total bytes written to the state database's write-ahead log.
    pub(crate) fn state_wal_written(&self) -> usize {
        self.shared().state_wal_written
    }

    /// Returns the total size of all files.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.shared().files.values().map(|file| file.bytes().len()).sum()
    }

    /// Returns the free space, or `None` if the capacity is unlimited.
    #[must_use]
    pub fn free_bytes(&self) -> Option<usize> {
        let bytes_max = self.shared().bytes_max?;
        Some(bytes_max.saturating_sub(self.used_bytes()))
    }

    /// Whether the size is limited.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.shared().bytes_max.is_some()
    }

    /// Drops all clean pages from the cache. Readers now see what a failed sync has lost.
    pub fn evict(&self) {
        self.shared().files.values_mut().for_each(File::evict);
    }

    /// Flips a bit in a file. Returns false if the file or the byte does not exist.
    pub fn flip(&self, file: &str, byte: usize, bit: u8) -> bool {
        self.shared().files.get_mut(file).is_some_and(|file| file.flip(byte, bit))
    }

    /// Truncates a file on the disk.
    pub fn shorten(&self, file: &str, len: usize) {
        if let Some(file) = self.shared().files.get_mut(file) {
            file.shorten(len);
            file.sync();
        }
    }

    /// Removes every file.
    pub fn wipe(&self) {
        self.restore(&Image::new());
    }

    /// Simulates a disk replacement: removes every file, including those beside the data directory.
    pub fn lose(&self) {
        self.wipe();
        self.shared().id_file = None;
        self.shared().generation_file.clear();
    }

    /// Whether the id file exists beside the data directory. Works even while the node is down.
    pub(crate) fn has_id_file(&self) -> bool {
        self.shared().id_file.is_some()
    }

    /// Returns a copy of all files, as a reader sees them.
    #[must_use]
    pub fn save(&self) -> Image {
        self.shared().files.iter().map(|(name, file)| (name.clone(), file.bytes().to_vec())).collect()
    }

    /// Returns the size of a file, if it exists.
    #[must_use]
    pub fn file_bytes(&self, file: &str) -> Option<usize> {
        self.shared().files.get(file).map(|file| file.bytes().len())
    }

    /// Durably replaces all files with an image.
    pub fn restore(&self, image: &Image) {
        let mut shared = self.shared();
        shared.files = image.iter().map(|(name, bytes)| (name.clone(), File::new(bytes.clone()))).collect();
        shared.unsynced_names.clear();
        shared.deleted.clear();
        // Open handles must not write into the new files.
        shared.run += 1;
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        lock(&self.shared)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        glue::unregister(self.0);
    }
}

/// The mark file on a drive. It is subject to the same faults as any other file.
#[derive(Debug)]
pub struct DriveMark {
    shared: Arc<Mutex<Shared>>,
    file: String,
    run: u64,
}

impl MarkFile for DriveMark {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut shared = lock(&self.shared);
        shared.check(self.run)?;
        Ok(shared.file(&self.file)?.bytes().to_vec())
    }

    fn write(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        lock(&self.shared).write(&self.file, self.run, None, offset, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        lock(&self.shared).sync(&self.file, self.run)
    }
}
