//! The *mark* ([`DurableWatermark`]) is a small file that records how far the log on disk must reach.
//!
//! SQLite can lose committed transactions without reporting an error. The mark lets a node detect this at startup.
//!
//! We write the mark after each log write, but sync it after a short delay ([`DurableWatermark::sync`]), so that an
//! acknowledgement needs one flush instead of two. Only truncations and changes of term, vote or damage wait for the
//! sync. A truncation first lowers the mark to the last entry that stays, and then removes entries. The log therefore
//! always reaches at least as far as the newest readable slot says. If it does not, it has lost acknowledged data.
//!
//! One case goes undetected: flushed entries from the last tenth of a second are lost or corrupt, and the power failed
//! before the mark was synced. If only the process dies, the operating system still has the mark.
//!
//! The file has three slots, each with a counter and a checksum: one is on disk, one is being synced, and one is being
//! written. A crash can tear the last two, but never the first. A slot has one record for each Raft group.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, SeekFrom},
    os::unix::fs::FileExt as _,
    path::Path,
    sync::{Mutex, MutexGuard},
};

use raftdeck_raft::{Damage, HardState, Index, NodeId, Term};
use raftdeck_shared::system::flush;
use raftdeck_types::Millis;

use crate::storage::{checksum::Chain, error::StorageError};

/// The delay between a log write and the sync of the mark. All writes in between share that sync. With a much shorter
/// delay, each entry would cost a second flush under light load.
pub const MARK_SYNCED_AFTER_MS: Millis = Millis(100);

const MAGIC: [u8; 8] = *b"RDMARK\0\x02";
const PAGE_BYTES: usize = 4096;
const SLOTS: usize = 3;
/// The size of a record's body. It holds the magic, counter, group, last index, last term, hash chain (16 bytes),
/// current term, vote, damage index and damage term, in that order.
const BODY_BYTES: usize = 8 + 8 + 8 + 8 + 8 + 16 + 8 + 8 + 8 + 8;
/// A body with its checksum.
const RECORD_BYTES: usize = BODY_BYTES + 4;

/// The end of the log as recorded in the mark: the last entry, its hash chain, and the term and vote. A log that does
/// not reach this entry has lost acknowledged entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogEnd {
    pub(crate) last: Index,
    pub(crate) last_term: Term,
    pub(crate) chain: Chain,
    pub(crate) hard: HardState,
}

/// The file that stores the mark. The simulator implements it in memory.
pub trait MarkFile: Send + Sync + std::fmt::Debug {
    /// Reads the whole file; empty if it is new.
    ///
    /// # Errors
    /// The file cannot be read.
    fn read(&self) -> io::Result<Vec<u8>>;

    /// Writes at an offset.
    ///
    /// # Errors
    /// The file cannot be written.
    fn write(&self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Makes all earlier writes durable.
    ///
    /// # Errors
    /// The file cannot be synced.
    fn sync(&self) -> io::Result<()>;
}

/// A [`MarkFile`] in a real directory.
#[derive(Debug)]
pub struct FileMark(File);

impl FileMark {
    /// Opens or creates the file, and locks it. The lock protects the whole data directory, and is taken before SQLite
    /// locks the databases.
    ///
    /// # Errors
    /// The file cannot be opened, or another process has locked it.
    pub fn open(path: &Path) -> Result<FileMark, StorageError> {
        let error = StorageError::io("mark");
        let is_new = !path.exists();
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path).map_err(&error)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(StorageError::InUse("the data directory")),
            Err(TryLockError::Error(source)) => return Err(error(source)),
        }
        if is_new && let Some(parent) = path.parent() {
            flush::all(&file).and_then(|()| flush::all(&File::open(parent)?)).map_err(&error)?;
        }
        Ok(FileMark(file))
    }

    /// Whether there is a mark at this path.
    #[must_use]
    pub fn exists(path: &Path) -> bool {
        fs::metadata(path).is_ok_and(|m| m.len() > 0)
    }
}

/// Unlocks explicitly. Closing the file is not enough, because a child process that another thread is spawning would
/// hold the lock until it calls exec.
impl Drop for FileMark {
    fn drop(&mut self) {
        let _ = self.0.unlock(); // If this fails, the lock is released with the last descriptor.
    }
}

impl MarkFile for FileMark {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        (&self.0).seek(SeekFrom::Start(0))?;
        (&self.0).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn write(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset as u64)
    }

    fn sync(&self) -> io::Result<()> {
        flush::data(&self.0)
    }
}

/// An open mark. See the module documentation.
#[derive(Debug)]
pub struct DurableWatermark {
    file: Box<dyn MarkFile>,
    slots: Mutex<Slots>,
    /// Held during a sync, so that syncs run one at a time.
    syncing: Mutex<()>,
}

/// The role of each of the file's three slots. `counter` numbers the writes, so that we can find the newest slot.
#[derive(Debug)]
struct Slots {
    counter: u64,
    /// The slot that is certainly on disk.
    synced: usize,
    /// The slot for the next write.
    writing: usize,
    /// True if the `writing` slot has unsynced content.
    is_dirty: bool,
    /// True after a failed sync. The disk content is then unknown, and a later sync could succeed without writing it.
    has_failed: bool,
}

/// The content of a mark when it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MarkContent {
    /// The mark did not exist.
    Absent,
    /// No slot can be read.
    Unreadable,
    /// The newest slot that can be read: the end of each group's log.
    Found(Vec<LogEnd>),
}

/// Returns the readable slot with the highest counter, as its position, its counter and its log ends.
fn newest_slot(bytes: &[u8], groups: usize) -> Option<(usize, (u64, Vec<LogEnd>))> {
    (0..SLOTS)
        .filter_map(|slot| Some((slot, decode_slot(bytes.get(offset(slot, groups)..)?, groups)?)))
        .max_by_key(|(_, (counter, _))| *counter)
}

/// Decodes a mark file, and returns the last entry that the node has acknowledged in each group.
#[must_use]
pub fn acknowledged_in_mark(bytes: &[u8], groups: usize) -> Option<Vec<Index>> {
    let (_, (_, ends)) = newest_slot(bytes, groups)?;
    Some(ends.iter().map(LogEnd::acknowledged).collect())
}

impl LogEnd {
    /// Returns the last acknowledged index, including entries that a damaged log has lost.
    pub(crate) fn acknowledged(&self) -> Index {
        self.hard.damage.map_or(self.last, |damage| damage.until.max(self.last))
    }
}

impl DurableWatermark {
    /// Opens the mark, and returns it together with its content.
    pub(crate) fn open(
        file: Box<dyn MarkFile>,
        groups: usize,
    ) -> Result<(DurableWatermark, MarkContent), StorageError> {
        let error = StorageError::io("mark");
        let bytes = file.read().map_err(&error)?;
        let (synced, counter, reading) = match newest_slot(&bytes, groups) {
            Some((slot, (counter, ends))) => {
                // Write the slot again, because it may exist only in the page cache.
                file.write(offset(slot, groups), &encode_slot(counter, &ends)).map_err(&error)?;
                file.sync().map_err(&error)?;
                (slot, counter, MarkContent::Found(ends))
            }
            None if bytes.is_empty() => (0, 0, MarkContent::Absent),
            None => (0, 0, MarkContent::Unreadable),
        };
        let slots = Slots { counter, synced, writing: (synced + 1) % SLOTS, is_dirty: false, has_failed: false };
        Ok((DurableWatermark { file, slots: Mutex::new(slots), syncing: Mutex::new(()) }, reading))
    }

    /// Writes the mark. The write survives a process crash. It only survives a power failure after
    /// [`DurableWatermark::sync`].
    pub(crate) fn set(&self, ends: &[LogEnd]) -> Result<(), StorageError> {
        let mut slots = self.slots();
        slots.counter += 1;
        slots.is_dirty = true;
        let bytes = encode_slot(slots.counter, ends);
        self.file.write(offset(slots.writing, ends.len()), &bytes).map_err(StorageError::io("mark"))
    }

    /// Makes the mark durable. Other threads can write it meanwhile.
    ///
    /// # Errors
    /// The disk failed: the process must end.
    pub fn sync(&self) -> Result<(), StorageError> {
        let _one_at_a_time = self.syncing.lock().expect("no holder panics");
        let syncing = {
            let mut slots = self.slots();
            if slots.has_failed {
                return Err(StorageError::io("mark")(io::Error::other("an earlier sync failed")));
            }
            if !slots.is_dirty {
                return Ok(());
            }
            // Direct new writes to the third slot, so that they touch neither the slot being synced nor the one already
            // on disk.
            let syncing = slots.writing;
            slots.writing = (0..SLOTS).find(|slot| *slot != syncing && *slot != slots.synced).expect("there are three");
            slots.is_dirty = false;
            syncing
        };
        let synced = self.file.sync();
        let mut slots = self.slots();
        slots.has_failed = synced.is_err();
        slots.synced = syncing;
        synced.map_err(StorageError::io("mark"))
    }

    /// Whether the newest mark may be lost in a power failure.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.slots().is_dirty
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().expect("no holder panics")
    }
}

/// Returns a slot's offset. Slots never share a page, so a torn write can only damage one of them.
fn offset(slot: usize, groups: usize) -> usize {
    slot * (groups * RECORD_BYTES).next_multiple_of(PAGE_BYTES)
}

fn encode_slot(counter: u64, ends: &[LogEnd]) -> Vec<u8> {
    (1..).zip(ends).map(|(group, end)| encode(counter, group, end)).collect::<Vec<_>>().concat()
}

/// Reads a slot; `None` unless all its records are sound and from the same write.
fn decode_slot(slot: &[u8], groups: usize) -> Option<(u64, Vec<LogEnd>)> {
    let records = (0..groups).map(|at| decode(slot.get(at * RECORD_BYTES..)?, at as u64 + 1));
    let (counters, ends): (Vec<u64>, _) = records.collect::<Option<_>>()?;
    counters.iter().all(|counter| *counter == counters[0]).then(|| (counters[0], ends))
}

fn encode(counter: u64, group: u64, end: &LogEnd) -> Vec<u8> {
    let LogEnd { last, last_term, chain, hard } = end;
    let mut bytes = Vec::with_capacity(RECORD_BYTES);
    bytes.extend_from_slice(&MAGIC);
    for number in [counter, group, last.0, last_term.0] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    bytes.extend_from_slice(&chain.0);
    let Damage { until, term } = hard.damage.unwrap_or(Damage { until: Index(0), term: Term(0) });
    for number in [hard.term.0, hard.voted_for.map_or(0, |n| n.0), until.0, term.0] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Reads the counter and the content of a record; `None` if it is torn, corrupt or of another group.
fn decode(slot: &[u8], group: u64) -> Option<(u64, LogEnd)> {
    let (body, sum) = slot.get(..RECORD_BYTES)?.split_at(BODY_BYTES);
    if !body.starts_with(&MAGIC) || crc32fast::hash(body).to_le_bytes() != sum {
        return None;
    }
    // The offsets follow the layout described at `BODY_BYTES`.
    let number = |at: usize| body.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes);
    let chain = Chain(body.get(40..56)?.try_into().ok()?);
    let vote = number(64)?;
    let until = Index(number(72)?);
    let damage_term = Term(number(80)?);
    let damage = (until > Index(0)).then_some(Damage { until, term: damage_term });
    let hard = HardState { term: Term(number(56)?), voted_for: (vote != 0).then_some(NodeId(vote)), damage };
    let end = LogEnd { last: Index(number(24)?), last_term: Term(number(32)?), chain, hard };
    (number(16)? == group).then_some((number(8)?, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(last: u64) -> LogEnd {
        let damage = Some(Damage { until: Index(12), term: Term(5) });
        let hard = HardState { term: Term(7), voted_for: Some(NodeId(2)), damage };
        LogEnd { last: Index(last), last_term: Term(6), chain: Chain([9; 16]), hard }
    }

    /// A file in memory.
    impl MarkFile for Mutex<Vec<u8>> {
        fn read(&self) -> io::Result<Vec<u8>> {
            Ok(self.lock().unwrap().clone())
        }

        fn write(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
            let mut file = self.lock().unwrap();
            let len = file.len().max(offset + bytes.len());
            file.resize(len, 0);
            file[offset..offset + bytes.len()].copy_from_slice(bytes);
            Ok(())
        }

        fn sync(&self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_mark_can_be_read_again_and_locks_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mark");
        let open = || DurableWatermark::open(Box::new(FileMark::open(&path).unwrap()), 1).unwrap();
        assert_eq!(open().1, MarkContent::Absent);
        for last in 1..=4 {
            let (mark, _) = open();
            assert!(matches!(FileMark::open(&path), Err(StorageError::InUse(_))));
            mark.set(&[end(last)]).unwrap();
            drop(mark);
            assert_eq!(open().1, MarkContent::Found(vec![end(last)]));
        }
    }

    /// Flips every single bit of the newest slot, then also of the one before it, and so on.
    #[test]
    fn a_torn_or_corrupt_slot_leaves_the_others() {
        let mut bytes = vec![0; SLOTS * PAGE_BYTES];
        for (slot, last) in [(2, 1), (0, 2), (1, 3)] {
            let content = encode(last, 1, &end(last));
            bytes[slot * PAGE_BYTES..][..content.len()].copy_from_slice(&content);
        }
        let reading = |bytes: &[u8]| DurableWatermark::open(Box::new(Mutex::new(bytes.to_vec())), 1).unwrap().1;
        for bit in 0..(BODY_BYTES + 4) * 8 {
            let mut bytes = bytes.clone();
            for (slot, left) in [
                (1, MarkContent::Found(vec![end(2)])),
                (0, MarkContent::Found(vec![end(1)])),
                (2, MarkContent::Unreadable),
            ] {
                bytes[slot * PAGE_BYTES + bit / 8] ^= 1 << (bit % 8);
                assert_eq!(reading(&bytes), left, "bit {bit}");
            }
        }
    }

    /// The newest mark is synced while two others are written: a power failure that tears both leaves the first.
    #[test]
    fn the_synced_slot_is_never_written() {
        let (mark, _) = DurableWatermark::open(Box::new(Mutex::new(Vec::new())), 1).unwrap();
        for last in 1..=9 {
            mark.set(&[end(last)]).unwrap();
            let places = || {
                let slots = mark.slots();
                (slots.synced, slots.writing)
            };
            let (synced, writing) = places();
            assert_ne!(synced, writing);
            mark.sync().unwrap();
            assert_eq!(places(), (writing, SLOTS - synced - writing), "the next write touches neither");
        }
    }

    #[test]
    fn a_slot_with_records_of_two_writes_is_not_read() {
        let torn = [encode(2, 1, &end(2)), encode(1, 2, &end(1))].concat();
        assert_eq!(decode_slot(&torn, 2), None);
        assert_eq!(decode_slot(&encode_slot(2, &[end(2), end(1)]), 2), Some((2, vec![end(2), end(1)])));
    }
}
