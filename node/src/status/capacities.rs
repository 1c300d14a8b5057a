//! Measures how much of each *capacity* (a resource with a limit, such as memory or disk space) is in use.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::future::try_join_all;
use raftdeck_diagnosis::capacity::{Capacity, Resource, Scope};
use raftdeck_raft::GroupId;
use raftdeck_replica::{
    group::Replica,
    storage::{jobs, segments::Usage},
};
use raftdeck_shared::wire::DiskSpace;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use crate::{api::StateDb, context::GroupContext};

const DIRECTORY_TIMEOUT: Duration = Duration::from_millis(200);
const ESTIMATE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the capacities of a group that this node leads.
pub(super) fn group_capacities(context: &GroupContext, replica: &Replica) -> Vec<Capacity> {
    let state = replica.machine().service();
    let memory = replica.memory_use();
    let mut rows = Capacity::of_jobs(&state.jobs, memory.limit);
    rows.push(Capacity {
        scope: Scope { node: memory.node.0, ..Scope::default() },
        holder: state.largest_holder(),
        ..Capacity::new(Resource::Memory, memory.bytes, memory.limit)
    });
    if context.group == GroupId::FIRST {
        let celery = state.keys.celery_use();
        let celery_limit = replica.celery_limit();
        rows.extend([
            Capacity::new(Resource::KeyStore, state.keys.bytes(), context.effective_file().keys.store_bytes()),
            Capacity::new(Resource::CeleryStore, celery.store_bytes, celery_limit.store_bytes),
            Capacity::new(Resource::CeleryMemory, celery.memory_bytes, celery_limit.memory_bytes),
        ]);
    }
    if context.handles.len() > 1 {
        rows.iter_mut().for_each(|row| row.scope.group = context.group.0);
    }
    rows
}

/// Returns the disk capacity. The disk may be shared, so the limit is the size that the data directory could grow to.
pub(super) fn disk_capacity(files: FileSizes, space: DiskSpace) -> Capacity {
    let usable_bytes = space.free_bytes.saturating_sub(space.limit_bytes);
    Capacity::new(Resource::Disk, files.bytes, files.bytes.saturating_add(usable_bytes))
}

/// Estimates the disk space of the failed jobs in all groups. Returns `None` if a database is busy or cannot be read.
pub(super) async fn failed_bytes(state_dbs: &[StateDb]) -> Option<u64> {
    let estimates = try_join_all(state_dbs.iter().map(|db| db.thread.read(jobs::failed_bytes)));
    Some(timeout(ESTIMATE_TIMEOUT, estimates).await.ok()?.ok()?.into_iter().sum())
}

#[derive(Clone, Copy, Default)]
pub(super) struct FileSizes {
    pub(super) bytes: u64,
    /// The size of the damaged files that were set aside. It is included in `bytes`.
    pub(super) set_aside_bytes: u64,
}

impl FileSizes {
    /// Adds the segments, which are in a subdirectory. There may be thousands, so we take their sizes from memory.
    pub(super) fn with_segments(self, segments: Usage) -> FileSizes {
        FileSizes {
            bytes: self.bytes + segments.bytes,
            set_aside_bytes: self.set_aside_bytes + segments.set_aside_bytes,
        }
    }
}

/// Measures the data directory in the background, so that a hung disk cannot block the diagnosis. If a measurement is
/// slow, we use the previous sizes and pick up the result in a later round.
pub(super) struct DataDirectory {
    path: PathBuf,
    sizes: FileSizes,
    reading: Option<JoinHandle<FileSizes>>,
}

impl DataDirectory {
    pub(super) fn new(path: PathBuf) -> DataDirectory {
        DataDirectory { path, sizes: FileSizes::default(), reading: None }
    }

    pub(super) async fn sizes(&mut self) -> FileSizes {
        let path = self.path.clone();
        let reading = self.reading.get_or_insert_with(|| spawn_blocking(move || file_sizes(&path)));
        if let Ok(read) = timeout(DIRECTORY_TIMEOUT, reading).await {
            self.sizes = read.unwrap_or(self.sizes);
            self.reading = None;
        }
        self.sizes
    }
}

fn file_sizes(directory: &Path) -> FileSizes {
    let mut sizes = FileSizes::default();
    for file in fs::read_dir(directory).into_iter().flatten().flatten() {
        let bytes = file.metadata().map_or(0, |metadata| metadata.len());
        sizes.bytes += bytes;
        if file.file_name().to_string_lossy().contains(".damaged") {
            sizes.set_aside_bytes += bytes;
        }
    }
    sizes
}
