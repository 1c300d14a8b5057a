//! Stores long job payloads. Each has a row in `payloads`, and the digest in the job's record serves as its checksum.
//!
//! SQLite fills whole overflow pages with a long row, and puts the remainder in a leaf page. That page can only be
//! shared with rows that fit entirely, so a remainder of just over half a page would waste the other half. We therefore
//! cut off a large remainder and store it as small *pieces* in `payload_pieces`. That table is created once every
//! member can read it.
//!
//! A row may instead refer to a segment that has the bytes: see [`references`].

use std::ops::RangeInclusive;

use bytes::Bytes;
use raftdeck_jobs::{Job, JobId, Payload};
use tokio_rusqlite::{params, rusqlite};

use crate::storage::{
    STATE,
    error::StorageError,
    segments::references::{self, REFERENCE_BYTES},
    sqlite::{blob, delete_ranges, read_rows, runs},
    state::compression::{COMPRESSED, decompress},
    transaction::{Database, Transaction},
};

pub(crate) const PIECES: &str = "payload_pieces";

/// The first byte of a payload that is not compressed.
const PLAIN: u8 = 0;

/// The first byte of a row that has pieces. The second byte is their number.
const HAS_PIECES: u8 = 0xC3;

/// Pieces are sized so that this many fill a page.
const PIECES_PER_PAGE: usize = 6;

/// The number of row ids reserved for each job's pieces. This is part of the stored format.
pub(crate) const PIECE_IDS_PER_JOB: i64 = 8;

/// Maximum overhead of a row, on top of its bytes.
const ROW_OVERHEAD_BYTES: usize = 18;

/// Decides where the payloads of one database are cut.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    page_bytes: usize,
    has_pieces: bool,
}

impl Layout {
    pub(crate) fn of(tx: &impl Database) -> rusqlite::Result<Layout> {
        Ok(Layout { page_bytes: tx.value::<u32>("pragma page_size")? as usize, has_pieces: tx.has_table(PIECES)? })
    }

    fn piece_bytes(self) -> usize {
        self.page_bytes / PIECES_PER_PAGE - ROW_OVERHEAD_BYTES
    }

    /// Returns how many of a payload's `bytes` stay in its own row. See SQLite's file format, section 1.6.
    fn row_bytes(self, bytes: usize) -> usize {
        // SQLite keeps at least `leaf_min` bytes of a long row in the leaf. `surplus` is what is left over after that
        // and the full overflow pages.
        let leaf_min = (self.page_bytes - 12) * 32 / 255 - 23;
        let overflow_bytes = self.page_bytes - 4;
        let surplus = (bytes + ROW_OVERHEAD_BYTES).saturating_sub(leaf_min) % overflow_bytes;
        // A remainder too large for a leaf goes to one more overflow page and almost fills it, so it wastes little.
        let wastes_space = (self.piece_bytes()..self.page_bytes).contains(&(leaf_min + surplus));
        if self.has_pieces && wastes_space { bytes - surplus } else { bytes }
    }

    /// Returns the size that a reference and its payload would have as a row and pieces. A job therefore keeps its size
    /// when its payload moves. `None` if the row is no reference.
    pub(crate) fn referred_bytes(self, row: &[u8]) -> Option<u64> {
        let (_, place) = references::decode(row)?;
        let bytes = 1 + place.length as usize;
        let count_of_pieces = if self.row_bytes(bytes) < bytes { 2 } else { 0 };
        Some((bytes + count_of_pieces) as u64)
    }
}

/// An SQL expression for the row of `payloads` if it may be a reference, and otherwise null.
pub(crate) fn reference_sql() -> String {
    format!("iif(length(payloads.bytes) = {REFERENCE_BYTES}, payloads.bytes, null)")
}

/// Creates the table of pieces, which enables cutting payloads.
pub(crate) fn allow_pieces(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    if tx.has_table(PIECES)? {
        return Ok(());
    }
    tx.execute_batch("create table payload_pieces (id integer primary key, bytes blob not null) strict")
}

/// Returns the row ids of the pieces of these jobs.
pub(crate) fn piece_ids(jobs: RangeInclusive<i64>) -> RangeInclusive<i64> {
    // An id from a corrupt page may be any number.
    let first_of = |job: &i64| job.saturating_mul(PIECE_IDS_PER_JOB);
    first_of(jobs.start())..=first_of(jobs.end()).saturating_add(PIECE_IDS_PER_JOB - 1)
}

/// Returns the digest of the payload that is stored for a job, or 0 if that column is corrupt.
pub(crate) fn digest(tx: &Transaction<'_>, job: JobId) -> rusqlite::Result<Option<u64>> {
    let sql = "select digest from payloads where id = ?";
    tx.first_row(sql, [job.0.cast_signed()], |row| Ok(row.get(0).map_or(0, i64::cast_unsigned)))
}

/// Stores a job's payload, compressed if possible, and cuts off pieces if that saves space.
pub(crate) fn insert(tx: &Transaction<'_>, layout: Layout, job: &Job) -> rusqlite::Result<()> {
    assert_eq!(job.absent_bytes, 0, "job {} would lose its payload", job.id);
    // A payload may still be uncompressed if it comes from an older entry, a schedule or a stored record.
    let payload = job.payload.compressed();
    store(tx, layout, (job.id.0.cast_signed(), job.payload_digest.cast_signed()), form(&payload), payload.stored())
}

/// Returns the first byte of a stored payload.
pub(crate) fn form(payload: &Payload) -> u8 {
    if payload.is_compressed() { COMPRESSED } else { PLAIN }
}

/// Writes the row and the pieces of a payload in its stored form.
pub(crate) fn store(
    tx: &Transaction<'_>,
    layout: Layout,
    (id, digest): (i64, i64),
    form: u8,
    stored: &[u8],
) -> rusqlite::Result<()> {
    let mut bytes = [&[form], stored].concat();
    let row_bytes = layout.row_bytes(bytes.len());
    if row_bytes < bytes.len() {
        let pieces = bytes[row_bytes..].chunks(layout.piece_bytes());
        let count = pieces.len();
        assert!(count <= PIECE_IDS_PER_JOB as usize, "job {id} would lose pieces of its payload");
        tx.execute_each("insert or replace into payload_pieces values (?, ?)", piece_ids(id..=id).zip(pieces))?;
        bytes.truncate(row_bytes);
        bytes.splice(..0, [HAS_PIECES, count as u8]);
    }
    tx.execute("insert or replace into payloads values (?, ?, ?)", params![id, digest, bytes])
}

pub(crate) fn replace(tx: &Transaction<'_>, layout: Layout, job: &Job) -> rusqlite::Result<()> {
    delete(tx, vec![job.id.0.cast_signed()])?;
    insert(tx, layout, job)
}

pub(crate) fn delete(tx: &Transaction<'_>, jobs: Vec<i64>) -> rusqlite::Result<()> {
    let jobs = runs(jobs);
    references::release(tx, &jobs, || delete_ranges(tx, "payloads", &jobs))?;
    if tx.has_table(PIECES)? {
        delete_ranges(tx, PIECES, &Vec::from_iter(jobs.into_iter().map(piece_ids)))?;
    }
    Ok(())
}

/// Reads a job's payload. The caller must verify it against the digest, which also detects a missing piece.
pub(crate) fn read(db: &impl Database, job: JobId) -> Result<Option<Payload>, StorageError> {
    let id = job.0.cast_signed();
    let mut rows =
        read_rows(db, "select bytes from payloads where id = ?", vec![id.into()], |row| match blob(row, 0)? {
            [HAS_PIECES, count, first @ ..] => decode(&join(db, id, first, *count)?),
            bytes => match references::decode(bytes) {
                Some((COMPRESSED, place)) => decompress(&place.read_beside(db)?).map(Bytes::from),
                Some((_, place)) => place.read_beside(db).map(Bytes::from),
                None => decode(bytes),
            },
        })?;
    Ok(rows.pop().map(Payload::Plain))
}

/// Reassembles a payload from the part in its own row (`first`) and its `count` pieces.
fn join(db: &impl Database, job: i64, first: &[u8], count: u8) -> Result<Vec<u8>, StorageError> {
    if !db.has_table(PIECES).map_err(StorageError::sqlite(STATE))? {
        return Err(StorageError::Corrupt(format!("{STATE}: the payload of job {job} has no pieces")));
    }
    let first_id = *piece_ids(job..=job).start();
    let bounds = vec![first_id.into(), (first_id + i64::from(count)).into()];
    let mut bytes = first.to_vec();
    read_rows(db, "select bytes from payload_pieces where id >= ? and id < ? order by id", bounds, |row| {
        bytes.extend_from_slice(blob(row, 0)?);
        Ok(())
    })?;
    Ok(bytes)
}

/// Strips the format byte from a stored payload, and decompresses the payload if necessary.
fn decode(bytes: &[u8]) -> Result<Bytes, StorageError> {
    match bytes {
        [COMPRESSED, compressed @ ..] => decompress(compressed).map(Bytes::from),
        _ => Ok(Bytes::copy_from_slice(bytes.get(1..).unwrap_or_default())),
    }
}
