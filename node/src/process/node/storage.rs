//! Opens the data directory, and watches it while the node runs.

use std::{sync::Arc, time::Duration};

use futures_util::future::select_all;
use raftdeck_platform::resources::free_space;
use raftdeck_raft::{StorageId, Witnessed};
use raftdeck_replica::{
    group::Replica,
    scheduler::Budget,
    storage::{self, Directory, Files, Identity, OpenedNode, StorageError, witnessed},
};
use raftdeck_shared::task;
use tokio::sync::watch;
use tracing::debug;

use super::{NodeError, Options, unwrap_joined};
use crate::handle;

/// How often the node checks that its files still exist.
const FILES_CHECKED_EVERY: Duration = Duration::from_secs(1);

/// Minimum interval between increments of the data directory's generation.
const GENERATION_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Storage {
    pub(super) directory: Directory,
    pub(super) opened: OpenedNode,
}

/// Opens the data directory, with the logs and state databases of all groups. Fails if a log has an entry that this
/// release cannot read.
pub(super) async fn open(Options { cluster, node, data, .. }: &Options, budget: &Budget) -> Result<Storage, NodeError> {
    let identity = Identity { cluster_id: cluster.cluster_id.clone(), node: node.id };
    let path = data.clone();
    let groups = cluster.groups.count;
    let log_bytes = budget.log_bytes_max();
    let opening = task::spawn_blocking(move || {
        let directory = Directory::open(&path)?;
        free_space::release_reserve(&path);
        let opened = storage::open_with_budget(&directory, groups, &identity, log_bytes)?;
        // Remember which files are open, so that `files_replaced` can detect a change.
        directory.record_open_files().map_err(|source| StorageError::Io { file: "data directory", source })?;
        Ok(Storage { directory, opened })
    });
    let storage = unwrap_joined(opening.await).map_err(|source| NodeError::storage(data, source))?;
    // Refuse to start now, rather than fail later when the entry is applied.
    let mut entries = storage.opened.groups.iter().flat_map(|group| &group.found.entries);
    match entries.find(|entry| !Replica::can_read(entry)).map(|entry| entry.index) {
        Some(index) => Err(NodeError::NewerEntry { data: data.clone(), index }),
        None => Ok(storage),
    }
}

/// Waits until one of the open files is removed or replaced. See [`Directory::check`].
pub(super) async fn files_replaced(directory: &Directory) -> StorageError {
    let mut clock = tokio::time::interval(FILES_CHECKED_EVERY);
    loop {
        clock.tick().await;
        if let Err(error) = directory.check() {
            return error;
        }
    }
}

/// Advances the data directory's generation whenever a replica's state (such as its log or term) changes. The
/// generation is a counter that lets a later start detect that the directory was replaced by an old copy.
pub(super) async fn advance_generations(
    directory: Directory,
    storage_id: String,
    mut states: Vec<watch::Receiver<handle::ReplicaState>>,
) {
    while select_all(states.iter_mut().map(|replica_state| Box::pin(replica_state.changed()))).await.0.is_ok() {
        states.iter_mut().for_each(watch::Receiver::mark_unchanged);
        let (directory, storage_id) = (directory.clone(), storage_id.clone());
        let advancing = task::spawn_blocking(move || storage::advance_generation(&directory, &storage_id));
        if let Ok(Err(error)) = advancing.await {
            debug!("cannot advance the generation of the data directory: {error}");
        }
        tokio::time::sleep(GENERATION_EVERY).await;
    }
}

/// Stores what the groups know about the disks of their peers, whenever that changes.
pub(super) async fn store_witnessed(
    files: Arc<dyn Files>,
    own: StorageId,
    mut groups: watch::Receiver<Vec<Witnessed>>,
) {
    while groups.changed().await.is_ok() {
        let latest = groups.borrow_and_update().clone();
        let files = Arc::clone(&files);
        let writing = task::spawn_blocking(move || witnessed::write(&*files, own, &latest));
        if let Ok(Err(error)) = writing.await {
            debug!("cannot store what the peers have flushed: {error}");
        }
        tokio::time::sleep(witnessed::WRITTEN_EVERY_MS.into()).await;
    }
}
