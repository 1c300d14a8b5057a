//! Reads the rows of a database file directly. We cannot use SQLite, because it stops a scan at the first bad page and
//! writes to the files that it opens.
//!
//! The layouts follow SQLite's file format. Nothing here is trusted, so the caller must check each row.

use std::collections::{BTreeMap, BTreeSet};

use tokio_rusqlite::rusqlite::types::Value;

use crate::storage::{Files, STATE, StorageError, read_errors::read_or_zeros};

/// Every release has written state databases with this page size.
const PAGE_BYTES: usize = 4096;
const FILE_HEADER_BYTES: usize = 100;
const WAL_HEADER_BYTES: usize = 32;
const FRAME_HEADER_BYTES: usize = 24;
const FRAME_BYTES: usize = FRAME_HEADER_BYTES + PAGE_BYTES;

/// The salt of a header that was overwritten with zeros, or cannot be read.
const NO_SALT: [u8; 8] = [0; 8];

/// A table without row ids is stored like an index.
const INDEX_INTERIOR: u8 = 2;
const TABLE_INTERIOR: u8 = 5;
const INDEX_LEAF: u8 = 10;
const TABLE_LEAF: u8 = 13;

/// A pointer map entry holds a page's kind and the number of its parent.
const POINTER_BYTES: usize = 5;
const POINTER_OF_CHILD: u8 = 5;

/// SQLite does not use the page at this offset.
const LOCK_BYTES_AT: usize = 1 << 30;

/// Sanity limits that no real tree or row exceeds.
const DEPTH_MAX: usize = 20;
const ROW_BYTES_MAX: usize = 64 << 20;

pub(super) const SCHEMA_ROOT: u32 = 1;

/// What a walk through a table finds, in the order of the keys.
pub(super) enum Found {
    /// A row. If a column is the row id, its value is null.
    Row { id: Option<i64>, values: Vec<Value> },
    /// Rows may be missing here.
    Gap,
    /// The following rows may be out of order.
    OutOfOrder,
}

/// How to treat a frame of the write-ahead log whose checksum or salt is wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BadFrame {
    /// Stop reading, like SQLite, which assumes that a crash tore the write.
    EndsLog,
    /// Keep reading, and use the frames that follow.
    IsRead,
}

type Visit<'a> = &'a mut dyn FnMut(Found) -> Result<(), StorageError>;

/// The pages of a database file, overlaid with the committed pages of its write-ahead log.
pub(super) struct Pages<'a> {
    pub(super) files: &'a dyn Files,
    name: &'a str,
    wal: String,
    /// For each page in the write-ahead log, the offset of its newest committed version.
    frames: BTreeMap<u32, u64>,
    has_bad_frame: bool,
    count: u32,
    /// The children of each page according to the pointer maps. They let us reach the pages below a bad page.
    children: BTreeMap<u32, Vec<u32>>,
}

impl<'a> Pages<'a> {
    pub(super) fn open(files: &'a dyn Files, name: &'a str) -> Result<Pages<'a>, StorageError> {
        Pages::read(files, name, BadFrame::EndsLog)
    }

    /// Like `open`, but reads past a corrupt frame in the write-ahead log. Returns `None` if there is no such frame.
    pub(super) fn past_bad_frame(files: &'a dyn Files, name: &'a str) -> Result<Option<Pages<'a>>, StorageError> {
        let pages = Pages::read(files, name, BadFrame::IsRead)?;
        Ok(pages.has_bad_frame.then_some(pages))
    }

    fn read(files: &'a dyn Files, name: &'a str, bad_frame: BadFrame) -> Result<Pages<'a>, StorageError> {
        let bytes = files.size(name).map_err(StorageError::io(STATE))?.unwrap_or(0);
        let count = u32::try_from(bytes / PAGE_BYTES as u64).unwrap_or(u32::MAX);
        let mut pages = Pages {
            files,
            name,
            wal: format!("{name}-wal"),
            frames: BTreeMap::new(),
            has_bad_frame: false,
            count,
            children: BTreeMap::new(),
        };
        if bytes > 0 {
            pages.read_wal(bad_frame).map_err(StorageError::io(STATE))?;
            pages.read_pointer_maps()?;
        }
        Ok(pages)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Finds the newest committed version of each page in the write-ahead log.
    ///
    /// The log is a sequence of *frames*, each holding one page. A frame's header has the page number (offset 0), the
    /// database size if the frame ends a commit (4), the log's *salt*, a value that changes whenever the log restarts
    /// (8), and a running checksum (16).
    fn read_wal(&mut self, bad_frame: BadFrame) -> std::io::Result<()> {
        if self.files.size(&self.wal)?.unwrap_or(0) < WAL_HEADER_BYTES as u64 {
            return Ok(());
        }
        let header = read_or_zeros(self.files, &self.wal, 0, WAL_HEADER_BYTES)?;
        let Some(header) = header.first_chunk::<WAL_HEADER_BYTES>() else { return Ok(()) };
        let is_big_endian = header[3] & 1 == 1;
        let mut sums = checksum([0, 0], &header[..24], is_big_endian);
        let mut salt = header[16..24].to_vec();
        let mut has_skipped = salt == NO_SALT;
        let mut uncommitted = BTreeMap::new();
        for at in (WAL_HEADER_BYTES as u64..).step_by(FRAME_BYTES) {
            let frame = read_or_zeros(self.files, &self.wal, at, FRAME_BYTES)?;
            if frame.len() < FRAME_BYTES {
                break;
            }
            // If the header is lost, take the salt from the first surviving frame.
            if salt == NO_SALT && bad_frame == BadFrame::IsRead {
                salt = frame[8..16].to_vec();
            }
            // A frame with a different salt is usually left over from before the last checkpoint, as are all later
            // frames. But if a frame with the right salt follows, this frame was damaged.
            if frame[8..16] != salt || salt == NO_SALT {
                if bad_frame == BadFrame::EndsLog {
                    break;
                }
                has_skipped = true;
                continue;
            }
            self.has_bad_frame |= has_skipped;
            sums = checksum(checksum(sums, &frame[..8], is_big_endian), &frame[FRAME_HEADER_BYTES..], is_big_endian);
            self.has_bad_frame |= sums.map(Some) != [u32_at(&frame, 16), u32_at(&frame, 20)];
            if self.has_bad_frame && bad_frame == BadFrame::EndsLog {
                break;
            }
            uncommitted.insert(u32_at(&frame, 0).unwrap_or(0), at + FRAME_HEADER_BYTES as u64);
            // A non-zero database size marks a commit, which makes the preceding frames valid.
            if let Some(count @ 1..) = u32_at(&frame, 4) {
                self.count = count;
                self.frames.extend(std::mem::take(&mut uncommitted));
            }
        }
        Ok(())
    }

    /// Returns the last root page, or zero if the file has no pointer maps. `None` if its header is lost.
    pub(super) fn largest_root(&self) -> Result<Option<u32>, StorageError> {
        let first = self.page(SCHEMA_ROOT)?;
        Ok(u32_at(&first, 52).filter(|_| first.starts_with(b"SQLite format 3")))
    }

    /// Reads the pointer maps. The first is page 2, and each covers the pages up to the next. Files from release 0.1.0
    /// have none.
    fn read_pointer_maps(&mut self) -> Result<(), StorageError> {
        if self.largest_root()? == Some(0) {
            return Ok(());
        }
        for nominal_page in (2..=self.count).step_by(PAGE_BYTES / POINTER_BYTES + 1) {
            // A map that would fall on SQLite's lock page moves to the next page.
            let map = nominal_page + u32::from((nominal_page as usize - 1) * PAGE_BYTES == LOCK_BYTES_AT);
            for (child, pointer) in (map + 1..=self.count).zip(self.page(map)?.chunks_exact(POINTER_BYTES)) {
                if pointer[0] == POINTER_OF_CHILD
                    && let Some(parent) = u32_at(pointer, 1)
                {
                    self.children.entry(parent).or_default().push(child);
                }
            }
        }
        Ok(())
    }

    /// Reads a page. Returns no bytes if the page does not exist, and zeros if it is unreadable.
    fn page(&self, number: u32) -> Result<Vec<u8>, StorageError> {
        if !(1..=self.count).contains(&number) {
            return Ok(Vec::new());
        }
        let read = match self.frames.get(&number) {
            Some(at) => read_or_zeros(self.files, &self.wal, *at, PAGE_BYTES),
            None => read_or_zeros(self.files, self.name, u64::from(number - 1) * PAGE_BYTES as u64, PAGE_BYTES),
        };
        read.map_err(StorageError::io(STATE))
    }

    /// Writes the newest version of each page into a new database file, which needs no write-ahead log.
    pub(super) fn write_to(&self, files: &dyn Files, name: &str) -> Result<(), StorageError> {
        let io = StorageError::io("a file that was set aside");
        // A damaged frame may claim any number of pages.
        let stored_pages = self.files.size(self.name).map_err(&io)?.unwrap_or(0) / PAGE_BYTES as u64;
        let pages_max = stored_pages + self.frames.len() as u64;
        for number in (1..=self.count).take_while(|number| u64::from(*number) <= pages_max) {
            let mut page = self.page(number)?;
            page.resize(PAGE_BYTES, 0);
            files.write_at(name, u64::from(number - 1) * PAGE_BYTES as u64, &page).map_err(&io)?;
        }
        Ok(())
    }

    /// Returns whether a page belongs to a table with row ids, or `None` if it does not look like part of any tree.
    pub(super) fn has_row_ids(&self, number: u32) -> Result<Option<bool>, StorageError> {
        Ok(Node::parse(&self.page(number)?, 0).map(|node| matches!(node.kind, TABLE_INTERIOR | TABLE_LEAF)))
    }

    /// Visits every row that we can find in the table with this root page.
    pub(super) fn walk(&self, root: u32, visit: Visit<'_>) -> Result<(), StorageError> {
        self.descend(root, 0, &mut BTreeSet::new(), visit)
    }

    /// Visits the rows in the subtree at page `number`. `seen` guards against cycles in a corrupt tree.
    fn descend(
        &self,
        number: u32,
        depth: usize,
        seen: &mut BTreeSet<u32>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if depth > DEPTH_MAX || !seen.insert(number) {
            return visit(Found::Gap);
        }
        let page = self.page(number)?;
        match Node::parse(&page, if number == SCHEMA_ROOT { FILE_HEADER_BYTES } else { 0 }) {
            None => visit(Found::Gap)?,
            Some(node) => {
                for mut cell in node.cells {
                    // An interior cell starts with a child's page number. In an index, the cell also holds a row.
                    if node.last_child.is_some() {
                        self.descend(u32_at(cell, 0).unwrap_or(0), depth + 1, seen, visit)?;
                        cell = cell.get(4..).unwrap_or_default();
                    }
                    if node.kind != TABLE_INTERIOR {
                        visit(self.row(cell, node.kind == TABLE_LEAF)?)?;
                    }
                }
                if let Some(child) = node.last_child {
                    self.descend(child, depth + 1, seen, visit)?;
                }
            }
        }
        // Also visit the children that only the pointer maps know about. Their place in the key order is unknown.
        for child in self.children.get(&number).into_iter().flatten() {
            if !seen.contains(child) {
                visit(Found::OutOfOrder)?;
                self.descend(*child, depth + 1, seen, visit)?;
            }
        }
        Ok(())
    }

    /// Decodes the row in a cell, following its chain of overflow pages. Returns a gap if the row is malformed.
    fn row(&self, cell: &[u8], has_id: bool) -> Result<Found, StorageError> {
        let Some(Cell { id, bytes, local, mut overflow }) = Cell::parse(cell, has_id) else { return Ok(Found::Gap) };
        let mut record = local.to_vec();
        while record.len() < bytes {
            let page = self.page(overflow)?;
            let Some((next, content @ [_, ..])) = page.split_first_chunk() else { return Ok(Found::Gap) };
            record.extend_from_slice(&content[..content.len().min(bytes - record.len())]);
            overflow = u32::from_be_bytes(*next);
        }
        Ok(columns(&record).map_or(Found::Gap, |values| Found::Row { id, values }))
    }
}

/// A page of a B-tree.
struct Node<'a> {
    kind: u8,
    /// Each cell extends from its first byte to the end of the page.
    cells: Vec<&'a [u8]>,
    /// `None` for a leaf.
    last_child: Option<u32>,
}

impl Node<'_> {
    fn parse(page: &[u8], header_at: usize) -> Option<Node<'_>> {
        let header = page.get(header_at..)?;
        let kind = *header.first()?;
        let (last_child, header_bytes) = match kind {
            INDEX_INTERIOR | TABLE_INTERIOR => (Some(u32_at(header, 8)?), 12),
            INDEX_LEAF | TABLE_LEAF => (None, 8),
            _ => return None,
        };
        let number_at = |at: usize| Some(usize::from(u16::from_be_bytes(*header.get(at..)?.first_chunk()?)));
        // The number of cells is at offset 3, and their two-byte offsets follow the header.
        let offsets = (0..number_at(3)?).map_while(|cell| number_at(header_bytes + 2 * cell));
        // Like SQLite, this ignores the bits of an offset that point beyond the page.
        let cells = offsets.map(|offset| page.get(offset % PAGE_BYTES..).unwrap_or_default());
        Some(Node { kind, cells: cells.collect(), last_child })
    }
}

/// The beginning of a row.
struct Cell<'a> {
    id: Option<i64>,
    /// The size of the whole record.
    bytes: usize,
    local: &'a [u8],
    /// The page on which the record continues.
    overflow: u32,
}

impl Cell<'_> {
    fn parse(mut cell: &[u8], has_id: bool) -> Option<Cell<'_>> {
        let bytes = usize::try_from(varint(&mut cell)?).ok().filter(|bytes| *bytes <= ROW_BYTES_MAX)?;
        let id = if has_id { Some(varint(&mut cell)?.cast_signed()) } else { None };
        // SQLite's formulas for how much of a record is stored in the cell itself (file format, section 1.6).
        let local_max = if has_id { PAGE_BYTES - 35 } else { (PAGE_BYTES - 12) * 64 / 255 - 23 };
        if bytes <= local_max {
            return Some(Cell { id, bytes, local: cell.get(..bytes)?, overflow: 0 });
        }
        let local_min = (PAGE_BYTES - 12) * 32 / 255 - 23;
        let remainder = local_min + (bytes - local_min) % (PAGE_BYTES - 4);
        let local_bytes = if remainder <= local_max { remainder } else { local_min };
        Some(Cell { id, bytes, local: cell.get(..local_bytes)?, overflow: u32_at(cell, local_bytes)? })
    }
}

/// Decodes a record: the header length, each column's type, and then the values. Our tables contain no floats.
fn columns(record: &[u8]) -> Option<Vec<Value>> {
    let header_bytes = usize::try_from(varint(&mut &*record)?).ok()?;
    let (mut types, mut body) = record.split_at_checked(header_bytes)?;
    varint(&mut types)?;
    let mut values = Vec::new();
    while !types.is_empty() {
        values.push(match usize::try_from(varint(&mut types)?).ok()? {
            0 => Value::Null,
            bytes @ 1..=4 => integer(body.split_off(..bytes)?),
            5 => integer(body.split_off(..6)?),
            6 => integer(body.split_off(..8)?),
            8 => Value::Integer(0),
            9 => Value::Integer(1),
            code @ 12.. if code.is_multiple_of(2) => Value::Blob(body.split_off(..(code - 12) / 2)?.to_vec()),
            code @ 13.. => Value::Text(String::from_utf8_lossy(body.split_off(..(code - 13) / 2)?).into_owned()),
            _ => return None,
        });
    }
    Some(values)
}

/// Decodes a big-endian, two's complement integer of up to eight bytes.
fn integer(bytes: &[u8]) -> Value {
    let sign = if bytes[0].cast_signed() < 0 { -1 } else { 0 };
    Value::Integer(bytes.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte)))
}

/// Consumes one of SQLite's variable-length integers: up to eight bytes of seven bits each, then one of eight bits.
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for _ in 0..8 {
        let byte = bytes.split_off_first()?;
        number = number << 7 | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    Some(number << 8 | u64::from(*bytes.split_off_first()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Continues the checksum of a write-ahead log.
fn checksum([mut first, mut second]: [u32; 2], bytes: &[u8], is_big_endian: bool) -> [u32; 2] {
    let word = if is_big_endian { u32::from_be_bytes } else { u32::from_le_bytes };
    for [one, other] in bytes.as_chunks::<4>().0.as_chunks::<2>().0 {
        first = first.wrapping_add(word(*one)).wrapping_add(second);
        second = second.wrapping_add(word(*other)).wrapping_add(first);
    }
    [first, second]
}

#[cfg(test)]
mod tests {
    use tokio_rusqlite::params;

    use super::*;
    use crate::storage::{Directory, sqlite::prepare};

    fn rows(files: &dyn Files, name: &str, root: u32) -> Vec<Option<Vec<Value>>> {
        let mut rows = Vec::new();
        let walked = Pages::open(files, name).unwrap().walk(root, &mut |found| {
            rows.push(if let Found::Row { values, .. } = found { Some(values) } else { None });
            Ok(())
        });
        walked.unwrap();
        rows
    }

    #[test]
    fn no_flipped_bit_of_a_page_header_hides_a_row_that_sqlite_reads() {
        const ROOT: u32 = 3;
        const HEADER_AND_OFFSETS_BYTES: u64 = 12;
        let directory = tempfile::tempdir().unwrap();
        let files = Directory::open(&directory.path().join("data")).unwrap();
        let conn = files.connect(STATE).unwrap();
        prepare(&conn, STATE, "OFF").unwrap();
        conn.execute_batch("create table t (name); insert into t values ('one'), ('two')").unwrap();
        drop(conn);
        let mut readable = 0;
        for bit in 0..8 * HEADER_AND_OFFSETS_BYTES {
            let at = u64::from(ROOT - 1) * PAGE_BYTES as u64 + bit / 8;
            let good = files.read_at(STATE, at, 1).unwrap();
            files.write_at(STATE, at, &[good[0] ^ 1 << (bit % 8)]).unwrap();
            let sql = "select name from t where rowid = 1";
            let first = files.connect(STATE).unwrap().query_row(sql, [], |row| row.get::<_, String>(0));
            if first.is_ok_and(|name| name == "one") {
                readable += 1;
                assert!(rows(&files, STATE, ROOT).contains(&Some(vec![Value::Text("one".into())])), "bit {bit}");
            }
            files.write_at(STATE, at, &good).unwrap();
        }
        assert!(readable > 0);
    }

    #[test]
    fn any_rows_are_read_as_sqlite_reads_them_and_no_damage_panics() {
        let directory = tempfile::tempdir().unwrap();
        let files = Directory::open(&directory.path().join("data")).unwrap();
        let conn = files.connect(STATE).unwrap();
        prepare(&conn, STATE, "OFF").unwrap();
        conn.execute_batch(
            "create table t3 (name, number, bytes); create table t4 (name primary key, number, bytes) without rowid",
        )
        .unwrap();
        let draw = |seed: u64, below: u64| raftdeck_state_machine::digest(&(seed, below)) % below;
        for seed in 0..400 {
            let number = draw(seed, u64::MAX).cast_signed() >> draw(seed, 64);
            let bytes = vec![seed as u8; draw(seed, 10_000) as usize >> draw(seed, 4)];
            let mut insert = conn.prepare(&format!("insert into t{} values (?, ?, ?)", 3 + seed % 2)).unwrap();
            insert.execute(params![format!("ä{seed}"), number, bytes]).unwrap();
        }
        for root in [3, 4] {
            conn.execute_batch(&format!("delete from t{root} where number % 5 = 2")).unwrap();
            let mut select = conn.prepare(&format!("select * from t{root}")).unwrap();
            let expected = select.query_map([], |row| (0..3).map(|column| row.get(column)).collect()).unwrap();
            assert!(rows(&files, STATE, root) == Vec::from_iter(expected.map(Result::ok)));
        }
        drop(conn);
        let pages = files.size(STATE).unwrap().unwrap() / PAGE_BYTES as u64;
        for seed in 0..600 {
            let at = draw(seed, pages) * PAGE_BYTES as u64 + (draw(seed, PAGE_BYTES as u64) >> draw(seed, 10));
            files.write_at(STATE, at, &[draw(seed, 256) as u8]).unwrap();
            if seed % 5 == 0 {
                assert!(!rows(&files, STATE, 3 + seed as u32 % 2).is_empty());
            }
        }
    }
}
