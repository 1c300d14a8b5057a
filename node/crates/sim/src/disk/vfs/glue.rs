//! A SQLite virtual file system (VFS) that maps file operations to simulated drives.
//!
//! One VFS is registered for the whole process. The path `/7/log.db` refers to the file `log.db` on drive 7, and a
//! global table maps the numbers to the drives that currently exist.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, Once, Weak},
    time::Duration,
};

use sqlite_vfs::{DatabaseHandle, LockKind, OpenAccess, OpenKind, OpenOptions, Vfs, WalDisabled};
use tokio_rusqlite::rusqlite::{self, Connection, OpenFlags};

use super::{
    operations::{self, Shared, draw, lock},
    wal,
};

const NAME: &str = "raftdeck-sim";

/// The name for SQLite's temporary files, which are not stored on any drive.
const SCRATCH: &str = "scratch";

struct Drives {
    next: u64,
    /// Never iterate over this map: its random order would break determinism.
    registered: HashMap<u64, Weak<Mutex<Shared>>>,
}

static DRIVES: Mutex<Option<Drives>> = Mutex::new(None);

fn with_drives<T>(work: impl FnOnce(&mut Drives) -> T) -> T {
    let mut drives = DRIVES.lock().expect("no holder panics");
    work(drives.get_or_insert_with(|| Drives { next: 1, registered: HashMap::new() }))
}

/// Registers a drive and returns its number.
pub(super) fn register(drive: &Arc<Mutex<Shared>>) -> u64 {
    with_drives(|drives| {
        let number = drives.next;
        drives.next += 1;
        drives.registered.insert(number, Arc::downgrade(drive));
        number
    })
}

pub(super) fn unregister(number: u64) {
    with_drives(|drives| drives.registered.remove(&number));
}

pub(super) fn connect(number: u64, file: &str) -> rusqlite::Result<Connection> {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(|| sqlite_vfs::register(NAME, FileSystem, false).expect("SQLite accepts the file system"));
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let conn = Connection::open_with_flags_and_vfs(format!("/{number}/{file}"), flags, NAME)?;
    // Without exclusive locking, a write-ahead log needs shared memory, which this VFS does not provide.
    conn.execute_batch("pragma locking_mode = exclusive")?;
    Ok(conn)
}

/// Opens a database as immutable. The VFS is already registered, because the node has opened a connection before.
pub(super) fn connect_frozen(number: u64, file: &str) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    Connection::open_with_flags_and_vfs(format!("file:/{number}/{file}?immutable=1"), flags, NAME)
}

/// Resolves a path to its drive and file name.
fn find(path: &str) -> io::Result<(Arc<Mutex<Shared>>, &str)> {
    let parts = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    let found = parts.and_then(|(number, file)| {
        let number: u64 = number.parse().ok()?;
        Some((with_drives(|drives| drives.registered.get(&number).and_then(Weak::upgrade))?, file))
    });
    found.ok_or_else(|| io::Error::other(format!("{path} is on no drive")))
}

struct FileSystem;

impl Vfs for FileSystem {
    type Handle = Handle;

    fn open(&self, path: &str, options: OpenOptions) -> io::Result<Handle> {
        if path == SCRATCH {
            return Ok(Handle::Scratch(Vec::new()));
        }
        let (drive, name) = find(path)?;
        let mut shared = lock(&drive);
        let run = shared.run;
        shared.check(run)?;
        match (shared.files.contains_key(name), options.access) {
            (true, OpenAccess::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (true, OpenAccess::Read | OpenAccess::Write | OpenAccess::Create) => {}
            (false, OpenAccess::Read | OpenAccess::Write) => return Err(io::ErrorKind::NotFound.into()),
            (false, OpenAccess::Create | OpenAccess::CreateNew) => shared.create(name, run)?,
        }
        let is_wal = options.kind == OpenKind::Wal;
        let syncs_directory = is_wal || matches!(options.kind, OpenKind::MainJournal | OpenKind::SuperJournal);
        drop(shared);
        let wal = is_wal.then(wal::Writer::default);
        Ok(Handle::File(Open { name: name.into(), drive, run, wal, syncs_directory, lock: LockKind::None }))
    }

    fn delete(&self, path: &str) -> io::Result<()> {
        if path == SCRATCH {
            return Ok(());
        }
        let (drive, name) = find(path)?;
        let mut shared = lock(&drive);
        let run = shared.run;
        shared.delete(name, run)
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        let (drive, name) = find(path)?;
        // SQLite treats an empty file like a missing one.
        Ok(lock(&drive).files.get(name).is_some_and(|file| !file.bytes().is_empty()))
    }

    fn temporary_name(&self) -> String {
        SCRATCH.into()
    }

    /// Unused in practice: SQLite only calls this on the process's default VFS.
    fn random(&self, buffer: &mut [i8]) {
        let mut seed = 1;
        buffer.fill_with(|| draw(&mut seed).to_le_bytes()[0].cast_signed());
    }

    /// Returns immediately, since no simulated operation needs to wait.
    fn sleep(&self, duration: Duration) -> Duration {
        duration
    }
}

enum Handle {
    File(Open),
    Scratch(Vec<u8>),
}

struct Open {
    drive: Arc<Mutex<Shared>>,
    name: String,
    run: u64,
    wal: Option<wal::Writer>,
    /// Whether the next sync also syncs the directory, as the first sync of a journal or write-ahead log does.
    syncs_directory: bool,
    lock: LockKind,
}

impl DatabaseHandle for Handle {
    type WalIndex = WalDisabled;

    fn size(&self) -> io::Result<u64> {
        match self {
            Handle::Scratch(bytes) => Ok(bytes.len() as u64),
            Handle::File(open) => {
                let mut shared = lock(&open.drive);
                shared.check(open.run)?;
                Ok(shared.file(&open.name)?.bytes().len() as u64)
            }
        }
    }

    fn read_exact_at(&mut self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let offset = position(offset)?;
        let read = match self {
            Handle::Scratch(bytes) => {
                let found = bytes.get(offset..(offset + buf.len()).min(bytes.len())).unwrap_or_default();
                buf[..found.len()].copy_from_slice(found);
                found.len()
            }
            Handle::File(open) => lock(&open.drive).read(&open.name, open.run, offset, buf)?,
        };
        if read == buf.len() {
            return Ok(());
        }
        // SQLite continues after a short read, and expects zeros in the rest.
        buf[read..].fill(0);
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    fn write_all_at(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        let offset = position(offset)?;
        match self {
            Handle::Scratch(bytes) => {
                bytes.resize(bytes.len().max(offset + data.len()), 0);
                bytes[offset..offset + data.len()].copy_from_slice(data);
                Ok(())
            }
            Handle::File(open) => {
                let written = lock(&open.drive).write(&open.name, open.run, open.wal.as_mut(), offset, data);
                // `sqlite_vfs` reports this kind to SQLite as "disk full".
                written.map_err(|e| match e.kind() {
                    io::ErrorKind::StorageFull => io::ErrorKind::WriteZero.into(),
                    _ => e,
                })
            }
        }
    }

    fn sync(&mut self, _data_only: bool) -> io::Result<()> {
        match self {
            Handle::Scratch(_) => Ok(()),
            Handle::File(open) => {
                let mut shared = lock(&open.drive);
                shared.sync(&open.name, open.run)?;
                if std::mem::take(&mut open.syncs_directory) {
                    shared.sync_directory();
                }
                Ok(())
            }
        }
    }

    fn set_len(&mut self, size: u64) -> io::Result<()> {
        let len = position(size)?;
        match self {
            Handle::Scratch(bytes) => {
                bytes.truncate(len);
                Ok(())
            }
            Handle::File(open) => {
                let mut shared = lock(&open.drive);
                // SQLite also calls this as a size hint before it grows a file. We ignore that.
                if shared.file(&open.name)?.bytes().len() > len {
                    shared.shorten(&open.name, open.run, len)?;
                }
                Ok(())
            }
        }
    }

    fn lock(&mut self, lock: LockKind) -> io::Result<bool> {
        if let Handle::File(open) = self {
            // When a connection closes, SQLite takes a lock, checkpoints the log and deletes it. Refuse the lock if the
            // process was killed, since a dead process could not do any of that.
            if lock != LockKind::None {
                operations::lock(&open.drive).check(open.run)?;
            }
            open.lock = lock;
        }
        Ok(true)
    }

    fn reserved(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    fn current_lock(&self) -> io::Result<LockKind> {
        Ok(match self {
            Handle::File(open) => open.lock,
            Handle::Scratch(_) => LockKind::None,
        })
    }

    fn wal_index(&self, _readonly: bool) -> io::Result<WalDisabled> {
        Ok(WalDisabled)
    }
}

fn position(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}
