//! The rows of `payloads` that refer to a segment instead of having the bytes.
//!
//! The table `segment_uses` has a row for each segment that the database refers to. It changes in the same transaction
//! as the references, so a start learns the database's claims without reading them all.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use bytes::Bytes;
use raftdeck_jobs::{Job, JobId, limits::PAYLOAD_ROW_BYTES_MIN};
use raftdeck_raft::Index;
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection, Row, ffi},
};

use super::{MOVED_BYTES_MAX, Place, Segments};
use crate::storage::{
    Record, STATE,
    error::StorageError,
    jobs::payloads::{self, Layout},
    transaction::{Database, Transaction},
};

pub(crate) const USES: &str = "segment_uses";

/// The first byte of a row that refers to a segment. The payload's form and its place follow.
const REFERENCE: u8 = 0xC4;

/// The size of such a row. SQLite knows a row's size without reading it, so queries use this to pass over the others.
pub(crate) const REFERENCE_BYTES: usize = 2 + Place::BYTES;

/// How many references are in memory at a time.
const BATCH: usize = 1_000;

/// We find a payload in its entry by this many of its first bytes, and give up after some false matches.
const PREFIX_BYTES: usize = 32;
const MATCHES_MAX: usize = 8;

/// A log entry that has created jobs.
#[derive(Clone, Debug)]
pub struct Source {
    pub index: Index,
    pub command: Bytes,
    pub jobs: Range<JobId>,
}

/// A row that refers to a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reference {
    pub(crate) job: i64,
    digest: i64,
    /// Whether the bytes are compressed: see [`payloads`].
    form: u8,
    pub(crate) place: Place,
}

/// Returns the form and the place in a row. `None` if the row is no reference, or is corrupt.
pub(crate) fn decode(bytes: &[u8]) -> Option<(u8, Place)> {
    let [REFERENCE, form, place @ ..] = bytes else { return None };
    Some((*form, Place::decode(place)?))
}

/// Finds the payloads of new jobs in the segments, and claims them.
pub(crate) fn locate(segments: &Segments, jobs: &[Arc<Job>], sources: &[Source]) -> Vec<Reference> {
    if sources.is_empty() {
        return Vec::new();
    }
    let bytes_min = segments.limits().referred_bytes_min.max(PAYLOAD_ROW_BYTES_MIN);
    let long: BTreeMap<JobId, &Job> =
        jobs.iter().filter(|job| job.payload.stored().len() >= bytes_min).map(|job| (job.id, &**job)).collect();
    let mut references = Vec::new();
    for Source { index, command, jobs } in sources {
        let mut jobs = long.range(jobs.clone()).peekable();
        if jobs.peek().is_none() {
            continue;
        }
        let Some(entry) = segments.refer_to(*index) else { continue };
        assert_eq!(entry.length as usize, command.len(), "the log has another entry {index} than was applied");
        // The payloads are in the order of their jobs. One that a schedule has supplied is not in the entry.
        let mut searched = 0;
        for (id, job) in jobs {
            let payload = job.payload.stored();
            let rest = &command[searched..];
            let mut matches = memchr::memmem::find_iter(rest, &payload[..PREFIX_BYTES]).take(MATCHES_MAX);
            let Some(at) = matches.find(|at| rest[*at..].starts_with(payload)) else { continue };
            references.push(Reference {
                job: id.0.cast_signed(),
                digest: job.payload_digest.cast_signed(),
                form: payloads::form(&job.payload),
                place: entry.part((searched + at) as u64, payload.len() as u64),
            });
            searched += at + payload.len();
        }
    }
    references
}

/// Stores the references of new jobs, so that writing these jobs finds their payloads stored.
pub(crate) fn insert(tx: &Transaction<'_>, references: &[Reference]) -> rusqlite::Result<()> {
    if references.is_empty() {
        return Ok(());
    }
    if !tx.has_table(USES)? {
        payloads::allow_pieces(tx)?; // A salvage expects that table before all others that a write creates.
        tx.execute_batch(
            "create table segment_uses (
                 segment integer primary key, bytes integer not null, first_job integer not null,
                 last_job integer not null, crc integer not null
             ) strict",
        )?;
    }
    let row = |new: &Reference| (new.job, new.digest, [&[REFERENCE, new.form], &new.place.encode()[..]].concat());
    tx.execute_each("insert or replace into payloads values (?, ?, ?)", references.iter().map(row))?;
    for added in references.chunk_by(|one, next| one.place.segment == next.place.segment) {
        let Reference { job, place, .. } = added[0];
        let unused = Use { segment: place.segment, bytes: 0, first_job: job, last_job: job };
        let mut used = Use::read(tx, place.segment)?.unwrap_or(unused);
        for reference in added {
            used.bytes += u64::from(reference.place.length);
            used.first_job = used.first_job.min(reference.job);
            used.last_job = used.last_job.max(reference.job);
        }
        used.write(tx)?;
    }
    Ok(())
}

/// Runs `delete`, which deletes the payloads of these jobs, and takes their references out of the counts.
pub(crate) fn release(
    tx: &Transaction<'_>,
    jobs: &[RangeInclusive<i64>],
    delete: impl FnOnce() -> rusqlite::Result<()>,
) -> rusqlite::Result<()> {
    let mut released: BTreeMap<u64, u64> = BTreeMap::new();
    if !jobs.is_empty() && tx.has_table(USES)? {
        for jobs in jobs {
            for Reference { place, .. } in select(tx, jobs.clone(), "asc", usize::MAX)?.references {
                *released.entry(place.segment).or_default() += u64::from(place.length);
            }
        }
    }
    delete()?;
    for (segment, bytes) in released {
        match Use::read(tx, segment)? {
            Some(used) if used.bytes > bytes => Use { bytes: used.bytes - bytes, ..used }.write(tx)?,
            // The segment may be removed next, so don't rely on the count alone.
            Some(used) => used.recount(tx)?,
            None => {}
        }
    }
    Ok(())
}

/// A row of `segment_uses`. All references to the segment belong to the jobs from the first to the last.
#[derive(Clone, Copy, Debug)]
struct Use {
    segment: u64,
    bytes: u64,
    first_job: i64,
    last_job: i64,
}

impl Use {
    fn columns(&self) -> [i64; 4] {
        [self.segment.cast_signed(), self.bytes.cast_signed(), self.first_job, self.last_job]
    }

    fn checksum(&self) -> u32 {
        crc32fast::hash(self.columns().map(i64::to_le_bytes).as_flattened())
    }

    fn from_row(row: &Row<'_>) -> rusqlite::Result<Use> {
        let (segment, bytes, first_job, last_job, crc): (i64, i64, i64, i64, u32) = row.try_into()?;
        let used = Use { segment: segment.cast_unsigned(), bytes: bytes.cast_unsigned(), first_job, last_job };
        if used.checksum() != crc {
            let why = format!("a row of {USES} does not match its checksum");
            return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), Some(why)));
        }
        Ok(used)
    }

    fn read(db: &impl Database, segment: u64) -> rusqlite::Result<Option<Use>> {
        db.first_row("select * from segment_uses where segment = ?", [segment.cast_signed()], Use::from_row)
    }

    fn write(&self, tx: &Transaction<'_>) -> rusqlite::Result<()> {
        let [segment, bytes, first_job, last_job] = self.columns();
        let row = params![segment, bytes, first_job, last_job, self.checksum()];
        tx.execute("insert or replace into segment_uses values (?, ?, ?, ?, ?)", row)
    }

    fn references(&self, db: &impl Database) -> rusqlite::Result<Vec<Reference>> {
        let mut references = select(db, self.first_job..=self.last_job, "asc", usize::MAX)?.references;
        references.retain(|reference| reference.place.segment == self.segment);
        Ok(references)
    }

    /// Counts the references again, and deletes this row if there are none.
    fn recount(self, tx: &Transaction<'_>) -> rusqlite::Result<()> {
        match self.references(tx)?.iter().map(|reference| u64::from(reference.place.length)).sum() {
            0 => tx.execute("delete from segment_uses where segment = ?", [self.segment.cast_signed()]),
            bytes => Use { bytes, ..self }.write(tx),
        }
    }
}

/// Returns the segments that a database refers to, each with the number of bytes.
pub(crate) fn uses(db: &impl Database) -> Result<BTreeMap<u64, u64>, StorageError> {
    let error = StorageError::sqlite(STATE);
    if !db.has_table(USES).map_err(&error)? {
        return Ok(BTreeMap::new());
    }
    let bytes = |row: &Row<'_>| Use::from_row(row).map(|used| (used.segment, used.bytes));
    db.with_statement("select * from segment_uses", |select| select.query_map([], bytes)?.collect()).map_err(error)
}

/// Returns how many bytes a database refers to.
pub(crate) fn total_bytes(db: &impl Database) -> rusqlite::Result<u64> {
    if !db.has_table(USES)? {
        return Ok(0);
    }
    // Unlike `sum`, this does not fail if a corrupt number overflows.
    db.value::<f64>("select total(bytes) from segment_uses").map(|bytes| bytes as u64)
}

/// Checks that the counts are those of the references.
pub(crate) fn check(conn: &Connection) -> Result<(), StorageError> {
    if !conn.has_table(USES).map_err(StorageError::sqlite(STATE))? {
        return Ok(());
    }
    let mut counted: BTreeMap<u64, u64> = BTreeMap::new();
    visit(conn, i64::MIN, |Reference { place, .. }| {
        *counted.entry(place.segment).or_default() += u64::from(place.length);
        Ok(true)
    })?;
    // Deleting a corrupt reference cannot lower its count, which only keeps the segment for longer.
    let uses = uses(conn)?;
    if counted.iter().all(|(segment, bytes)| uses.get(segment) >= Some(bytes)) {
        return Ok(());
    }
    Err(StorageError::Corrupt(format!("{STATE}: {USES} lacks references")))
}

/// The result of [`select`]. `last_job` is that of the last row examined, if there was any.
struct Selected {
    references: Vec<Reference>,
    last_job: Option<i64>,
}

/// Returns the references among the first `limit` rows of their size. `order` is `asc` or `desc`.
fn select(db: &impl Database, jobs: RangeInclusive<i64>, order: &str, limit: usize) -> rusqlite::Result<Selected> {
    let sql = format!(
        "select id, digest, bytes from payloads where id between ? and ? and length(bytes) = {REFERENCE_BYTES}
         order by id {order}"
    );
    db.with_statement(&sql, |select| {
        let mut selected = Selected { references: Vec::new(), last_job: None };
        let mut rows = select.query([*jobs.start(), *jobs.end()])?;
        for _ in 0..limit {
            let Some(row) = rows.next()? else { break };
            let job = row.get(0)?;
            selected.last_job = Some(job);
            if let Some((form, place)) = row.get_ref(2)?.as_blob().ok().and_then(decode) {
                selected.references.push(Reference { job, digest: row.get(1).unwrap_or(0), form, place });
            }
        }
        Ok(selected)
    })
}

/// Visits the references from job `first` on, until `take` returns false. `take` may change the database.
pub(crate) fn visit(
    db: &impl Database,
    first: i64,
    mut take: impl FnMut(Reference) -> Result<bool, StorageError>,
) -> Result<(), StorageError> {
    let mut next = Some(first);
    while let Some(first) = next {
        let selected = select(db, first..=i64::MAX, "asc", BATCH).map_err(StorageError::sqlite(STATE))?;
        for reference in selected.references {
            if !take(reference)? {
                return Ok(());
            }
        }
        // The rows of a corrupt page may be out of order.
        next = selected.last_job.and_then(|last| last.max(first).checked_add(1));
    }
    Ok(())
}

impl Reference {
    /// Replaces this reference by the bytes that it refers to. The caller must correct the counts.
    fn replace(&self, tx: &Transaction<'_>, layout: Layout, bytes: &[u8]) -> Result<(), StorageError> {
        payloads::store(tx, layout, (self.job, self.digest), self.form, bytes).map_err(StorageError::sqlite(STATE))
    }
}

/// Makes a copy of a database self-contained. A payload that `read` finds corrupt becomes a corrupt record.
pub(crate) fn resolve(
    tx: &Transaction<'_>,
    read: impl Fn(Place) -> Result<Vec<u8>, StorageError>,
) -> Result<(), StorageError> {
    let layout = Layout::of(tx).map_err(StorageError::sqlite(STATE))?;
    visit(tx, i64::MIN, |reference| {
        let bytes = match read(reference.place) {
            Err(error) if error.is_corruption() => Vec::new(),
            bytes => bytes?,
        };
        reference.replace(tx, layout, &bytes).map(|()| true)
    })
}

/// Makes a received database self-contained. `read` is called with the length of each payload, from the last job to
/// the first.
pub(super) fn resolve_backwards(
    tx: &Transaction<'_>,
    mut read: impl FnMut(u32) -> Result<Vec<u8>, StorageError>,
) -> Result<(), StorageError> {
    let error = StorageError::sqlite(STATE);
    let layout = Layout::of(tx).map_err(&error)?;
    let mut next = Some(i64::MAX);
    while let Some(last) = next {
        let selected = select(tx, i64::MIN..=last, "desc", BATCH).map_err(&error)?;
        for reference in selected.references {
            reference.replace(tx, layout, &read(reference.place.length)?)?;
        }
        next = selected.last_job.and_then(|first| first.min(last).checked_sub(1));
    }
    tx.execute_batch("drop table if exists segment_uses").map_err(error)
}

/// Moves the next payloads from a segment into their rows. Returns the records that cannot be read: they stay as they
/// are, because the error may pass, and otherwise a repair replaces them.
pub(crate) fn move_out(conn: &Connection, segments: &Segments) -> Result<Vec<Record>, StorageError> {
    let error = StorageError::sqlite(STATE);
    let mut corrupt = Vec::new();
    let Some(segment) = segments.next_to_leave() else { return Ok(corrupt) };
    let tx = Transaction::begin(conn).map_err(&error)?;
    let used = if tx.has_table(USES).map_err(&error)? { Use::read(&tx, segment).map_err(&error)? } else { None };
    let Some(used) = used else {
        // If we claim it all the same, the table is corrupt, and the task would be repeated without a pause.
        if segments.payloads().contains_key(&segment) {
            segments.skip(segment);
        }
        return Ok(corrupt);
    };
    let layout = Layout::of(&tx).map_err(&error)?;
    let mut examined_bytes = 0;
    for reference in used.references(&tx).map_err(&error)? {
        match reference.place.read_beside(&tx) {
            Err(error) if error.is_corruption() => corrupt.push(Record::Job(JobId(reference.job.cast_unsigned()))),
            bytes => reference.replace(&tx, layout, &bytes?)?,
        }
        examined_bytes += reference.place.length as usize;
        if examined_bytes >= MOVED_BYTES_MAX {
            break;
        }
    }
    used.recount(&tx).and_then(|()| tx.commit()).map_err(&error)?;
    if !corrupt.is_empty() {
        segments.skip(segment);
    }
    Ok(corrupt)
}
