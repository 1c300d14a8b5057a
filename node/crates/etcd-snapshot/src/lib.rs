//! Reads and writes etcd snapshots, as made by `etcdctl snapshot save`: a bbolt database followed by its SHA-256.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | a change's position: revision, `_`, index in the revision, `t` if a deletion | that version of the key |
//! | `lease` | the lease id | the lease's id and TTL |
//! | `meta` | `scheduledCompactRev`, `finishedCompactRev` | a position |
//! | `auth`, `authUsers`, `authRoles` | see `users` | |

mod bolt;
#[cfg(test)]
mod tests;
mod users;

use bytes::Bytes;
use prost::Message;
use raftdeck_keys::{Contents, KeyValue, LeaseId};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use self::{
    SnapshotError::Corrupt,
    bolt::read::{File, Pair},
};

pub use self::bolt::write::EMPTY_BYTES;

/// Page sizes are a multiple of this, so we can tell from a file's length whether it ends in a checksum.
const SECTOR_BYTES: usize = 512;

/// An upper bound on revisions and versions. No real store reaches it, and it leaves headroom against overflow.
const NUMBER_MAX: i64 = 1 << 62;

/// The keys in the `meta` bucket that hold the revision of the last finished and the last scheduled compaction.
const COMPACTIONS: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];

/// Why a file cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("it is not a snapshot of etcd")]
    Foreign,
    #[error("it ends without a checksum: it is truncated, or was not made by `etcdctl snapshot save`")]
    NoChecksum,
    #[error("it is a damaged snapshot of etcd: {0}")]
    Corrupt(&'static str),
}

#[derive(Message)]
struct StoredKey {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(int64, tag = "2")]
    created: i64,
    #[prost(int64, tag = "3")]
    modified: i64,
    #[prost(int64, tag = "4")]
    version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
    #[prost(int64, tag = "6")]
    lease: i64,
}

#[derive(Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_s: i64,
}

/// Returns whether a file that starts with these bytes is a bbolt database. The first 20 bytes are enough.
#[must_use]
pub fn is_snapshot(start: &[u8]) -> bool {
    bolt::read::has_magic(start)
}

/// Appends the checksum to a database.
pub fn seal(database: &mut Vec<u8>) {
    database.extend(digest(&SHA256, database).as_ref());
}

/// Reads a snapshot. The returned keys and values share its buffer.
pub fn read(mut snapshot: Bytes) -> Result<Contents, SnapshotError> {
    if !is_snapshot(&snapshot) {
        return Err(SnapshotError::Foreign);
    }
    if snapshot.len() % SECTOR_BYTES != SHA256_OUTPUT_LEN {
        return Err(SnapshotError::NoChecksum);
    }
    let checksum = snapshot.split_off(snapshot.len() - SHA256_OUTPUT_LEN);
    if checksum != digest(&SHA256, &snapshot).as_ref() {
        return Err(Corrupt("it does not match its checksum"));
    }
    let mut file = File::open(snapshot)?;
    let (changes, meta) = file.bucket("key")?.zip(file.bucket("meta")?).ok_or(SnapshotError::Foreign)?;
    let changes = changes.into_iter().map(decode_change).collect::<Result<Vec<_>, _>>()?;
    let mut compactions = meta.iter().filter(|(name, _)| COMPACTIONS.iter().any(|known| name == known));
    // Use the later of the two compaction revisions, or -1 if the store was never compacted.
    let compacted =
        compactions.try_fold(-1, |last, (_, position)| parse_revision(position).map(|revision| revision.max(last)))?;
    let lease = |(_, value): Pair| decode(value).map(|StoredLease { id, ttl_s }| (LeaseId(id), ttl_s));
    let leases = file.bucket("lease")?.into_iter().flatten().map(lease).collect::<Result<_, _>>()?;
    // The store's revision is not recorded, so we derive it from the last change or compaction. An empty store is at 1.
    let revision = changes.last().map_or(1, |last| last.modified).max(compacted);
    Ok(Contents { revision, compacted, changes, leases, auth: users::read(&mut file)? })
}

/// Writes a snapshot. The changes may be in any order, except for two changes to one key in the same revision.
#[must_use]
pub fn write(Contents { compacted, changes, leases, auth, revision: _ }: Contents) -> Vec<u8> {
    let position =
        |revision: i64, sub_revision: i64| [&revision.to_be_bytes()[..], b"_", &sub_revision.to_be_bytes()].concat();
    let changes = changes.into_iter().zip(0..).map(
        |(KeyValue { key, value, created, modified, version, lease, .. }, sub_revision)| {
            let mut position = position(modified, sub_revision);
            let stored = StoredKey { key, created, modified, version, value, lease: lease.0 };
            // Version 0 means a deletion, which etcd marks with a `t` (tombstone) after the position.
            if version == 0 {
                position.push(b't');
            }
            (position, stored.encode_to_vec())
        },
    );
    let leases = leases
        .into_iter()
        .map(|(LeaseId(id), ttl_s)| (id.to_be_bytes().into(), StoredLease { id, ttl_s }.encode_to_vec()));
    let meta_keys: &[&str] = if compacted >= 0 { &COMPACTIONS } else { &[] };
    let meta = meta_keys.iter().map(|name| (name.as_bytes().into(), position(compacted, 0)));
    let buckets = [("key", changes.collect()), ("lease", leases.collect()), ("meta", meta.collect())];
    let mut file = bolt::write::file(buckets.into_iter().chain(users::buckets(auth)).collect());
    seal(&mut file);
    file
}

fn decode<T: Message + Default>(value: Bytes) -> Result<T, SnapshotError> {
    T::decode(value).map_err(|_| Corrupt("a record cannot be read"))
}

/// Returns the revision in a position. A position is the revision (8 bytes, big-endian), `_`, the index within that
/// revision (8 bytes), and an optional `t`.
fn parse_revision(position: &[u8]) -> Result<i64, SnapshotError> {
    let is_position = matches!(position.len(), 17 | 18) && position[8] == b'_';
    let revision = position.first_chunk().map(|bytes| i64::from_be_bytes(*bytes));
    revision
        .filter(|revision| is_position && (0..NUMBER_MAX).contains(revision))
        .ok_or(Corrupt("a revision is out of range"))
}

/// Decodes a row of the `key` bucket, and checks that the stored key is consistent with its position.
fn decode_change((position, value): Pair) -> Result<KeyValue, SnapshotError> {
    let revision = parse_revision(&position)?;
    let StoredKey { key, created, modified, version, value, lease } = decode(value)?;
    match &position[17..] {
        _ if key.is_empty() || revision == 0 => Err(Corrupt("a change has no key or no revision")),
        b"t" => Ok(KeyValue { key, modified: revision, ..KeyValue::default() }),
        [] if modified == revision && (1..=modified).contains(&created) && (1..NUMBER_MAX).contains(&version) => {
            Ok(KeyValue { key, value, absent_bytes: 0, created, modified, version, lease: LeaseId(lease) })
        }
        _ => Err(Corrupt("a key contradicts its revision")),
    }
}
