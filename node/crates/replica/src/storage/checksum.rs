//! Row checksums, and the hash chain that links each log entry to its predecessor.
//!
//! The checksum (CRC-32) detects a single corrupt row. The chain (the first 16 bytes of a BLAKE3 hash) covers the entry
//! *and* everything before it. Two logs with the same chain at an index are identical up to that index, and a valid
//! entry that is stale or misplaced does not match. In a log that starts after a snapshot, the chain is seeded with the
//! snapshot's index and term.

use std::borrow::Cow;

use bytes::Bytes;
use raftdeck_raft::{Entry, EntryKind, Index, Membership, Term};

/// The hash of a log up to some entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chain(pub(super) [u8; 16]);

/// An entry in its stored form. The checksum and the chain are computed over this form.
#[derive(Clone, Debug)]
pub(crate) struct RawEntry<'a> {
    pub(super) index: Index,
    pub(super) term: Term,
    pub(super) kind: i64,
    pub(super) payload: Cow<'a, [u8]>,
}

impl<'a> From<&'a Entry> for RawEntry<'a> {
    fn from(entry: &'a Entry) -> RawEntry<'a> {
        let (kind, payload) = match &entry.kind {
            EntryKind::Noop => (1, Cow::Borrowed(&[][..])),
            EntryKind::Command(payload) => (2, Cow::Borrowed(&payload[..])),
            EntryKind::Membership(membership) => (3, Cow::Owned(membership_bytes(membership))),
        };
        RawEntry { index: entry.index, term: entry.term, kind, payload }
    }
}

impl RawEntry<'_> {
    /// Decodes the entry; `None` if its kind or content is unknown.
    pub(super) fn decode(self) -> Option<Entry> {
        let kind = match self.kind {
            1 if self.payload.is_empty() => EntryKind::Noop,
            2 => EntryKind::Command(Bytes::from(self.payload.into_owned())),
            3 => EntryKind::Membership(Box::new(membership_from(&self.payload)?)),
            _ => return None,
        };
        Some(Entry { index: self.index, term: self.term, kind })
    }

    /// Computes the checksum. It includes the index, so a misplaced row does not match.
    pub(super) fn checksum(&self, group: u64) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&group.to_le_bytes());
        hasher.update(&self.index.0.to_le_bytes());
        hasher.update(&self.term.0.to_le_bytes());
        hasher.update(&[self.kind.to_le_bytes()[0]]);
        hasher.update(&self.payload);
        hasher.finalize()
    }
}

pub(super) fn membership_bytes(membership: &Membership) -> Vec<u8> {
    postcard::to_vec(membership).expect("a membership can be written as bytes")
}

/// Decodes a membership; `None` if the bytes are malformed.
pub(super) fn membership_from(bytes: &[u8]) -> Option<Membership> {
    postcard::from_bytes_exact(bytes).ok()
}

impl Chain {
    /// Extends the chain by one entry.
    pub(super) fn extended(self, raw: &RawEntry<'_>) -> Chain {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.0);
        hasher.update(&raw.index.0.to_le_bytes());
        hasher.update(&raw.term.0.to_le_bytes());
        hasher.update(&[raw.kind.to_le_bytes()[0]]);
        hasher.update(&raw.payload);
        Chain::from_hasher(&hasher)
    }

    /// Returns the initial chain of a log that starts after a snapshot.
    pub(super) fn after_snapshot(index: Index, term: Term) -> Chain {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"raftdeck log start");
        hasher.update(&index.0.to_le_bytes());
        hasher.update(&term.0.to_le_bytes());
        Chain::from_hasher(&hasher)
    }

    fn from_hasher(hasher: &blake3::Hasher) -> Chain {
        let mut prefix = [0; 16];
        prefix.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        Chain(prefix)
    }
}
