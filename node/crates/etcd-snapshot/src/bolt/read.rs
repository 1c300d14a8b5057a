//! Reads a file, which may be anything.
//!
//! Invariant: time and memory are bounded by the size of the file. No page is read twice, and the rows together are no larger than the file.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{BRANCH, HEADER_BYTES, LEAF, MAGIC, VERSION, fnv1a};
use crate::SnapshotError::{self, Corrupt};

/// The fields of the metadata, without their checksum.
const META_BYTES: usize = 56;

/// The flag of a row whose value is a bucket.
const IS_BUCKET: usize = 1;

const OUTSIDE: SnapshotError = Corrupt("an element lies outside of its page");

/// A key with its value.
pub(crate) type Pair = (Bytes, Bytes);

pub(crate) struct File {
    bytes: Bytes,
    page_bytes: usize,
    visited: BTreeSet<usize>,
    /// The bytes of the file that no row has taken so far.
    left: usize,
    buckets: Vec<Pair>,
}

/// Reads a number of up to eight bytes.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    let digits = bytes.get(at..at.checked_add(length)?)?;
    Some(digits.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn size(bytes: &[u8], at: usize, length: usize) -> Result<usize, SnapshotError> {
    number(bytes, at, length).and_then(|number| number.try_into().ok()).ok_or(OUTSIDE)
}

fn part(bytes: &Bytes, at: usize, length: usize) -> Option<Bytes> {
    Some(bytes.slice(at..at.checked_add(length).filter(|end| *end <= bytes.len())?))
}

/// Whether a file begins as one of bbolt does.
pub(crate) fn has_magic(start: &[u8]) -> bool {
    number(start, HEADER_BYTES, 4) == Some(MAGIC.into())
}

/// Returns the transaction, the size of a page and the page of the root, if the metadata at this place is sound.
fn meta(file: &[u8], at: usize) -> Option<(u64, usize, usize)> {
    let meta = file.get(at..)?.get(HEADER_BYTES..)?;
    let is_healthy =
        number(meta, META_BYTES, 8)? == fnv1a(&meta[..META_BYTES]) && number(meta, 4, 4)? == u64::from(VERSION);
    is_healthy.then_some((
        number(meta, 48, 8)?,
        size(meta, 8, 4).ok().filter(|bytes| *bytes >= 512)?,
        size(meta, 16, 8).ok()?,
    ))
}

impl File {
    pub(crate) fn open(bytes: Bytes) -> Result<File, SnapshotError> {
        let first = meta(&bytes, 0).ok_or(Corrupt("its first page is not that of bbolt, version 2"))?;
        let (_, page_bytes, root) = meta(&bytes, first.1).map_or(first, |second| second.max(first));
        // A small bucket is inside the row that names it, and so is taken twice.
        let mut file = File { left: 2 * bytes.len(), bytes, page_bytes, visited: BTreeSet::new(), buckets: Vec::new() };
        let root = file.page(root)?;
        file.buckets = file.rows(root, IS_BUCKET)?;
        Ok(file)
    }

    /// Returns the rows of a bucket, in their order; `None` if there is no such bucket.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Vec<Pair>>, SnapshotError> {
        let Some((_, bucket)) = self.buckets.iter().find(|(own, _)| own == name).cloned() else { return Ok(None) };
        let root = match size(&bucket, 0, 8)? {
            0 => part(&bucket, HEADER_BYTES, bucket.len().saturating_sub(HEADER_BYTES)).ok_or(OUTSIDE)?,
            root => self.page(root)?,
        };
        self.rows(root, 0).map(Some)
    }

    fn page(&mut self, id: usize) -> Result<Bytes, SnapshotError> {
        let missing = Corrupt("a page is missing");
        let at = id.checked_mul(self.page_bytes).ok_or(missing)?;
        let header = part(&self.bytes, at, HEADER_BYTES).ok_or(missing)?;
        if size(&header, 0, 8)? != id || !self.visited.insert(id) {
            return Err(Corrupt("a page is in the wrong place, or is used twice"));
        }
        let length = size(&header, 12, 4)?.saturating_add(1).saturating_mul(self.page_bytes);
        part(&self.bytes, at, length).ok_or(missing)
    }

    /// Returns the rows of a tree, all of which must have these flags.
    fn rows(&mut self, root: Bytes, flags: usize) -> Result<Vec<Pair>, SnapshotError> {
        let (mut rows, mut pages) = (Vec::<Pair>::new(), vec![root]);
        while let Some(page) = pages.pop() {
            let elements = (1..=size(&page, 10, 2)?).map(|place| place * HEADER_BYTES);
            match size(&page, 8, 2)? as u16 {
                BRANCH => elements
                    .rev()
                    .try_for_each(|at| self.page(size(&page, at + 8, 8)?).map(|child| pages.push(child)))?,
                LEAF => {
                    for at in elements {
                        let (start, key_bytes) = (at.saturating_add(size(&page, at + 4, 4)?), size(&page, at + 8, 4)?);
                        let mut value =
                            part(&page, start, key_bytes.saturating_add(size(&page, at + 12, 4)?)).ok_or(OUTSIDE)?;
                        self.left =
                            self.left.checked_sub(HEADER_BYTES + value.len()).ok_or(Corrupt("its rows overlap"))?;
                        let key = value.split_to(key_bytes);
                        if size(&page, at, 4)? != flags || rows.last().is_some_and(|(last, _)| *last >= key) {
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
