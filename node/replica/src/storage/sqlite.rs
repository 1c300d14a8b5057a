//! Connections to SQLite: how they are configured, and how rows are read.

use std::time::Duration;

use tokio_rusqlite::rusqlite::{self, Connection, Row, ToSql, types::Value};

use super::{STATE, error::StorageError};

/// The oldest SQLite without the write-ahead-log reset bug.
const SQLITE_VERSION_MIN: i32 = 3_051_003;

/// Most memory for the pages of a state database. A node mostly reads pages that it has just written.
pub const STATE_CACHE_BYTES_MAX: u64 = 16 << 20;

/// Enough to read a database from its beginning to its end, as a start does.
const READ_CACHE_BYTES: u64 = 2 << 20;

/// The number of the mode `INCREMENTAL` of `auto_vacuum`.
const INCREMENTAL: i64 = 2;

/// Configures a new connection. `locking_mode` comes before `journal_mode`: then no shared-memory file exists,
/// and no other process, not even the `sqlite3` shell, can open the file beside the node.
pub(super) fn prepare(conn: &Connection, file: &'static str, synchronous: &str) -> Result<(), StorageError> {
    let version = rusqlite::version_number();
    assert!(version >= SQLITE_VERSION_MIN, "SQLite {version} is older than {SQLITE_VERSION_MIN}");
    let error = StorageError::sqlite(file);
    conn.busy_timeout(Duration::from_millis(200)).map_err(&error)?;
    let set = |pragma, value: &dyn ToSql| {
        conn.pragma_update_and_check(None, pragma, value, |_| Ok(())).or_else(no_row).map_err(&error)
    };
    set("locking_mode", &"EXCLUSIVE")?;
    // Only a database that has no page yet can be made one that returns free pages (`deletion`). For an older one, this
    // takes effect in its snapshots.
    if file == STATE
        && conn.query_row("pragma auto_vacuum", [], |row| row.get::<_, i64>(0)).map_err(&error)? != INCREMENTAL
    {
        set("auto_vacuum", &INCREMENTAL)?;
    }
    set("journal_mode", &"WAL")?;
    set("synchronous", &synchronous)?;
    set_cache(conn, READ_CACHE_BYTES).map_err(&error)?;
    conn.set_prepared_statement_cache_capacity(64);
    Ok(())
}

pub(super) fn set_cache(conn: &Connection, bytes: u64) -> rusqlite::Result<()> {
    conn.pragma_update(None, "cache_size", -(bytes >> 10).max(1).cast_signed())
}

/// Some pragmas answer with a row and some do not.
fn no_row(error: rusqlite::Error) -> Result<(), rusqlite::Error> {
    match error {
        rusqlite::Error::QueryReturnedNoRows => Ok(()),
        other => Err(other),
    }
}

/// Copies the write-ahead log into the state database, and returns the free space of both to the file system.
pub(super) fn checkpoint(conn: &Connection) -> Result<(), StorageError> {
    let busy: i64 =
        conn.query_row("pragma wal_checkpoint(truncate)", [], |r| r.get(0)).map_err(StorageError::sqlite(STATE))?;
    if busy == 0 { Ok(()) } else { Err(StorageError::InUse(STATE)) }
}

pub(super) fn close(conn: Connection) -> Result<(), StorageError> {
    conn.close().map_err(|(_, error)| StorageError::sqlite(STATE)(error))
}

/// Reads all rows of a query to the state database.
pub(super) fn read_with<T>(
    conn: &Connection,
    sql: &str,
    values: Vec<Value>,
    read: impl Fn(&Row<'_>) -> Result<T, StorageError>,
) -> Result<Vec<T>, StorageError> {
    let error = StorageError::sqlite(STATE);
    let mut statement = conn.prepare_cached(sql).map_err(&error)?;
    let mut rows = statement.query(rusqlite::params_from_iter(values)).map_err(&error)?;
    let mut found = Vec::new();
    while let Some(row) = rows.next().map_err(&error)? {
        found.push(read(row)?);
    }
    Ok(found)
}
