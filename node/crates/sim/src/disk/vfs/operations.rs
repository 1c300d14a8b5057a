//! The file operations of a drive, and the faults scheduled for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    sync::{Mutex, MutexGuard},
};

use raftdeck_replica::storage::read_errors::UNREADABLE;
use rand::RngExt as _;

use super::{
    file::{File, Survivors},
    wal,
};

pub(super) use raftdeck_types::random::next as draw;

/// A kind of file operation, on a database or on the mark. A node can crash after any operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Create,
    Write,
    /// Makes the writes to a file durable.
    Sync,
    /// Truncates a file.
    Shorten,
    Delete,
}

/// A byte range that cannot be read, as on a bad sector.
#[derive(Clone, Debug)]
pub(super) struct Unreadable {
    pub(super) file: String,
    pub(super) bytes: Range<usize>,
}

/// The state of a drive, shared by its connections.
#[derive(Clone, Debug)]
pub(super) struct Shared {
    pub(super) files: BTreeMap<String, File>,
    /// New files whose directory was not synced yet.
    pub(super) unsynced_names: BTreeSet<String>,
    /// Deleted files whose directory was not synced yet.
    pub(super) deleted: BTreeMap<String, File>,
    /// Incremented each time the drive is reopened. Handles from an earlier run are unusable.
    pub(super) run: u64,
    pub(super) is_dead: bool,
    pub(super) operations: u64,
    /// Successful operations since the first call of [`super::Drive::watched`], with their files.
    pub(super) watched: Option<Vec<(Operation, String)>>,
    /// The operation count at which the process is killed.
    pub(super) kill_at: Option<u64>,
    /// The kinds of operation that are scheduled to fail, each with the number that will succeed first.
    pub(super) failing: BTreeMap<Operation, u64>,
    pub(super) unreadable: Option<Unreadable>,
    pub(super) bytes_max: Option<usize>,
    pub(super) state_wal_written: usize,
    pub(super) seed: u64,
    /// The file beside the data directory that remembers the directory's storage id.
    pub(super) id_file: Option<String>,
    /// The file beside the data directory that remembers the directory's last generation.
    pub(super) generation_file: Vec<u8>,
}

pub(super) fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("no holder panics")
}

impl Shared {
    /// Called before each operation. Counts it, and returns an error if it is scheduled to fail.
    pub(super) fn begin(&mut self, operation: Operation, name: &str, run: u64) -> io::Result<()> {
        self.check(run)?;
        self.operations += 1;
        if self.kill_at.is_some_and(|at| self.operations >= at) {
            // This operation still happens; all later ones fail.
            self.is_dead = true;
        }
        match self.failing.get_mut(&operation) {
            Some(0) => {
                self.failing.remove(&operation);
                return Err(io::Error::other(format!("planned failure of {operation:?}")));
            }
            Some(left) => *left -= 1,
            None => {}
        }
        if let Some(watched) = &mut self.watched {
            watched.push((operation, name.into()));
        }
        Ok(())
    }

    /// Fails if the process that opened a handle in `run` has ended.
    pub(super) fn check(&self, run: u64) -> io::Result<()> {
        if self.is_dead || run != self.run { Err(io::Error::other("the process has ended")) } else { Ok(()) }
    }

    pub(super) fn file(&mut self, name: &str) -> io::Result<&mut File> {
        self.files.get_mut(name).ok_or_else(|| io::Error::other("the file does not exist"))
    }

    pub(super) fn create(&mut self, name: &str, run: u64) -> io::Result<()> {
        self.begin(Operation::Create, name, run)?;
        self.files.insert(name.into(), File::new(Vec::new()));
        self.unsynced_names.insert(name.into());
        Ok(())
    }

    pub(super) fn read(&mut self, name: &str, run: u64, offset: usize, buf: &mut [u8]) -> io::Result<usize> {
        self.check(run)?;
        if let Some(Unreadable { file, bytes }) = &self.unreadable
            && file == name
            && offset < bytes.end
            && bytes.start < offset + buf.len()
        {
            return Err(io::Error::from_raw_os_error(UNREADABLE));
        }
        let bytes = self.file(name)?.bytes();
        let end = (offset + buf.len()).min(bytes.len());
        let found = bytes.get(offset..end).unwrap_or_default();
        buf[..found.len()].copy_from_slice(found);
        Ok(found.len())
    }

    pub(super) fn write(
        &mut self,
        name: &str,
        run: u64,
        wal: Option<&mut wal::Writer>,
        at: usize,
        data: &[u8],
    ) -> io::Result<()> {
        self.begin(Operation::Write, name, run)?;
        if name == "state.db-wal" {
            self.state_wal_written += data.len();
        }
        if let Some(bytes_max) = self.bytes_max {
            let used: usize = self.files.values().map(|file| file.bytes().len()).sum();
            let more = (at + data.len()).saturating_sub(self.file(name)?.bytes().len());
            if more > 0 && used + more > bytes_max {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "the drive is full"));
            }
        }
        let seed = &mut self.seed;
        let file = self.files.get_mut(name);
        let file = file.ok_or_else(|| io::Error::other("the file does not exist"))?;
        match wal {
            Some(wal) => wal.write(file, at, data, || draw(seed)),
            None => file.write(at, data),
        }
        Ok(())
    }

    pub(super) fn shorten(&mut self, name: &str, run: u64, len: usize) -> io::Result<()> {
        self.begin(Operation::Shorten, name, run)?;
        self.file(name)?.shorten(len);
        Ok(())
    }

    /// Syncs a file. If the sync fails and the process lives on, a random half of the unsynced sectors is lost.
    pub(super) fn sync(&mut self, name: &str, run: u64) -> io::Result<()> {
        if let Err(error) = self.begin(Operation::Sync, name, run) {
            if self.check(run).is_ok() {
                let mut seed = draw(&mut self.seed);
                self.file(name)?.fail_sync(|| draw(&mut seed) & 1 == 1);
            }
            return Err(error);
        }
        self.file(name)?.sync();
        Ok(())
    }

    pub(super) fn sync_directory(&mut self) {
        self.unsynced_names.clear();
        self.deleted.clear();
    }

    pub(super) fn delete(&mut self, name: &str, run: u64) -> io::Result<()> {
        self.begin(Operation::Delete, name, run)?;
        let file = self.files.remove(name).ok_or(io::ErrorKind::NotFound)?;
        if !self.unsynced_names.remove(name) {
            self.deleted.insert(name.into(), file);
        }
        Ok(())
    }

    /// Simulates a power failure. Unsynced creations, deletions and writes may each be undone.
    pub(super) fn crash(&mut self, survivors: &mut Survivors<'_>) {
        self.is_dead = true;
        let mut survives = |probability: f64| match survivors {
            Survivors::None => false,
            Survivors::All => true,
            Survivors::Drawn(rng) => rng.random_bool(probability),
        };
        for name in std::mem::take(&mut self.unsynced_names) {
            if !survives(0.5) {
                self.files.remove(&name);
            }
        }
        for (name, file) in std::mem::take(&mut self.deleted) {
            if !survives(0.5) {
                self.files.entry(name).or_insert(file);
            }
        }
        self.files.values_mut().for_each(|file| file.crash(survivors));
    }
}
