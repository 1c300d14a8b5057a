//! Implements [`Files`] for a real data directory.
//!
//! The *id file* `DATA.id` sits next to the data directory and holds its storage id. If the directory is emptied or
//! replaced, the id file shows that the node is not new. If the parent directory is not writable, there is no id file,
//! and an emptied directory counts as a new disk.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    io::{self, IoSlice, Seek as _, SeekFrom, Write as _},
    os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use raftdeck_shared::{
    groups::GROUPS_MAX,
    system::{self, flush},
};
use tokio_rusqlite::rusqlite::{self, Connection, OpenFlags};
use tracing::warn;

use super::{
    GENERATION, GroupFiles, INSTALLING, LOG, MARK, STATE,
    error::StorageError,
    files::Files,
    log::mark::{FileMark, MarkFile},
    segments::{self, trailer},
    sqlite::{checkpoint_concurrently, set_synchronous},
};

/// A device and inode number, which identify a file regardless of its name.
type Inode = (u64, u64);

const ROOT_USER: u32 = 0;

/// Adds a hint to a permission error: only the owner of a directory may set its permissions.
fn with_owner_hint(path: &Path, error: io::Error) -> io::Error {
    match fs::metadata(path) {
        Ok(metadata) if error.kind() == io::ErrorKind::PermissionDenied => {
            let remedy = "give it and the files beside it to the user of the node with `chown -R`";
            io::Error::new(error.kind(), format!("{error}: it belongs to user {}; {remedy}", metadata.uid()))
        }
        _ => error,
    }
}

/// Whether a file is the state database of a group.
fn is_state(name: &str) -> bool {
    let group_and_file = name.strip_prefix('g').and_then(|rest| rest.split_once('.'));
    name == STATE || group_and_file.is_some_and(|(group, file)| file == STATE && group.parse::<u64>().is_ok())
}

fn open_database(path: &Path) -> rusqlite::Result<Connection> {
    // This VFS locks the file for the whole process. Our connections then share the WAL index in memory.
    let conn = Connection::open_with_flags_and_vfs(path, OpenFlags::default(), "unix-excl")?;
    // On macOS, a plain fsync leaves the data in the drive's cache. Rust's `sync_all` and `sync_data` flush that cache,
    // but SQLite needs these pragmas to do so. They have no effect on Linux.
    conn.execute_batch("pragma fullfsync = on; pragma checkpoint_fullfsync = on")?;
    // Otherwise SQLite would write statement journals and sort files outside the data directory.
    conn.execute_batch("pragma temp_store = memory")?;
    Ok(conn)
}

/// A real directory.
#[derive(Clone, Debug)]
pub struct Directory {
    path: PathBuf,
    /// The path of the id file.
    id_file: PathBuf,
    /// The inodes of the log, the mark and the state databases that this process has open. `None` while
    /// [`Directory::check`] is disabled.
    open_inodes: Arc<Mutex<Option<BTreeMap<String, Inode>>>>,
    /// The state databases that we have read as plain files. We keep them open, because closing any descriptor of a
    /// file releases SQLite's locks on it.
    databases: Arc<Mutex<BTreeMap<String, Arc<fs::File>>>>,
}

impl Directory {
    /// Opens or creates the directory. Only its owner may read it, because payloads may be secret.
    ///
    /// # Errors
    /// The directory cannot be made.
    pub fn open(path: &Path) -> Result<Directory, StorageError> {
        let error = StorageError::io("data directory");
        fs::create_dir_all(path).map_err(&error)?;
        let path = path.canonicalize().map_err(&error)?;
        fs::set_permissions(&path, Permissions::from_mode(0o700)).map_err(|why| error(with_owner_hint(&path, why)))?;
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".id");
        Ok(Directory {
            id_file: path.with_file_name(name),
            path,
            open_inodes: Arc::default(),
            databases: Arc::default(),
        })
    }

    /// Hands files that root has written to the node's user: the owner of the directory, or else of its parent. Does
    /// nothing if root owns both, or if this process may not change owners.
    ///
    /// # Errors
    /// The directory cannot be read, or the disk fails.
    pub fn give_to_owner(&self) -> io::Result<()> {
        let mut directories = self.path.ancestors().take(2).filter_map(|directory| fs::metadata(directory).ok());
        let Some(owner) = directories.find(|directory| directory.uid() != ROOT_USER) else { return Ok(()) };
        let mut paths = fs::read_dir(&self.path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        // A link in the place of this directory could lead to files that are not the node's.
        let segments = self.path.join(segments::DIRECTORY);
        if !segments.is_symlink() {
            paths.extend(self.list(segments::DIRECTORY)?.into_iter().map(|name| segments.join(name)));
        }
        paths.extend([self.id_file.clone(), self.generation_file(), self.path.clone()]);
        for path in paths {
            // Skip hard links, which could point to a file that is not the node's.
            let needs_new_owner = fs::symlink_metadata(&path)
                .is_ok_and(|file| file.uid() == ROOT_USER && (file.is_dir() || file.nlink() == 1));
            if needs_new_owner
                && let Err(error) = lchown(&path, Some(owner.uid()), Some(owner.gid()))
                && error.kind() != io::ErrorKind::PermissionDenied
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Removes the files of a node that was never started, ignoring errors.
    pub fn clear(&self) {
        self.remove_data();
        let _ = self.remove(super::RESTORING);
        let _ = fs::remove_dir(&self.path); // Fails if the directory contains other files.
    }

    /// Removes the databases of all groups and the files that identify the node, ignoring errors.
    pub(super) fn remove_data(&self) {
        for files in GroupFiles::all(self, GROUPS_MAX) {
            for name in [LOG, STATE, INSTALLING] {
                for suffix in ["", "-wal", "-journal"] {
                    let _ = files.remove(&format!("{name}{suffix}"));
                }
            }
            let _ = files.remove(trailer::RECEIVED);
        }
        let _ = fs::remove_dir_all(self.path.join(segments::DIRECTORY));
        let _ = self.remove(MARK);
        let _ = self.remove(GENERATION);
        let _ = self.remove(super::WITNESSED);
        let _ = self.remove(super::RESTORED_FROM);
        let _ = fs::remove_file(self.generation_file());
        let _ = fs::remove_file(&self.id_file);
    }

    /// Remembers which files are open, for [`Directory::check`].
    ///
    /// # Errors
    /// A file is missing.
    pub fn record_open_files(&self) -> io::Result<()> {
        let files = fs::read_dir(&self.path)?.flatten().filter_map(|file| file.file_name().into_string().ok());
        let mut inodes = BTreeMap::new();
        for name in files.filter(|name| is_state(name)).chain([LOG, MARK].map(str::to_owned)) {
            inodes.insert(name.clone(), self.inode(&name)?);
        }
        *self.open_inodes.lock().expect("no holder panics") = Some(inodes);
        Ok(())
    }

    /// Checks that the open files have not been removed or replaced. Writes to a removed file are lost on exit.
    ///
    /// # Errors
    /// A file was removed or replaced.
    pub fn check(&self) -> Result<(), StorageError> {
        let open_inodes = self.open_inodes.lock().expect("no holder panics");
        for (name, inode) in open_inodes.iter().flatten() {
            match self.inode(name) {
                Ok(now) if now == *inode => {}
                Ok(_) => return Err(StorageError::Replaced(format!("this node has another {name} open"))),
                Err(error) => return Err(StorageError::Replaced(format!("{name}: {error}"))),
            }
            if name != MARK && self.has_lost_wal(name) {
                return Err(StorageError::Replaced(format!("{name}-wal was deleted")));
            }
        }
        Ok(())
    }

    /// Returns whether someone deleted the write-ahead log while we have it open. SQLite closes it before deleting it.
    fn has_lost_wal(&self, database: &str) -> bool {
        let name = format!("{database}-wal");
        let wal = self.path.join(&name);
        let open = || system::files_of(std::process::id(), |open| open == name);
        !wal.exists() && open().iter().any(|(path, file)| *path == wal && file.nlink() == 0)
    }

    fn inode(&self, name: &str) -> io::Result<Inode> {
        fs::metadata(self.path.join(name)).map(|file| (file.dev(), file.ino()))
    }

    fn generation_file(&self) -> PathBuf {
        self.id_file.with_extension(GENERATION)
    }

    /// Returns whether `error` means that no file can be created next to the directory, as in a read-only root.
    fn is_parent_read_only(&self, error: &io::Error) -> bool {
        matches!(error.kind(), io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied)
            && !self.id_file.exists()
    }

    /// Opens a file for reading. A state database stays open, and we reuse its descriptor unless the file was replaced.
    fn open_for_reading(&self, name: &str) -> io::Result<Arc<fs::File>> {
        let path = self.path.join(name);
        if !name.ends_with(STATE) {
            return fs::File::open(path).map(Arc::new);
        }
        let mut databases = self.databases.lock().expect("no holder panics");
        if let Some(file) = databases.get(name)
            && file.metadata()?.ino() == fs::metadata(&path)?.ino()
        {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(fs::File::open(path)?);
        databases.insert(name.to_owned(), Arc::clone(&file));
        Ok(file)
    }

    /// Closes a database that was removed or replaced, so that the file system can free its space.
    fn close(&self, name: &str) {
        self.databases.lock().expect("no holder panics").remove(name);
    }

    /// Syncs the directory of a file, which makes its creation, renaming or removal durable.
    fn sync_directory_of(&self, name: &str) -> io::Result<()> {
        flush::all(&fs::File::open(self.path.join(name).parent().unwrap_or(&self.path))?)
    }

    fn with_segments(&self, conn: Connection) -> rusqlite::Result<Connection> {
        segments::attach(&conn, self.directory()).map(|()| conn)
    }
}

impl Files for Directory {
    fn directory(&self) -> Arc<dyn Files> {
        Arc::new(self.clone())
    }

    fn connect_frozen(&self, name: &str) -> Result<Connection, StorageError> {
        // SQLite only accepts `immutable` in a URI, so we percent-encode the whole path.
        let escape = |byte: &u8| format!("%{byte:02x}");
        let path: String = self.path.join(name).as_os_str().as_encoded_bytes().iter().map(escape).collect();
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let conn = Connection::open_with_flags(format!("file:{path}?immutable=1"), flags);
        conn.and_then(|conn| self.with_segments(conn)).map_err(StorageError::sqlite(STATE))
    }

    fn connect(&self, name: &str) -> Result<Connection, StorageError> {
        let path = self.path.join(name);
        // Without permission to write, SQLite would open the file as read-only and fail at the first write.
        match fs::OpenOptions::new().read(true).write(true).open(&path) {
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(source) => return Err(StorageError::Io { file: "data directory", source }),
        }
        let conn = open_database(&path).and_then(|conn| self.with_segments(conn));
        conn.map_err(|source| StorageError::Sqlite { file: "data directory", source })
    }

    fn checkpoint_in_background(&self, name: &str) -> Result<(), StorageError> {
        // `connect` and `sync` close a descriptor, which would release the lock of the other connection.
        let Ok(file) = self.open_for_reading(name) else { return Ok(()) };
        // The first read opens the write-ahead log.
        let conn = open_database(&self.path.join(name)).and_then(|conn| {
            conn.execute_batch("select 1 from sqlite_schema limit 0")?;
            set_synchronous(&conn, "FULL")?;
            Ok(conn)
        });
        match conn {
            Ok(conn) => checkpoint_concurrently(&conn, || flush::data(&file)),
            // We are out of descriptors, or the schema is corrupt. Neither affects the connection that is already open.
            Err(_) => Ok(()),
        }
    }

    fn mark(&self) -> Result<Box<dyn MarkFile>, StorageError> {
        Ok(Box::new(FileMark::open(&self.path.join(MARK))?))
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        match fs::metadata(self.path.join(name)) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn read_at(&self, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let file = self.open_for_reading(name)?;
        let (mut bytes, mut filled) = (vec![0; bytes_max], 0);
        while filled < bytes_max {
            match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
                0 => break,
                n => filled += n,
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    fn pause(&self) {
        std::thread::sleep(std::time::Duration::from_secs(1));
    }

    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(self.path.join(name))?;
        file.write_all_at(bytes, offset)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        flush::all(&fs::File::open(self.path.join(name))?)
    }

    fn create(&self, name: &str) -> io::Result<()> {
        if let Some((directory, _)) = name.split_once('/') {
            fs::create_dir_all(self.path.join(directory))?;
            // An earlier process may have created the directory, and ended before this step.
            self.sync_directory_of(directory)?;
        }
        fs::File::create(self.path.join(name))?;
        self.sync_directory_of(name)
    }

    fn write_durably(&self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let mut file = fs::OpenOptions::new().write(true).open(self.path.join(name))?;
        file.seek(SeekFrom::Start(offset))?;
        let mut slices = Vec::from_iter(parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)));
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            match file.write_vectored(rest)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut rest, written),
            }
        }
        flush::data(&file)
    }

    fn truncate(&self, name: &str, bytes: u64) -> io::Result<()> {
        fs::OpenOptions::new().write(true).open(self.path.join(name))?.set_len(bytes)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        match fs::read_dir(self.path.join(directory)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            files => files?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect(),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut open_inodes = self.open_inodes.lock().expect("no holder panics");
        fs::rename(self.path.join(from), self.path.join(to))?;
        self.close(from);
        self.close(to);
        // The node has discarded its data. Disable `check`, so that the node exits for that reason and starts over.
        if from == MARK {
            *open_inodes = None;
        }
        if let Some(open_inodes) = &mut *open_inodes {
            open_inodes.remove(from);
            if is_state(to) {
                open_inodes.insert(to.to_owned(), self.inode(to)?);
            }
        }
        self.sync_directory_of(to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if let Some(open_inodes) = &mut *self.open_inodes.lock().expect("no holder panics") {
            open_inodes.remove(name);
        }
        self.close(name);
        match fs::remove_file(self.path.join(name)) {
            Ok(()) => self.sync_directory_of(name),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(e) => Err(e),
        }
    }

    fn storage_id(&self) -> io::Result<Option<String>> {
        match fs::read_to_string(&self.id_file) {
            Ok(id) => Ok(Some(id.trim().to_owned())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn set_storage_id(&self, storage_id: &str) -> io::Result<()> {
        // Write a temporary file and rename it, so that a crash cannot leave a partial id.
        let mut next = self.id_file.clone().into_os_string();
        next.push(".next");
        let mut file = match fs::File::create(&next) {
            Err(error) if self.is_parent_read_only(&error) => {
                let id_file = self.id_file.display();
                warn!("{id_file}: {error}; the node will not notice if its data directory is replaced by an old copy");
                return Ok(());
            }
            file => file?,
        };
        file.write_all(format!("{storage_id}\n").as_bytes())?;
        flush::all(&file)?;
        fs::rename(&next, &self.id_file)?;
        flush::all(&fs::File::open(self.id_file.parent().unwrap_or(Path::new("/")))?)
    }

    fn last_generation(&self) -> io::Result<Vec<u8>> {
        match fs::read(self.generation_file()) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read,
        }
    }

    fn set_last_generation(&self, record: &[u8]) -> io::Result<()> {
        // Overwrite in place, so that being killed here cannot leave an empty file.
        let mut file =
            match fs::OpenOptions::new().write(true).create(true).truncate(false).open(self.generation_file()) {
                Err(error) if self.is_parent_read_only(&error) => return Ok(()),
                file => file?,
            };
        file.write_all(record)?;
        file.set_len(record.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sqlite::prepare;

    #[test]
    fn every_connection_flushes_the_drive() {
        let directory = tempfile::tempdir().unwrap();
        let conn = Directory::open(&directory.path().join("data")).unwrap().connect(LOG).unwrap();
        let flags =
            || ["fullfsync", "checkpoint_fullfsync"].map(|flag| conn.pragma_query_value(None, flag, |row| row.get(0)));
        assert_eq!(flags(), [Ok(true), Ok(true)]);
        prepare(&conn, LOG, "FULL").unwrap();
        assert_eq!(flags(), [Ok(true), Ok(true)]);
    }

    /// The caller must discover the damage itself, so that it knows which file is damaged.
    #[test]
    fn connecting_does_not_read_the_file() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(LOG), [0xff; 4096]).unwrap();
        Directory::open(directory.path()).unwrap().connect(LOG).unwrap();
    }
}
