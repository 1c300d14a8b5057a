//! Appends log entries to the open segment, and reads them back.
//!
//! Each entry is a *frame*: a header with all that its row needs, followed by its bytes. Once the frames are flushed,
//! the entries are durable, so their rows are committed without a second flush. The same transaction moves the
//! [`Cursor`] behind them. If a power cut loses that transaction, a start finds the frames after the cursor.

use std::{io, sync::Arc};

use bytes::{Buf as _, BufMut as _};
use raftdeck_raft::{Entry, GroupId, Index, Term};
use tokio_rusqlite::rusqlite::{self, Connection};

use super::{DIRECTORY, Place, Segments, name};
use crate::storage::{
    LOG,
    checksum::{Chain, RawEntry},
    error::StorageError,
    files::Files,
    transaction::{Database as _, Transaction},
};

/// The size of a frame's header: group, index, term, kind, length, the entry's checksum, its chain, and a checksum of
/// the header.
const HEADER_BYTES: usize = 8 + 8 + 8 + 1 + 4 + 4 + 16 + 4;

/// What identifies and verifies an entry. Its row and its frame both have this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) group: GroupId,
    pub(crate) index: Index,
    pub(crate) term: Term,
    pub(crate) kind: i64,
    pub(crate) crc: u32,
    pub(crate) chain: Chain,
}

impl Header {
    /// Returns the header of an entry that follows a log with this chain.
    pub(crate) fn of(group: GroupId, raw: &RawEntry<'_>, chain: Chain) -> Header {
        let RawEntry { index, term, kind, .. } = *raw;
        Header { group, index, term, kind, crc: raw.checksum(group.0), chain: chain.extended(raw) }
    }

    pub(crate) fn with_bytes<'a>(&self, bytes: impl Into<std::borrow::Cow<'a, [u8]>>) -> RawEntry<'a> {
        RawEntry { index: self.index, term: self.term, kind: self.kind, payload: bytes.into() }
    }
}

/// An entry in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) header: Header,
    /// Where the entry's bytes are.
    pub(crate) place: Place,
}

impl Frame {
    /// Reads the entry. `None` if it is gone or corrupt.
    pub(crate) fn read(&self, files: &dyn Files) -> Option<Entry> {
        let raw = self.header.with_bytes(self.place.read(files).ok()?);
        if raw.checksum(self.header.group.0) == self.header.crc { raw.decode() } else { None }
    }

    fn encode(&self, storage_id: &str) -> [u8; HEADER_BYTES] {
        let Header { group, index, term, kind, crc, chain } = self.header;
        let mut encoded = [0; HEADER_BYTES];
        let (body, checksum) = encoded.split_last_chunk_mut().expect("a header ends in its checksum");
        let mut bytes = &mut body[..];
        for number in [group.0, index.0, term.0] {
            bytes.put_u64_le(number);
        }
        bytes.put_u8(kind as u8);
        bytes.put_u32_le(self.place.length);
        bytes.put_u32_le(crc);
        bytes.put_slice(&chain.0);
        *checksum = self.checksum(storage_id, body).to_le_bytes();
        encoded
    }

    /// Decodes the header that `bytes` begin with, which were read at `offset` of `segment`.
    fn decode(bytes: &[u8], storage_id: &str, segment: u64, offset: u64) -> Option<Frame> {
        let (body, checksum) = bytes.get(..HEADER_BYTES)?.split_last_chunk()?;
        let mut rest = body;
        let group = GroupId(rest.get_u64_le());
        let index = Index(rest.get_u64_le());
        let term = Term(rest.get_u64_le());
        let kind = rest.get_u8().into();
        let place = Place { segment, offset: offset + HEADER_BYTES as u64, length: rest.get_u32_le() };
        let crc = rest.get_u32_le();
        let chain = Chain(rest.try_into().ok()?);
        let frame = Frame { header: Header { group, index, term, kind, crc, chain }, place };
        (frame.checksum(storage_id, body) == u32::from_le_bytes(*checksum)).then_some(frame)
    }

    /// The checksum of a header covers where it belongs, so that no frame of another file or node is replayed.
    fn checksum(&self, storage_id: &str, header: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(storage_id.as_bytes());
        hasher.update(&self.place.segment.to_le_bytes());
        hasher.update(&self.place.offset.to_le_bytes());
        hasher.update(header);
        hasher.finalize()
    }
}

/// Returns the frames in `tail`, which was read at `start`, each with its entry's bytes. Stops at a torn header.
pub(crate) fn split<'a>(tail: &'a [u8], start: Place, storage_id: &str) -> Vec<(Frame, &'a [u8])> {
    let mut frames = Vec::new();
    let mut at = 0;
    while let Some(frame) = Frame::decode(&tail[at..], storage_id, start.segment, start.offset + at as u64) {
        let end = at + HEADER_BYTES + frame.place.length as usize;
        let Some(bytes) = tail.get(at + HEADER_BYTES..end) else { break };
        frames.push((frame, bytes));
        at = end;
    }
    frames
}

/// The row of `log.db` that says how far its rows cover the segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// The newest segment.
    pub(crate) segment: u64,
    /// The end of its last frame that has a row. `None` once the segment is closed.
    pub(crate) end: Option<u64>,
    /// No entry of the log is in an older segment.
    pub(crate) oldest: u64,
    /// Whether the transaction was flushed. This changes the row, so SQLite cannot skip the next flush as needless.
    pub(crate) is_flushed: bool,
}

impl Cursor {
    /// Returns `None` if the log has never had a segment.
    pub(crate) fn read(conn: &Connection) -> Result<Option<Cursor>, StorageError> {
        let error = StorageError::sqlite(LOG);
        if !conn.has_table("segment_cursor").map_err(&error)? {
            return Ok(None);
        }
        let select = "select segment, rows_end, oldest, is_flushed, crc from segment_cursor";
        let row = conn.query_row(select, [], |row| <(i64, Option<i64>, i64, bool, u32)>::try_from(row));
        let (segment, end, oldest, is_flushed, crc) = row.map_err(&error)?;
        let end = end.map(i64::cast_unsigned);
        let cursor = Cursor { segment: segment.cast_unsigned(), end, oldest: oldest.cast_unsigned(), is_flushed };
        if cursor.checksum() != crc {
            return Err(StorageError::Corrupt(format!("{LOG}: its cursor does not match its checksum")));
        }
        Ok(Some(cursor))
    }

    pub(crate) fn make_table(tx: &Transaction<'_>) -> rusqlite::Result<()> {
        tx.execute_batch(
            "create table if not exists segment_cursor (
                 one integer primary key check (one = 1), segment integer not null, rows_end integer,
                 oldest integer not null, is_flushed integer not null, crc integer not null
             ) strict",
        )
    }

    pub(crate) fn write(&self, tx: &Transaction<'_>) -> rusqlite::Result<()> {
        let Cursor { segment, end, oldest, is_flushed } = *self;
        let row = (segment.cast_signed(), end.map(u64::cast_signed), oldest.cast_signed(), is_flushed, self.checksum());
        tx.execute("insert or replace into segment_cursor values (1, ?, ?, ?, ?, ?)", row)
    }

    fn checksum(&self) -> u32 {
        crc32fast::hash([self.segment, self.end.unwrap_or(u64::MAX), self.oldest].map(u64::to_le_bytes).as_flattened())
    }

    /// Returns the bytes of the segment that no row covers, if there are any.
    pub(crate) fn tail(&self, files: &dyn Files) -> Result<Option<Place>, StorageError> {
        let Some(end) = self.end else { return Ok(None) };
        let size = files.size(&name(self.segment)).map_err(StorageError::io(DIRECTORY))?.unwrap_or(0);
        let length = u32::try_from(size.saturating_sub(end)).unwrap_or(u32::MAX);
        Ok((length > 0).then_some(Place { segment: self.segment, offset: end, length }))
    }
}

/// Appends frames to the open segment.
#[derive(Debug)]
pub(crate) struct Appender {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) segments: Segments,
    pub(crate) storage_id: String,
    /// As the next transaction must store it.
    pub(crate) cursor: Option<Cursor>,
}

impl Appender {
    /// Returns the open segment, if there is one.
    pub(crate) fn open_segment(&self) -> Option<u64> {
        self.cursor.filter(|cursor| cursor.end.is_some()).map(|cursor| cursor.segment)
    }

    /// Appends these entries, and begins a new segment if necessary. Durable when it returns, but a start only looks
    /// into a new segment once the cursor that names it is durable too.
    pub(crate) fn append(&mut self, entries: &[(Header, RawEntry<'_>)]) -> Result<Vec<Frame>, StorageError> {
        let error = StorageError::io(DIRECTORY);
        if let Some(Cursor { segment, end: Some(end), .. }) = self.cursor
            && end < self.segments.limits().segment_bytes
        {
            match self.write(segment, end, entries) {
                // Someone has deleted the file. Whoever reads its entries and payloads will find them corrupt.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                written => return written.map_err(error),
            }
        }
        let segment = self.segments.begin_segment(self.cursor.map_or(0, |cursor| cursor.segment));
        self.files.create(&name(segment)).map_err(&error)?;
        self.write(segment, 0, entries).map_err(error)
    }

    fn write(&mut self, segment: u64, start: u64, entries: &[(Header, RawEntry<'_>)]) -> io::Result<Vec<Frame>> {
        let mut frames = Vec::with_capacity(entries.len());
        let mut end = start;
        for (header, raw) in entries {
            let length = u32::try_from(raw.payload.len()).expect("an entry has less than 4 GiB");
            frames.push(Frame { header: *header, place: Place { segment, offset: end + HEADER_BYTES as u64, length } });
            end += HEADER_BYTES as u64 + u64::from(length);
        }
        let headers = Vec::from_iter(frames.iter().map(|frame| frame.encode(&self.storage_id)));
        let parts = headers.iter().zip(entries).flat_map(|(header, (_, raw))| [&header[..], &raw.payload[..]]);
        self.files.write_durably(&name(segment), start, &Vec::from_iter(parts))?;
        let oldest = self.segments.extend_segment(segment, end);
        self.cursor = Some(Cursor { segment, end: Some(end), oldest, is_flushed: false });
        Ok(frames)
    }

    /// Writes frames that a start has found back over themselves. After a failed flush, they may exist only in the
    /// page cache.
    pub(crate) fn write_again(&self, frames: &[Frame]) -> Result<(), StorageError> {
        let Some(Cursor { segment, end: Some(start), .. }) = self.cursor else { return Ok(()) };
        let ends = frames.iter().map(|frame| frame.place.offset + u64::from(frame.place.length));
        let Some(end) = ends.max() else { return Ok(()) };
        let bytes = Place { segment, offset: start, length: (end - start) as u32 }.read(&*self.files)?;
        self.files.write_durably(&name(segment), start, &[&bytes]).map_err(StorageError::io(DIRECTORY))
    }

    /// Ends the open segment, as of the next transaction.
    pub(crate) fn close(&mut self) {
        if let Some(cursor) = &mut self.cursor {
            cursor.end = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_raft::EntryKind;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    const START: Place = Place { segment: 3, offset: 100, length: 0 };

    fn tail_of(lengths: &[usize]) -> (Vec<u8>, Vec<Frame>) {
        let mut tail = Vec::new();
        let mut frames = Vec::new();
        for (index, length) in (1..).zip(lengths) {
            let entry = Entry { index: Index(index), term: Term(2), kind: EntryKind::Command(vec![7; *length].into()) };
            let offset = START.offset + (tail.len() + HEADER_BYTES) as u64;
            let header = Header::of(GroupId(5), &RawEntry::from(&entry), Chain::default());
            frames.push(Frame { header, place: Place { offset, length: *length as u32, ..START } });
            tail.extend(frames[frames.len() - 1].encode("id"));
            tail.resize(tail.len() + length, 7);
        }
        (tail, frames)
    }

    #[test]
    fn a_tail_that_is_cut_or_flipped_gives_only_frames_that_were_written() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let lengths = Vec::from_iter((0..rng.random_range(1..5)).map(|_| rng.random_range(0..100)));
            let (mut tail, frames) = tail_of(&lengths);
            let found = |tail: &[u8]| Vec::from_iter(split(tail, START, "id").into_iter().map(|(frame, _)| frame));
            assert_eq!(found(&tail), frames);
            let at = rng.random_range(0..tail.len());
            assert!(found(&tail[..at]).len() < frames.len());
            tail[at] ^= 1 << rng.random_range(0..8);
            assert!(frames.starts_with(&found(&tail)));
        }
    }

    #[test]
    fn a_frame_of_another_node_segment_or_offset_is_not_read() {
        let (tail, _) = tail_of(&[10]);
        assert_eq!(split(&tail, START, "other"), []);
        assert_eq!(split(&tail, Place { segment: 4, ..START }, "id"), []);
        assert_eq!(split(&tail, Place { offset: 0, ..START }, "id"), []);
    }
}
