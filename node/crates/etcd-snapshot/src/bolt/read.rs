//! Reads a bbolt file, which we treat as untrusted input.
//!
//! Invariant: time and memory are proportional to the file's size. We never read a page twice, and we limit the total
//! size of the rows (key-value pairs).
//!
//! A page header has the page id (8 bytes), the kind (2), the number of elements (2) and the number of overflow pages
//! (4). In a tree, it is followed by one header per element, and then by the elements' keys and values.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{BRANCH, HEADER_BYTES, LEAF, MAGIC, VERSION, fnv1a};
use crate::SnapshotError::{self, Corrupt};

/// The size of the metadata, excluding its checksum.
const META_BYTES: usize = 56;

/// The flag of a row whose value is a bucket.
const IS_BUCKET: usize = 1;

const OUT_OF_BOUNDS: SnapshotError = Corrupt("an element lies outside of its page");

/// A key with its value.
pub(crate) type Pair = (Bytes, Bytes);

pub(crate) struct File {
    bytes: Bytes,
    page_bytes: usize,
    /// The pages read so far. A page that is reached twice means that the file is corrupt.
    visited: BTreeSet<usize>,
    /// How many more bytes of rows we may read. Running out means that rows overlap.
    row_bytes_left: usize,
    /// The rows of the root tree: each bucket's name, and the value that locates its tree.
    buckets: Vec<Pair>,
}

/// Reads a little-endian number of up to eight bytes.
fn read_u64(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    let digits = bytes.get(at..at.checked_add(length)?)?;
    Some(digits.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// Like [`read_u64`], but returns a `usize`, and fails if the number lies outside of `bytes`.
fn read_usize(bytes: &[u8], at: usize, length: usize) -> Result<usize, SnapshotError> {
    read_u64(bytes, at, length).and_then(|number| number.try_into().ok()).ok_or(OUT_OF_BOUNDS)
}

/// Returns `length` bytes from offset `at` without copying them, or `None` if they are out of bounds.
fn checked_slice(bytes: &Bytes, at: usize, length: usize) -> Option<Bytes> {
    Some(bytes.slice(at..at.checked_add(length).filter(|end| *end <= bytes.len())?))
}

/// Returns whether a file starts with bbolt's magic number.
pub(crate) fn has_magic(start: &[u8]) -> bool {
    read_u64(start, HEADER_BYTES, 4) == Some(MAGIC.into())
}

/// Returns the transaction id, page size and root page from the metadata at offset `at`, if it is valid.
fn meta(file: &[u8], at: usize) -> Option<(u64, usize, usize)> {
    let meta = file.get(at..)?.get(HEADER_BYTES..)?;
    // The fields that we use are at these offsets: version 4, page size 8, root page 16, transaction id 48.
    let is_valid =
        read_u64(meta, META_BYTES, 8)? == fnv1a(&meta[..META_BYTES]) && read_u64(meta, 4, 4)? == u64::from(VERSION);
    if !is_valid {
        return None;
    }
    let transaction = read_u64(meta, 48, 8)?;
    let page_bytes = read_usize(meta, 8, 4).ok().filter(|bytes| *bytes >= 512)?;
    let root = read_usize(meta, 16, 8).ok()?;
    Some((transaction, page_bytes, root))
}

impl File {
    pub(crate) fn open(bytes: Bytes) -> Result<File, SnapshotError> {
        let first = meta(&bytes, 0).ok_or(Corrupt("its first page is not that of bbolt, version 2"))?;
        // The second copy of the metadata is one page further on. If it is valid, use whichever copy has the higher
        // transaction id.
        let (_, page_bytes, root) = meta(&bytes, first.1).map_or(first, |second| second.max(first));
        // Allow twice the file's size, because a small bucket is stored inline in its parent row and is read twice.
        let mut file =
            File { row_bytes_left: 2 * bytes.len(), bytes, page_bytes, visited: BTreeSet::new(), buckets: Vec::new() };
        let root = file.page(root)?;
        file.buckets = file.rows(root, IS_BUCKET)?;
        Ok(file)
    }

    /// Returns a bucket's rows in key order, or `None` if the bucket does not exist.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Vec<Pair>>, SnapshotError> {
        let Some((_, bucket)) = self.buckets.iter().find(|(bucket_name, _)| bucket_name == name).cloned() else {
            return Ok(None);
        };
        // A root page of 0 means that the bucket is stored inline.
        let root = match read_usize(&bucket, 0, 8)? {
            0 => {
                checked_slice(&bucket, HEADER_BYTES, bucket.len().saturating_sub(HEADER_BYTES)).ok_or(OUT_OF_BOUNDS)?
            }
            root => self.page(root)?,
        };
        self.rows(root, 0).map(Some)
    }

    /// Returns a page together with its overflow pages, which follow it directly in the file.
    fn page(&mut self, id: usize) -> Result<Bytes, SnapshotError> {
        let missing = Corrupt("a page is missing");
        let at = id.checked_mul(self.page_bytes).ok_or(missing)?;
        let header = checked_slice(&self.bytes, at, HEADER_BYTES).ok_or(missing)?;
        if read_usize(&header, 0, 8)? != id || !self.visited.insert(id) {
            return Err(Corrupt("a page is in the wrong place, or is used twice"));
        }
        let length = read_usize(&header, 12, 4)?.saturating_add(1).saturating_mul(self.page_bytes);
        checked_slice(&self.bytes, at, length).ok_or(missing)
    }

    /// Returns the rows of a tree, all of which must have these flags.
    fn rows(&mut self, root: Bytes, flags: usize) -> Result<Vec<Pair>, SnapshotError> {
        let mut rows = Vec::<Pair>::new();
        let mut pages = vec![root];
        // Walk the tree depth first. Children are pushed in reverse, so that we visit the leaves in key order.
        while let Some(page) = pages.pop() {
            let elements = (1..=read_usize(&page, 10, 2)?).map(|position| position * HEADER_BYTES);
            match read_usize(&page, 8, 2)? as u16 {
                BRANCH => {
                    for at in elements.rev() {
                        // The last 8 bytes of a branch element are the page id of the child.
                        let child = self.page(read_usize(&page, at + 8, 8)?)?;
                        pages.push(child);
                    }
                }
                LEAF => {
                    for at in elements {
                        // A leaf element has four 4-byte fields: flags, the key's offset from this element, the key's
                        // length and the value's length. We slice the key and value together, and then split off the
                        // key.
                        let start = at.saturating_add(read_usize(&page, at + 4, 4)?);
                        let key_bytes = read_usize(&page, at + 8, 4)?;
                        let mut value =
                            checked_slice(&page, start, key_bytes.saturating_add(read_usize(&page, at + 12, 4)?))
                                .ok_or(OUT_OF_BOUNDS)?;
                        self.row_bytes_left = self
                            .row_bytes_left
                            .checked_sub(HEADER_BYTES + value.len())
                            .ok_or(Corrupt("its rows overlap"))?;
                        let key = value.split_to(key_bytes);
                        if read_usize(&page, at, 4)? != flags || rows.last().is_some_and(|(last, _)| *last >= key) {
                            return Err(Corrupt("a row is of the wrong kind, or out of order"));
                        }
                        rows.push((key, value));
                    }
                }
                _ => return Err(Corrupt("a page is no part of a tree")),
            }
        }
        Ok(rows)
    }
}
