//! Corrupts a state database.
//!
//! A simulated database is so small that nearly all of it is in the write-ahead log, whose frames have checksums. In a
//! real database, most data is in pages without checksums. To be realistic, we checkpoint before we corrupt the
//! database of a node that is down.

use raftdeck_jobs::RESULT_TABLE;
use raftdeck_replica::storage::{STATE, segments};
use rand::{Rng, RngExt as _, seq::IteratorRandom as _};
use tokio_rusqlite::rusqlite::{self, Connection, OptionalExtension as _};

use super::{segments::place_in, vfs::Drive};

/// Flips a bit in a random non-zero byte. Zero bytes are skipped because they are usually a page's free space.
pub(crate) fn flip_used_bit(drive: &Drive, rng: &mut impl Rng) {
    // The checkpoint may fail if the disk is full or already corrupt. We go on without it.
    let _ = after_checkpoint(drive, |_| Ok(()));
    let bytes = drive.save().remove(STATE).unwrap_or_default();
    if let Some(byte) = (0..bytes.len()).filter(|byte| bytes[*byte] != 0).choose(rng) {
        drive.flip(STATE, byte, rng.random_range(0..8));
    }
}

/// Corrupts the root page of the `finished` table by giving it an invalid page type.
pub(crate) fn break_finished_jobs(drive: &Drive) {
    if let Ok(byte) = after_checkpoint(drive, first_byte_of_finished) {
        drive.flip(STATE, byte as usize, 7);
    }
}

/// Like [`break_finished_jobs`], but through the connection of a running node.
pub(crate) fn break_finished_jobs_in_use(drive: &Drive, conn: &Connection) -> rusqlite::Result<()> {
    conn.execute_batch("pragma wal_checkpoint(truncate); pragma shrink_memory")?;
    drive.flip(STATE, first_byte_of_finished(conn)? as usize, 7);
    Ok(())
}

/// Returns the file offset of the `finished` table's root page. The first byte there holds the page type.
fn first_byte_of_finished(conn: &Connection) -> rusqlite::Result<u32> {
    let sql = "select (rootpage - 1) * page_size from sqlite_schema, pragma_page_size where name = 'finished'";
    conn.query_row(sql, [], |row| row.get(0))
}

/// Flips a bit in a job, through the connection of a running node. The bit is in the payload if that is stored
/// separately, and otherwise in the job's record. Returns whether the job was found.
///
/// The log stays intact. If it may share the payload's segment, the bit is in the reference to that segment.
pub(super) fn flip_job(drive: &Drive, log: &Connection, conn: &Connection, job: i64) -> rusqlite::Result<bool> {
    let oldest_of_log = log.query_row("select oldest from segment_cursor", [], |row| row.get::<_, u32>(0)).unwrap_or(0);
    let row = conn.query_row("select bytes from payloads where id = ?", [job], |row| row.get::<_, Vec<u8>>(0));
    if let Some((segment, offset, length)) = row.optional()?.and_then(|row| place_in(&row))
        && segment < oldest_of_log.into()
    {
        return Ok(drive.flip(&segments::name(segment), (offset + length - 1) as usize, 0));
    }
    for (table, column) in [("payloads", "bytes"), ("live", "record"), ("finished", "record")] {
        if flip_last_bit(conn, table, column, job)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Like [`flip_job`], for the result that is kept for the children of a job.
pub(crate) fn flip_result(conn: &Connection, parent: i64) -> rusqlite::Result<bool> {
    flip_last_bit(conn, RESULT_TABLE, "record", parent)
}

/// Flips a bit in a column of the row with this id. Returns whether the row was found.
fn flip_last_bit(conn: &Connection, table: &str, column: &str, id: i64) -> rusqlite::Result<bool> {
    let stored =
        conn.query_row(&format!("select {column} from {table} where id = ?"), [id], |row| row.get::<_, Vec<u8>>(0));
    let Some(mut bytes) = stored.optional()? else { return Ok(false) };
    *bytes.last_mut().expect("no record is empty") ^= 1;
    conn.execute(&format!("update {table} set {column} = ? where id = ?"), (bytes, id))?;
    Ok(true)
}

/// Opens the state database of a node that is down, checkpoints it, and runs `read` on it.
fn after_checkpoint<T>(drive: &Drive, read: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> rusqlite::Result<T> {
    drive.reopen();
    let read = drive.connect(STATE).and_then(|conn| {
        conn.execute_batch("pragma wal_checkpoint(truncate)")?;
        read(&conn)
    });
    drive.kill();
    read
}
