//! Detects a data directory that was replaced by an older copy of itself, and recognises a directory that returns.
//!
//! An old copy looks intact, but has forgotten votes and acknowledged entries. The node therefore keeps a counter, the
//! *generation*, in two files: one inside the directory and one next to it. It advances the counter at each start, and
//! once a second while its log or term changes. If the inner counter is lower than the outer one, the directory is an
//! old copy.
//!
//! Invariant: the inner file is durable before the outer file is written. A crash, a failed write or a corrupt file
//! therefore never makes a current directory look old.
//!
//! We cannot detect a copy that is restored together with the outer file, such as a snapshot of a whole machine, or a
//! copy from the last second before the node stopped. The node's peers detect those (see `witness` in the Raft core).
//!
//! A node that starts without its volume creates a second directory, the *stand-in*, on the empty mount point. The
//! outer file therefore has a record for each storage id that has been used here. Once there are two, a [`Summary`]
//! follows the records. The outer file is overwritten in place without a sync, so records must never move.

use std::io;

use raftdeck_raft::{Index, Term};

use crate::storage::{
    GENERATION, MARK,
    files::Files,
    log::mark::{DurableWatermark, LogEnd, MarkContent, MarkFile},
};

/// A record consists of the generation and a checksum over the generation and the storage id.
const RECORD_BYTES: usize = 12;

/// Summary parts are multiples of the record size, so a corrupt summary reads as records that match no storage id.
const PROMISE_BYTES: usize = 2 * RECORD_BYTES;
const FOOTER_BYTES: usize = RECORD_BYTES;

/// The generation files inside and beside the directory.
pub(crate) struct Generations {
    /// The record inside the directory; empty if there is none.
    inside: Vec<u8>,
    /// The records beside the directory, in the order in which their storage ids first appeared.
    beside: Vec<Vec<u8>>,
    summary: Option<Summary>,
}

/// What this node has *promised* its groups by voting and acknowledging entries, combined over all of its directories.
/// Updated whenever a generation advances.
struct Summary {
    /// One for each group.
    promises: Vec<Promise>,
    /// The checksum of the storage id that ran last.
    writer: u32,
}

/// The highest term of a group, and the end of its most up-to-date log, in any directory of this node.
#[derive(Clone, Copy, Default)]
pub(crate) struct Promise {
    pub(crate) term: Term,
    pub(crate) log_end: (Term, Index),
}

/// Advances the generation, so that all copies made before are recognized as old.
///
/// # Errors
/// A file cannot be read or written. The node can continue: only the newest copies are not recognized.
pub fn advance_generation(files: &dyn Files, storage_id: &str) -> io::Result<()> {
    Generations::read(files)?.advance(files, storage_id)
}

/// Advances the generation at startup, and starts a summary if another directory was here before.
pub(crate) fn record_start(files: &dyn Files, storage_id: &str, groups: usize) -> io::Result<()> {
    let mut generations = Generations::read(files)?;
    if generations.beside.iter().any(|record| decode(record, storage_id).is_none()) {
        let summary = generations.summary.get_or_insert(Summary { promises: Vec::new(), writer: 0 });
        summary.promises.resize(groups, Promise::default());
    }
    generations.advance(files, storage_id)
}

/// Adds a record for a storage id that has none, such as one from a release without generations.
pub(crate) fn remember(files: &dyn Files, storage_id: &str) -> io::Result<()> {
    let mut generations = Generations::read(files)?;
    if generations.was_here(storage_id) {
        return Ok(());
    }
    generations.beside.push(encode(0, storage_id));
    generations.write_beside(files)
}

impl Generations {
    pub(crate) fn read(files: &dyn Files) -> io::Result<Generations> {
        let inside = match files.size(GENERATION)? {
            Some(_) => files.read_at(GENERATION, 0, RECORD_BYTES)?,
            None => Vec::new(),
        };
        let file = files.last_generation()?;
        let (records, summary) = Summary::split_off(&file).unzip();
        let beside = records.unwrap_or(&file).as_chunks::<RECORD_BYTES>().0.iter().map(Vec::from).collect();
        Ok(Generations { inside, beside, summary })
    }

    /// Returns whether a directory with this storage id was here before.
    pub(crate) fn was_here(&self, storage_id: &str) -> bool {
        self.last_generation(storage_id).is_some()
    }

    /// Returns whether the directory was here before under a storage id other than `storage_id`.
    pub(crate) fn belongs_to_other(&self, storage_id: &str) -> bool {
        self.beside.contains(&self.inside) && decode(&self.inside, storage_id).is_none()
    }

    /// Returns whether the directory with this storage id is an older copy of one that was here before.
    pub(crate) fn is_old_copy(&self, storage_id: &str) -> bool {
        let Some(beside) = self.last_generation(storage_id) else { return false };
        match decode(&self.inside, storage_id) {
            Some(inside) => inside < beside,
            // The inner record is missing or corrupt. A directory that was away must prove that it is current.
            None => beside > 0 && self.missed_promises(storage_id).is_some(),
        }
    }

    /// Returns each group's promise if another directory has run more recently than the one with this storage id.
    pub(crate) fn missed_promises(&self, storage_id: &str) -> Option<&[Promise]> {
        let summary = self.summary.as_ref()?;
        let was_away = self.was_here(storage_id) && summary.writer != crc32fast::hash(storage_id.as_bytes());
        was_away.then_some(&summary.promises)
    }

    /// Returns the generation that the outer file records for a storage id.
    fn last_generation(&self, storage_id: &str) -> Option<u64> {
        self.beside.iter().find_map(|record| decode(record, storage_id))
    }

    /// Increments the generation, first inside the directory and then beside it. Also updates the summary, if there is
    /// one.
    fn advance(mut self, files: &dyn Files, storage_id: &str) -> io::Result<()> {
        let newest = decode(&self.inside, storage_id).max(self.last_generation(storage_id));
        let record = encode(newest.unwrap_or(0) + 1, storage_id);
        files.write_at(GENERATION, 0, &record)?;
        files.sync(GENERATION)?;
        match self.beside.iter_mut().find(|record| decode(record, storage_id).is_some()) {
            Some(own) => *own = record,
            None => self.beside.push(record),
        }
        if let Some(summary) = &mut self.summary {
            let ends = read_mark(files, summary.promises.len())?;
            for (promise, end) in summary.promises.iter_mut().zip(ends) {
                promise.term = promise.term.max(end.hard.term);
                promise.log_end = promise.log_end.max((end.last_term, end.last));
            }
            summary.writer = crc32fast::hash(storage_id.as_bytes());
        }
        self.write_beside(files)
    }

    fn write_beside(&self, files: &dyn Files) -> io::Result<()> {
        let mut bytes = self.beside.concat();
        bytes.extend(self.summary.iter().flat_map(Summary::encode));
        files.set_last_generation(&bytes)
    }
}

impl Summary {
    /// Encodes the promises, followed by a footer with their count, the writer, and a checksum of everything before it.
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for Promise { term, log_end: (last_term, last) } in &self.promises {
            bytes.extend([term.0, last_term.0, last.0].into_iter().flat_map(u64::to_le_bytes));
        }
        bytes.extend((self.promises.len() as u32).to_le_bytes());
        bytes.extend(self.writer.to_le_bytes());
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Splits a file into its records and its summary. Returns `None` if the file does not end in an intact summary.
    fn split_off(file: &[u8]) -> Option<(&[u8], Summary)> {
        let (body, footer) = file.split_last_chunk::<FOOTER_BYTES>()?;
        let fields = footer.as_chunks().0;
        let groups = u32::from_le_bytes(fields[0]) as usize;
        let (records, promises) = body.split_at(body.len().checked_sub(groups.checked_mul(PROMISE_BYTES)?)?);
        let promises = promises.as_chunks::<PROMISE_BYTES>().0.iter().map(|bytes| {
            let number = |field: usize| u64::from_le_bytes(bytes.as_chunks().0[field]);
            Promise { term: Term(number(0)), log_end: (Term(number(1)), Index(number(2))) }
        });
        let summary = Summary { promises: promises.collect(), writer: u32::from_le_bytes(fields[1]) };
        file.ends_with(&summary.encode()).then_some((records, summary))
    }
}

/// Reads the end of each log from a copy of the mark, because the running node has locked the file.
fn read_mark(files: &dyn Files, groups: usize) -> io::Result<Vec<LogEnd>> {
    let Some(size) = files.size(MARK)? else { return Ok(Vec::new()) };
    let copy = MarkCopy(files.read_at(MARK, 0, size as usize)?);
    match DurableWatermark::open(Box::new(copy), groups).map_err(io::Error::other)?.1 {
        MarkContent::Found(ends) => Ok(ends),
        MarkContent::Absent | MarkContent::Unreadable => Ok(Vec::new()),
    }
}

/// The content of a mark. Writes to it are ignored.
#[derive(Debug)]
struct MarkCopy(Vec<u8>);

impl MarkFile for MarkCopy {
    fn read(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.clone())
    }

    fn write(&self, _offset: usize, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

fn encode(generation: u64, storage_id: &str) -> Vec<u8> {
    let number = generation.to_le_bytes();
    let checksum = crc32fast::hash(&[&number, storage_id.as_bytes()].concat());
    [&number[..], &checksum.to_le_bytes()].concat()
}

/// Returns the generation in a record, or `None` if the record is corrupt or belongs to another storage id.
fn decode(record: &[u8], storage_id: &str) -> Option<u64> {
    let generation = u64::from_le_bytes(*record.first_chunk()?);
    (record == encode(generation, storage_id)).then_some(generation)
}
