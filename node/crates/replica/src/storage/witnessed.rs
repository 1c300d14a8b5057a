//! The file in which a node remembers what its peers have flushed, so that it still notices a peer's rollback after it
//! has restarted itself. See `witness` in the Raft core.
//!
//! The file has one record for each group and peer, and is overwritten in place. Each record has its own checksum and
//! stays true for ever, so a torn write or a corrupt file can only make the node a less informed witness. The checksum
//! covers the node's storage id, so a node that starts as a new member knows nothing.

use std::io;

use raftdeck_raft::{Flushed, Index, NodeId, StorageId, Term, Witnessed};
use raftdeck_types::Millis;

use super::{Files, WITNESSED};

/// The minimum interval between two writes of the file.
pub const WRITTEN_EVERY_MS: Millis = Millis(1_000);

/// A record holds the group's position, the peer, its storage id (two numbers), the term and the index. Padding and a
/// checksum follow. The size divides that of a sector, so a torn write never splits a record.
const RECORD_BYTES: usize = 64;
const CHECKSUM_BYTES: usize = 4;

/// Returns what the directory with this storage id has stored for each group, without the records that are unreadable.
#[must_use]
pub fn read(files: &dyn Files, own: StorageId, groups: usize) -> Vec<Witnessed> {
    let size = files.size(WITNESSED).ok().flatten().unwrap_or(0);
    let bytes = files.read_at(WITNESSED, 0, size as usize).unwrap_or_default();
    let mut all = vec![Witnessed::new(); groups];
    for record in bytes.as_chunks::<RECORD_BYTES>().0 {
        if let Some((position, peer, flushed)) = decode(record, own)
            && let Some(witnessed) = all.get_mut(position)
        {
            witnessed.insert(peer, flushed);
        }
    }
    all
}

/// Replaces the content of the file. `groups` has one element for each group.
///
/// # Errors
/// The file cannot be written. The node can continue.
pub fn write(files: &dyn Files, own: StorageId, groups: &[Witnessed]) -> io::Result<()> {
    let mut bytes = Vec::new();
    for (position, witnessed) in groups.iter().enumerate() {
        bytes.extend(witnessed.iter().flat_map(|(peer, flushed)| encode(own, position, *peer, *flushed)));
    }
    // Overwrite any further records with zeros.
    let size = files.size(WITNESSED)?.unwrap_or(0);
    bytes.resize(bytes.len().max(size as usize), 0);
    files.write_at(WITNESSED, 0, &bytes)?;
    files.sync(WITNESSED)
}

fn encode(own: StorageId, position: usize, peer: NodeId, Flushed { storage, term, index }: Flushed) -> Vec<u8> {
    let numbers = [position as u64, peer.0, (storage.0 >> u64::BITS) as u64, storage.0 as u64, term.0, index.0];
    let mut bytes = Vec::from_iter(numbers.into_iter().flat_map(u64::to_le_bytes));
    bytes.resize(RECORD_BYTES - CHECKSUM_BYTES, 0);
    let checksum = crc32fast::hash(&[&bytes[..], &own.0.to_le_bytes()].concat());
    bytes.extend(checksum.to_le_bytes());
    bytes
}

/// Returns a record's group position, peer and entry, or `None` if it is corrupt or belongs to another storage id.
fn decode(record: &[u8; RECORD_BYTES], own: StorageId) -> Option<(usize, NodeId, Flushed)> {
    let number = |field: usize| u64::from_le_bytes(record.as_chunks().0[field]);
    let position = usize::try_from(number(0)).ok()?;
    let peer = NodeId(number(1));
    let storage = StorageId((u128::from(number(2)) << u64::BITS) | u128::from(number(3)));
    let flushed = Flushed { storage, term: Term(number(4)), index: Index(number(5)) };
    (encode(own, position, peer, flushed) == record).then_some((position, peer, flushed))
}
