//! Fills in the values missing from replies and events, from the replica's memory or from the state database.
//!
//! A key is *absent* if it carries only its value's length. Each stored change has a numeric *position* in the state
//! database.

use std::collections::HashMap;

use bytes::Bytes;
use raftdeck_keys::{KeyValue, Outcome, Reply};
use raftdeck_replica::storage::StateStore;
use tonic::Status;

use super::errors::stopped;
use crate::handle::Handle;

/// Maximum number of values to look up in one batch. `BATCH_BYTES` is the batch's approximate size limit.
const BATCH_KEYS: usize = 1_000;
const BATCH_BYTES: usize = 4 << 20;

/// Values are only cached for reads of up to this many keys. Caching a long list would evict frequently read values.
const CACHED_KEYS_MAX: usize = 64;

/// Reads the values at the given storage positions, skipping any that are no longer stored.
pub(super) async fn read(handle: &Handle, positions: Vec<u64>) -> Result<Vec<(u64, Bytes)>, Status> {
    Ok(read_changes(handle, positions).await?.into_iter().map(|(position, change)| (position, change.value)).collect())
}

async fn read_changes(handle: &Handle, positions: Vec<u64>) -> Result<Vec<(u64, KeyValue)>, Status> {
    if positions.is_empty() {
        return Ok(Vec::new());
    }
    let changes = handle.read_state(move |conn| StateStore::key_changes(conn, &positions)).await;
    changes.map_err(|error| Status::data_loss(error.to_string()))
}

/// Calls [`complete`] on the keys in a reply.
pub(super) async fn complete_reply(handle: &Handle, reply: &mut Reply) -> Result<bool, Status> {
    let mut absent = Vec::new();
    if let Ok(Outcome::Done(done)) = &mut reply.outcome {
        done.for_each_key(&mut |key| {
            if key.is_absent() {
                absent.push(key);
            }
        });
    }
    complete(handle, absent).await
}

/// Fills in these keys' missing values. Returns false if a compaction has removed any of them.
pub(super) async fn complete(handle: &Handle, mut keys: Vec<&mut KeyValue>) -> Result<bool, Status> {
    keys.retain(|key| key.is_absent());
    let should_cache = keys.len() <= CACHED_KEYS_MAX;
    let mut rest = &mut keys[..];
    while !rest.is_empty() {
        // Split off the next batch. It has at least one key, even if that key's value exceeds the size limit.
        let mut bytes = 0;
        let fits = |key: &&&mut KeyValue| {
            bytes += key.value_bytes();
            bytes <= BATCH_BYTES
        };
        let count = rest.iter().take(BATCH_KEYS).take_while(fits).count().max(1);
        let batch;
        (batch, rest) = rest.split_at_mut(count);
        if !Box::pin(complete_batch(handle, batch, should_cache)).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Does the work of [`complete`] for one batch. If `should_cache` is set, offers the values to the replica's cache.
async fn complete_batch(handle: &Handle, keys: &mut [&mut KeyValue], should_cache: bool) -> Result<bool, Status> {
    let Some(changes) = look_up(handle, keys).await? else { return Ok(false) };
    let positions = changes.iter().filter(|(_, change)| change.is_absent()).map(|(position, _)| *position);
    let stored = HashMap::<_, _>::from_iter(read_changes(handle, positions.collect()).await?);
    for (key, (position, change)) in keys.iter_mut().zip(&changes) {
        // Only use the row from disk if it is the same change. Otherwise, fall back to the copy in memory.
        let stored = stored.get(position).filter(|stored| (&stored.key, stored.modified) == (&key.key, key.modified));
        let source = stored.unwrap_or(change);
        key.value = source.value.clone();
        key.absent_bytes = source.absent_bytes;
    }
    // A value is still missing. If the store still lists its change, data is lost. Otherwise, a compaction removed the
    // change while we were reading.
    if let Some(at) = keys.iter().position(|key| key.is_absent()) {
        let revision = keys[at].modified;
        let missing = Status::data_loss(format!("the state database lacks a value of revision {revision}"));
        return if look_up(handle, &keys[at..=at]).await?.is_some() { Err(missing) } else { Ok(false) };
    }
    if should_cache && !stored.is_empty() {
        handle.offer(stored.into_iter().map(|(position, change)| (position, change.value)).collect());
    }
    Ok(true)
}

/// Finds the stored change and storage position for each key. Returns `None` if any has been removed.
async fn look_up(handle: &Handle, keys: &[&mut KeyValue]) -> Result<Option<Vec<(u64, KeyValue)>>, Status> {
    let keys = Vec::from_iter(keys.iter().map(|key| KeyValue::clone(key)));
    let query = handle.query(move |replica, _| {
        let store = &replica.machine().service().keys;
        keys.iter().map(|key| store.stored_as(key).map(|(position, change)| (position, change.clone()))).collect()
    });
    query.await.map_err(|_| stopped())
}
