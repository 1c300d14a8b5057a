//! Exports the keys, leases and users, without history, as a snapshot that both etcd and Raftdeck can restore.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use raftdeck_keys::{Contents, KeyValue, Span};
use raftdeck_shared::{etcd::etcdserverpb::SnapshotResponse, task, wire::MB};
use tonic::Status;

use super::{
    errors::{refused, stopped},
    reader,
    store::Store,
};

const CHUNK_BYTES: usize = 256 << 10;

pub(super) type Chunks = BoxStream<'static, Result<SnapshotResponse, Status>>;

/// Builds a snapshot in memory and returns it as a stream of chunks.
pub(super) async fn export(store: &Store) -> Result<Chunks, Status> {
    let permit = Arc::clone(&store.snapshots).try_acquire_owned();
    let permit = permit.map_err(|_| Status::resource_exhausted("another snapshot of this node is under way"))?;
    let (revision, leases, auth) =
        store.query(|keys| (keys.revision(), keys.lease_ttls(), keys.auth().clone())).await?;
    // Read all keys as of that revision, page by page, up to the memory limit.
    let mut all: Vec<KeyValue> = Vec::new();
    let mut bytes = 0;
    let bytes_max = store.context.budget.state_bytes;
    let mut rest = Some(Span::prefix(""));
    while let Some(span) = rest {
        // The page includes this revision's deletions, because a watch that resumes from it must see them.
        let (page, after) = reader::page(store.handle(), span, revision).await?.map_err(refused)?;
        bytes += page.iter().map(|key| (key.key.len() + key.value.len()) as u64).sum::<u64>();
        if bytes > bytes_max {
            return Err(Status::resource_exhausted(format!(
                "a snapshot is made in memory, and the keys take more than {} MB, its limit by the memory budget; \
                 `raftdeck backup` has no limit",
                bytes_max / MB
            )));
        }
        all.extend(page);
        rest = after;
    }
    let contents = Contents { revision, compacted: revision, changes: all, leases, auth };
    let (file, permit) = task::spawn_blocking(move || (Bytes::from(raftdeck_etcd_snapshot::write(contents)), permit))
        .await
        .map_err(|_| stopped())?;
    let header = store.header(revision);
    // The stream keeps the permit, so no other snapshot can start while this file is in memory.
    let chunks = stream::unfold((file, permit), move |(mut rest, permit)| async move {
        if rest.is_empty() {
            return None;
        }
        let blob = rest.split_to(rest.len().min(CHUNK_BYTES));
        Some((Ok(SnapshotResponse { header, remaining_bytes: rest.len() as u64, blob }), (rest, permit)))
    });
    Ok(chunks.boxed())
}
