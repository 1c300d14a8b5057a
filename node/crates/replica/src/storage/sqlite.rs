//! Configures SQLite connections, and provides helpers to read and write rows.

use std::{io, ops::RangeInclusive, sync::LazyLock, time::Duration};

use raftdeck_shared::system::flush;
use tokio_rusqlite::rusqlite::{self, Connection, Row, ToSql, types::Value};

use super::{
    STATE,
    error::StorageError,
    segments::references,
    transaction::{Database, Transaction},
};

/// The oldest SQLite without the write-ahead-log reset bug.
const SQLITE_VERSION_MIN: i32 = 3_051_003;

/// Maximum page cache of a state database. A node mostly reads pages that it has just written.
pub const STATE_CACHE_BYTES_MAX: u64 = 16 << 20;

/// Enough page cache to read a database sequentially, as startup does.
const READ_CACHE_BYTES: u64 = 2 << 20;

/// SQLite checkpoints a state database when its write-ahead log has this many pages. This is a fifth of SQLite's
/// default, because log commits wait behind the flush, and every group has its own database.
const STATE_CHECKPOINT_PAGES: i64 = 200;

/// The same for the log. A checkpoint costs three flushes, so several batches of large payloads must share one.
const LOG_CHECKPOINT_PAGES: i64 = 500;

/// A write-ahead log larger than this is truncated after its next checkpoint. A smaller one is reused, which is faster.
const WAL_BYTES_KEPT: i64 = 32 << 20;

/// The value of `auto_vacuum = INCREMENTAL`.
const INCREMENTAL: i64 = 2;

/// Configures a new connection.
pub(super) fn prepare(conn: &Connection, file: &'static str, synchronous: &str) -> Result<(), StorageError> {
    let version = rusqlite::version_number();
    assert!(version >= SQLITE_VERSION_MIN, "SQLite {version} is older than {SQLITE_VERSION_MIN}");
    let error = StorageError::sqlite(file);
    conn.busy_timeout(Duration::from_millis(200)).map_err(&error)?;
    let set = |pragma, value: &dyn ToSql| {
        conn.pragma_update_and_check(None, pragma, value, |_| Ok(())).or_else(ignore_no_rows).map_err(&error)
    };
    // A state database must allow the second connection that `checkpoint_concurrently` uses.
    if file != STATE {
        set("locking_mode", &"EXCLUSIVE")?;
    }
    // The next two settings write to a new database, so this one comes first.
    set_synchronous(conn, synchronous).map_err(&error)?;
    // Enable returning free pages (see `deletion`). This only works on a database without any pages. An older database
    // ignores it, and reuses its free pages for new jobs.
    if conn.query_row("pragma auto_vacuum", [], |row| row.get::<_, i64>(0)).map_err(&error)? != INCREMENTAL {
        set("auto_vacuum", &INCREMENTAL)?;
    }
    set("journal_mode", &"WAL")?;
    set("wal_autocheckpoint", &if file == STATE { STATE_CHECKPOINT_PAGES } else { LOG_CHECKPOINT_PAGES })?;
    if file == STATE {
        set("journal_size_limit", &WAL_BYTES_KEPT)?;
        // Snapshots and backups contain raw pages, so deleted rows must be erased from pages that are still in use.
        set("secure_delete", &"FAST")?;
    }
    set_cache(conn, READ_CACHE_BYTES).map_err(&error)?;
    conn.set_prepared_statement_cache_capacity(128);
    Ok(())
}

/// Sets when SQLite flushes. In a node of a demo, it never does.
pub(super) fn set_synchronous(conn: &Connection, level: &str) -> rusqlite::Result<()> {
    let level = if flush::is_skipped() { "OFF" } else { level };
    conn.execute_batch(&["pragma synchronous = ", level].concat())
}

/// The version of SQLite in this program and its compile options, separated by spaces.
pub static SQLITE_BUILD: LazyLock<String> = LazyLock::new(|| describe_build().unwrap_or_default());

fn describe_build() -> rusqlite::Result<String> {
    let sql = "select sqlite_version() || ' ' || group_concat(compile_options, ' ') from pragma_compile_options";
    let mut build: String = Connection::open_in_memory()?.value(sql)?;
    // SQLite does not list this option. Cargo gives the same variable to the build of SQLite and to this crate.
    if option_env!("LIBSQLITE3_FLAGS").is_some_and(|flags| flags.contains("-DHAVE_FDATASYNC=1")) {
        build += " HAVE_FDATASYNC";
    }
    Ok(build)
}

/// The size of a database once its write-ahead log is checkpointed. Payloads in segments are included.
#[derive(Clone, Copy, Debug, Default)]
pub struct DatabaseSize {
    pub file_bytes: u64,
    /// Without the free pages.
    pub used_bytes: u64,
}

impl DatabaseSize {
    pub(super) fn of(db: &impl Database) -> rusqlite::Result<DatabaseSize> {
        let number = |pragma: &str| db.value::<u32>(pragma).map(u64::from);
        let page_bytes = number("pragma page_size")?;
        let pages = number("pragma page_count")?;
        let used_pages = pages.saturating_sub(number("pragma freelist_count")?);
        let referred_bytes = references::total_bytes(db)?;
        Ok(DatabaseSize {
            file_bytes: referred_bytes.saturating_add(pages * page_bytes),
            used_bytes: referred_bytes.saturating_add(used_pages * page_bytes),
        })
    }
}

/// Sets the size of the page cache. SQLite takes a negative value as a size in KiB.
pub(super) fn set_cache(conn: &Connection, bytes: u64) -> rusqlite::Result<()> {
    conn.pragma_update(None, "cache_size", -(bytes >> 10).max(1).cast_signed())
}

/// Ignores the "no rows" error, because only some pragmas return a row.
fn ignore_no_rows(error: rusqlite::Error) -> Result<(), rusqlite::Error> {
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

/// Checkpoints a state database while another connection writes to it. Each pass copies what was written during the
/// previous pass, until little is left or the passes stop gaining on the writer.
///
/// SQLite only flushes the file once it has copied everything. We call `flush` after each pass, or the writer's next
/// checkpoint would have to flush all passes.
pub(super) fn checkpoint_concurrently(
    conn: &Connection,
    flush: impl Fn() -> io::Result<()>,
) -> Result<(), StorageError> {
    let mut pages_before = 0;
    let mut pages_of_last_pass = i64::MAX;
    loop {
        let pages = conn.query_row("pragma wal_checkpoint(passive)", [], |row| row.get(2));
        let pages: i64 = pages.map_err(StorageError::sqlite(STATE))?;
        flush().map_err(StorageError::io(STATE))?;
        let pages_of_pass = pages - pages_before;
        if pages_of_pass <= STATE_CHECKPOINT_PAGES || pages_of_pass > pages_of_last_pass / 2 {
            return Ok(());
        }
        pages_before = pages;
        pages_of_last_pass = pages_of_pass;
    }
}

/// Turns SQLite's automatic checkpoints on or off. While they are off, the state database file is frozen.
pub(super) fn set_checkpoints(conn: &Connection, is_on: bool) -> Result<(), StorageError> {
    let pages = if is_on { STATE_CHECKPOINT_PAGES } else { 0 };
    conn.pragma_update_and_check(None, "wal_autocheckpoint", pages, |_| Ok(())).map_err(StorageError::sqlite(STATE))
}

pub(super) fn is_frozen(conn: &Connection) -> Result<bool, StorageError> {
    let pages = conn.pragma_query_value(None, "wal_autocheckpoint", |row| row.get::<_, i64>(0));
    Ok(pages.map_err(StorageError::sqlite(STATE))? == 0)
}

/// Drops the page cache, so that the next reads go to the file.
pub(super) fn drop_cache(conn: &Connection) -> Result<(), StorageError> {
    conn.execute_batch("pragma shrink_memory").map_err(StorageError::sqlite(STATE))
}

pub(super) fn close(conn: Connection) -> Result<(), StorageError> {
    conn.close().map_err(|(_, error)| StorageError::sqlite(STATE)(error))
}

/// Returns up to `pages` free pages to the file system.
pub(super) fn vacuum(tx: &Transaction<'_>, pages: i64) -> rusqlite::Result<()> {
    tx.with_statement(&format!("pragma incremental_vacuum({pages})"), |vacuum| {
        let mut pages = vacuum.query([])?;
        // Each row that is read frees a page.
        while pages.next()?.is_some() {}
        Ok(())
    })
}

/// Reads all rows of a query on the state database. An error from `read` does not fail the enclosing transaction.
pub(super) fn read_rows<T>(
    db: &impl Database,
    sql: &str,
    values: Vec<Value>,
    mut read: impl FnMut(&Row<'_>) -> Result<T, StorageError>,
) -> Result<Vec<T>, StorageError> {
    let records = db.with_statement(sql, |select| {
        select.query_map(rusqlite::params_from_iter(values), |row| Ok(read(row)))?.collect()
    });
    records.map_err(StorageError::sqlite(STATE))?
}

/// Borrows a blob column of the state database.
pub(super) fn blob<'a>(row: &'a Row<'_>, column: usize) -> Result<&'a [u8], StorageError> {
    let value = row.get_ref(column).map_err(StorageError::sqlite(STATE))?;
    value.as_blob().map_err(|error| StorageError::Corrupt(format!("{STATE}: {error}")))
}

/// Deletes rows by id, with one statement for each run of consecutive ids.
pub(super) fn delete_rows(tx: &Transaction<'_>, table: &str, ids: Vec<i64>) -> rusqlite::Result<()> {
    delete_ranges(tx, table, &runs(ids))
}

/// Groups ids into runs of consecutive ones.
pub(super) fn runs(mut ids: Vec<i64>) -> Vec<RangeInclusive<i64>> {
    ids.sort_unstable();
    ids.chunk_by(|one, next| next.abs_diff(*one) <= 1).map(|run| run[0]..=run[run.len() - 1]).collect()
}

pub(super) fn delete_ranges(tx: &Transaction<'_>, table: &str, ids: &[RangeInclusive<i64>]) -> rusqlite::Result<()> {
    if ids.is_empty() {
        return Ok(());
    }
    let bounds = ids.iter().map(|range| [*range.start(), *range.end()]);
    tx.execute_each(&format!("delete from {table} where rowid between ? and ?"), bounds)
}

/// Inserts or replaces rows of a table in batches.
pub(super) struct Inserts<'a> {
    tx: &'a Transaction<'a>,
    table: &'static str,
    /// The column values of the buffered rows.
    values: Vec<Value>,
    rows: usize,
    bytes: usize,
}

impl<'a> Inserts<'a> {
    /// Rows per full batch. A partial batch is written row by row, so each table only needs two prepared statements.
    const ROWS: usize = 32;

    /// Maximum size of a batch. Large rows gain nothing from batching, and would bloat the statement journal in memory.
    const BYTES_MAX: usize = 32 << 10;

    pub(super) fn new(tx: &'a Transaction<'a>, table: &'static str) -> Inserts<'a> {
        Inserts { tx, table, values: Vec::new(), rows: 0, bytes: 0 }
    }

    /// Buffers a row, and writes the batch if it is full.
    pub(super) fn add<const COLUMNS: usize>(&mut self, row: [Value; COLUMNS]) -> rusqlite::Result<()> {
        self.bytes +=
            row.iter().map(|value| if let Value::Blob(bytes) = value { bytes.len() } else { 8 }).sum::<usize>();
        self.values.extend(row);
        self.rows += 1;
        if self.rows == Self::ROWS || self.bytes > Self::BYTES_MAX { self.write() } else { Ok(()) }
    }

    /// Writes the remaining rows.
    pub(super) fn finish(mut self) -> rusqlite::Result<()> {
        if self.rows > 0 { self.write() } else { Ok(()) }
    }

    /// Writes the buffered rows: a full batch with one statement, and a partial batch row by row.
    fn write(&mut self) -> rusqlite::Result<()> {
        let columns = self.values.len() / self.rows;
        let rows = if self.rows == Self::ROWS { self.rows } else { 1 };
        let placeholders = vec![format!("({})", vec!["?"; columns].join(",")); rows].join(",");
        let sql = format!("insert or replace into {} values {placeholders}", self.table);
        self.tx.execute_each(&sql, self.values.chunks(columns * rows).map(rusqlite::params_from_iter))?;
        self.values.clear();
        self.rows = 0;
        self.bytes = 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_between_the_deleted_ones_stay() {
        let conn = Connection::open_in_memory().unwrap();
        conn.execute_batch("create table t (id integer primary key)").unwrap();
        Transaction::run(&conn, |tx| tx.execute_each("insert into t values (?)", (1..=9).map(|id| [id]))).unwrap();
        Transaction::run(&conn, |tx| delete_rows(tx, "t", vec![8, 3, 1, 2, 2, 5, 7, 11])).unwrap();
        let left: String = conn.query_row("select group_concat(id) from t", [], |row| row.get(0)).unwrap();
        assert_eq!(left, "4,6,9");
    }
}
