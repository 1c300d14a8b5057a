//! Receives and installs a snapshot. A snapshot is the leader's state database (see [`sealed`]), followed by the
//! payloads that it refers to (see [`trailer`]).
//!
//! ```text
//! ──chunks──> incoming.db ──checked, renamed──> installing.db ──adopted, synced──> state.db
//! ```
//!
//! During a transfer, the file `incoming` identifies the snapshot, so that a restarted node can resume it. We only use
//! a received snapshot if the checksum of the whole file is correct.
//!
//! Invariants:
//! - a crash before the last rename leaves the state database unchanged. After the rename, the database itself records
//!   that it was installed as a snapshot, and `startup` begins the log after it;
//! - a snapshot with a corrupt record is not installed.

pub mod backup;
pub mod sealed;

use raftdeck_jobs::JobId;
use raftdeck_raft::{Chunk, Index, SnapshotMeta};
use serde::{Deserialize, Serialize};
use tokio_rusqlite::rusqlite::{Connection, config::DbConfig};
use tracing::warn;

use super::{
    ASIDE, BACKUP, INSTALLING, STATE, damaged_files,
    error::StorageError,
    files::Files,
    scratch,
    segments::trailer,
    sqlite::{checkpoint, close, prepare},
    state::{self, copy::copy_rows, store::StateStore},
};
use crate::group::Machine;

/// Bytes sent at a time.
pub const CHUNK_BYTES: usize = 1 << 20;

/// Releases up to 0.3.0 made these copies to send them.
const OLD_COPIES: [&str; 2] = ["snapshot.db", "snapshot.db.next"];

/// The copy that replaces a corrupt state database. See [`rewrite`].
const REWRITTEN: &str = "rewritten.db";
/// The snapshot being received.
const INCOMING: &str = "incoming.db";
/// The file that identifies the snapshot being received.
const INCOMING_DESCRIPTOR: &str = "incoming";

/// The content of the file `incoming`. It is stored after a checksum.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct IncomingDescriptor {
    index: u64,
    checksum: u128,
    bytes: u64,
}

impl From<&SnapshotMeta> for IncomingDescriptor {
    fn from(meta: &SnapshotMeta) -> IncomingDescriptor {
        IncomingDescriptor { index: meta.start.index.0, checksum: meta.checksum, bytes: meta.bytes }
    }
}

impl IncomingDescriptor {
    fn to_bytes(&self) -> Vec<u8> {
        let body = postcard::to_vec(self).expect("three numbers can be written as bytes");
        [&crc32fast::hash(&body).to_le_bytes()[..], &body].concat()
    }
}

fn io(source: std::io::Error) -> StorageError {
    StorageError::Io { file: "snapshot", source }
}

/// Removes the copies that an earlier run was sending or installing. A partly received snapshot is kept.
pub(super) fn sweep(files: &dyn Files) -> Result<(), StorageError> {
    for name in [INSTALLING, REWRITTEN, BACKUP, ASIDE].into_iter().chain(OLD_COPIES) {
        for suffix in ["", "-journal", "-wal"] {
            files.remove(&format!("{name}{suffix}")).map_err(io)?;
        }
    }
    if !damaged_files::exists(files, INCOMING)? {
        files.remove(trailer::RECEIVED).map_err(io)?;
    }
    [INSTALLING, BACKUP].into_iter().try_for_each(|output| scratch::sweep(files, output))
}

/// Copies the state database. Runs on the database's thread, so there are no concurrent writes. Calls `serve_reads`
/// every few milliseconds to serve urgent reads.
///
/// # Errors
/// The copy cannot be made. The state database has not changed.
pub(super) fn copy_to(
    conn: &Connection,
    files: &dyn Files,
    name: &str,
    serve_reads: &dyn Fn(),
) -> Result<(), StorageError> {
    files.remove(name).map_err(io)?;
    let copied = files.connect(name).and_then(|to| {
        copy_rows(conn, &to, &[], serve_reads)?;
        close(to)
    });
    copied.inspect_err(|_| {
        let _ = files.remove(name); // If the disk is full, the log needs the space.
    })
}

/// Starts or resumes receiving a snapshot, and removes the remains of any other. Returns how many bytes are already
/// stored, in whole chunks of `chunk_bytes`.
///
/// # Errors
/// A file operation failed.
pub fn begin(files: &dyn Files, meta: &SnapshotMeta, chunk_bytes: usize) -> Result<u64, StorageError> {
    // Resume only if the file `incoming` describes this same snapshot. We read extra bytes, so that a longer file does
    // not match.
    let descriptor = IncomingDescriptor::from(meta).to_bytes();
    let is_same_snapshot = files.size(INCOMING_DESCRIPTOR).map_err(io)?.is_some()
        && files.read_at(INCOMING_DESCRIPTOR, 0, 2 * descriptor.len()).map_err(io)? == descriptor;
    if is_same_snapshot {
        let stored = trailer::size(files, INCOMING).map_err(io)?;
        // A crash may have cut the last chunk that was stored.
        let whole_chunks = stored - stored % chunk_bytes as u64;
        match stored.cmp(&meta.bytes) {
            std::cmp::Ordering::Less => return Ok(whole_chunks),
            std::cmp::Ordering::Equal => return Ok(stored),
            std::cmp::Ordering::Greater => {}
        }
    }
    remove_incoming(files)?;
    files.write_at(INCOMING_DESCRIPTOR, 0, &descriptor).and_then(|()| files.sync(INCOMING_DESCRIPTOR)).map_err(io)?;
    Ok(0)
}

/// Stores a chunk and returns the total bytes stored. Ignores the chunk if its checksum is wrong or the disk is full.
///
/// # Errors
/// The file cannot be written.
pub fn store(files: &dyn Files, chunk: &Chunk) -> Result<u64, StorageError> {
    if crc32fast::hash(&chunk.bytes) != chunk.checksum {
        return Ok(chunk.offset);
    }
    match trailer::write_at(files, INCOMING, chunk.offset, &chunk.bytes) {
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(chunk.offset),
        written => written.map(|()| chunk.offset + chunk.bytes.len() as u64).map_err(io),
    }
}

/// Returns the disk space that installing the snapshot takes on top of its `bytes`, as far as it has arrived.
pub(super) fn growth_bytes(files: &dyn Files, bytes: u64) -> Result<u64, StorageError> {
    trailer::growth_bytes(files, INCOMING, bytes).map_err(io)
}

/// Verifies a fully received snapshot and prepares it for [`put_in_place`]. Returns the state machine that it contains.
/// If the snapshot is damaged, removes it and returns `None`.
///
/// # Errors
/// A file operation failed.
pub fn make_ready(files: &dyn Files, store: &StateStore, meta: &SnapshotMeta) -> Result<Option<Machine>, StorageError> {
    let is_intact = files.size(INCOMING).map_err(io)?.is_some()
        && sealed::hash(|offset| trailer::read_at(files, INCOMING, offset, CHUNK_BYTES).map_err(io))?
            == (meta.bytes, meta.checksum);
    if !is_intact {
        remove_incoming(files)?;
        return Ok(None);
    }
    files.rename(INCOMING, INSTALLING).map_err(io)?; // Its content changes from here on.
    files.remove(INCOMING_DESCRIPTOR).map_err(io)?;
    let adopted = trailer::absorb(files, INSTALLING).and_then(|()| {
        let conn = files.connect(INSTALLING)?;
        let machine = adopt(&conn, store, meta)?;
        close(conn).map(|()| machine)
    });
    match adopted {
        Ok(machine) => files.sync(INSTALLING).map(|()| Some(machine)).map_err(io),
        Err(error) if error.is_corruption() => sweep(files).map(|()| None),
        Err(error) => Err(error),
    }
}

/// Checks the records and index of a received snapshot, marks it as this directory's, and returns its state machine.
fn adopt(conn: &Connection, store: &StateStore, meta: &SnapshotMeta) -> Result<Machine, StorageError> {
    state::store::check_records(conn)?;
    let read = state::store::read_prepared(conn)?;
    let applied = read.machine.applied();
    if Index(applied) != meta.start.index {
        let expected = meta.start.index;
        return Err(StorageError::Corrupt(format!(
            "expected a snapshot as of entry {expected}, got one as of {applied}"
        )));
    }
    state::store::adopt(conn, store.storage_id(), &meta.start)?;
    Ok(read.machine)
}

/// Replaces the state database with the snapshot that [`make_ready`] prepared. Runs on the thread of the database.
/// `conn` is connected to the new file afterwards.
///
/// # Errors
/// A file operation failed: the process must end.
pub fn put_in_place(conn: &mut Connection, files: &dyn Files) -> Result<(), StorageError> {
    replace_with(conn, files, INSTALLING)
}

/// Closes the state database, renames the file `name` over it, and reconnects.
fn replace_with(conn: &mut Connection, files: &dyn Files, name: &str) -> Result<(), StorageError> {
    let placeholder = Connection::open_in_memory().map_err(StorageError::sqlite(STATE))?;
    // Checkpoint explicitly, because closing the connection would not report a failed checkpoint. A half-checkpointed
    // database is corrupt without its write-ahead log, which we remove below.
    checkpoint(conn)?;
    close(std::mem::replace(conn, placeholder))?;
    // SQLite would apply the write-ahead log of the old database to the new one.
    for suffix in ["-wal", "-journal"] {
        files.remove(&format!("{STATE}{suffix}")).map_err(io)?;
    }
    files.rename(name, STATE).map_err(io)?;
    *conn = files.connect(STATE)?;
    prepare(conn, STATE, "FULL")
}

/// Replaces a corrupt state database with a [copy](super::state::copy) of its rows. Returns false if none can be made.
pub(super) fn rewrite(conn: &mut Connection, files: &dyn Files, live: &[(JobId, u64)]) -> Result<bool, StorageError> {
    let copied = files.connect(REWRITTEN).and_then(|copy| {
        copy_rows(conn, &copy, live, &|| ())?;
        close(copy)?;
        files.sync(REWRITTEN).map_err(io)
    });
    if let Err(error) = copied {
        warn!("cannot rewrite the corrupt state database: {error}");
        return damaged_files::remove(files, REWRITTEN).map(|()| false);
    }
    replace_with(conn, files, REWRITTEN).map(|()| true)
}

/// Replaces the state database with an empty one, and removes its snapshots. Runs on the thread of the database.
///
/// # Errors
/// A file operation failed: the process must end.
pub fn install_empty(conn: &mut Connection, files: &dyn Files) -> Result<(), StorageError> {
    sweep(files)?;
    remove_incoming(files)?;
    // Skip the checkpoint on close, which would need disk space.
    let error = StorageError::sqlite(STATE);
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).map_err(&error)?;
    close(std::mem::replace(conn, Connection::open_in_memory().map_err(&error)?))?;
    // An empty file is a valid database, and SQLite ignores any write-ahead log next to it.
    files.write_at(INSTALLING, 0, &[]).and_then(|()| files.sync(INSTALLING)).map_err(io)?;
    files.rename(INSTALLING, STATE).and_then(|()| files.remove(&format!("{STATE}-wal"))).map_err(io)?;
    *conn = files.connect(STATE)?;
    state::store::read(conn)?;
    checkpoint(conn)
}

pub(super) fn remove_incoming(files: &dyn Files) -> Result<(), StorageError> {
    [INCOMING, trailer::RECEIVED, INCOMING_DESCRIPTOR].into_iter().try_for_each(|name| files.remove(name)).map_err(io)
}
