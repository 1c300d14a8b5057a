//! Exports the keys and leases as a snapshot that etcd can restore. It has no history and no users.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use prost::Message as _;
use raftdeck_keys::{KeyValue, LeaseId, Span};
use raftdeck_shared::etcd::etcdserverpb::SnapshotResponse;
use ring::digest::{SHA256, digest};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::{
    bolt,
    convert::key_value,
    errors::{refused, stopped},
    store::Store,
};

/// Most keys that are read at a time: the replica does nothing else meanwhile.
const PAGE_KEYS: usize = 5_000;

const CHUNK_BYTES: usize = 256 << 10;

pub(super) type Chunks = BoxStream<'static, Result<SnapshotResponse, Status>>;

/// A lease as etcd stores it.
#[derive(prost::Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_s: i64,
}

/// Makes a snapshot in memory, and returns it in chunks.
pub(super) async fn export(store: &Store) -> Result<Chunks, Status> {
    let permit = Arc::clone(&store.snapshots).try_acquire_owned();
    let permit = permit.map_err(|_| Status::resource_exhausted("another snapshot of this node is under way"))?;
    let (revision, leases) = store.query(|keys| (keys.revision(), keys.lease_ttls())).await?;
    let mut all: Vec<KeyValue> = Vec::new();
    let mut rest = Some(Span::prefix(""));
    while let Some(span) = rest {
        let read = store.query(move |keys| {
            let (piece, rest) = keys.split_span(&span, revision, PAGE_KEYS);
            keys.page(&piece, revision, PAGE_KEYS).map(|page| (page, rest))
        });
        let (page, after) = read.await?.map_err(refused)?;
        all.extend(page);
        rest = after;
    }
    let (file, permit) =
        spawn_blocking(move || (encode(revision, all, leases), permit)).await.map_err(|_| stopped())?;
    let header = store.header(revision);
    let chunks = stream::unfold((file, permit), move |(mut rest, permit)| async move {
        let blob = Some(rest.split_to(rest.len().min(CHUNK_BYTES))).filter(|blob| !blob.is_empty())?;
        Some((Ok(SnapshotResponse { header, remaining_bytes: rest.len() as u64, blob }), (rest, permit)))
    });
    Ok(chunks.boxed())
}

/// Returns the database of an etcd that was compacted at this revision, followed by its checksum.
fn encode(revision: i64, keys: Vec<KeyValue>, leases: Vec<(LeaseId, i64)>) -> Bytes {
    // etcd orders changes by their revision, and by a number that is unique within it.
    let position = |revision: i64, within: i64| [&revision.to_be_bytes()[..], b"_", &within.to_be_bytes()].concat();
    let keys = keys.into_iter().zip(0..).map(|(key, at)| (position(key.modified, at), key_value(key).encode_to_vec()));
    let leases = leases
        .into_iter()
        .map(|(LeaseId(id), ttl_s)| (id.to_be_bytes().into(), StoredLease { id, ttl_s }.encode_to_vec()));
    let meta = ["finishedCompactRev", "scheduledCompactRev"].map(|name| (name.into(), position(revision, 0)));
    let mut file = bolt::file(vec![("key", keys.collect()), ("lease", leases.collect()), ("meta", meta.into())]);
    file.extend(digest(&SHA256, &file).as_ref());
    file.into()
}
