//! Executes the snapshot tasks of the consensus core, one after the other, while the driver continues.
//!
//! Copies are made on the thread of the state database. Checksums and chunks are read and written on other threads.
//! While a snapshot replaces the state database, nothing else is written to it.

use std::{collections::VecDeque, future::Future, pin::Pin, sync::Arc, time::Duration};

use raftdeck_host::resources::free_space::FreeSpace;
use raftdeck_raft::{NodeId, Sending, SnapshotMeta, SnapshotTask};
use raftdeck_replica::{
    group::{Input, Machine, Replica},
    storage::{
        Files, STATE, StateStore, StorageError,
        snapshot::{self, Sealed},
    },
};
use raftdeck_shared::wire::MB;
use tracing::{info, warn};

use super::{disk::Disk, state_thread::StateThread};

/// Most tasks that wait. Beyond it, requests to read a chunk are dropped: the follower asks again.
const WAITING_MAX: usize = 64;

/// Pause after a snapshot could not be made or stored, because the reason most likely persists.
const RETRY_AFTER: Duration = Duration::from_secs(2);

type Work = Pin<Box<dyn Future<Output = Result<Done, StorageError>> + Send>>;

/// The result of a task.
#[derive(Debug)]
pub(crate) enum Done {
    /// An input for the replica.
    Report(Input),
    /// A snapshot was made.
    Sealed(Arc<Sealed>),
    Nothing,
}

/// The tasks of one node, and what they work on.
#[derive(Debug)]
pub(crate) struct Snapshots {
    files: Arc<dyn Files>,
    state: StateThread,
    store: StateStore,
    free_space: Arc<FreeSpace>,
    waiting: VecDeque<SnapshotTask>,
    /// The snapshot that can be sent to followers.
    sealed: Option<Arc<Sealed>>,
    /// A received snapshot replaces the state database, or is about to.
    installing: bool,
}

impl Snapshots {
    pub(crate) fn new(disk: &Disk) -> Snapshots {
        Snapshots {
            files: Arc::clone(&disk.files),
            state: disk.state.clone(),
            store: disk.state_store.clone(),
            free_space: Arc::clone(&disk.free_space),
            waiting: VecDeque::new(),
            sealed: None,
            installing: false,
        }
    }

    /// Adds tasks.
    pub(crate) fn extend(&mut self, tasks: Vec<SnapshotTask>) {
        for task in tasks {
            if self.waiting.len() < WAITING_MAX || !matches!(task, SnapshotTask::Read { .. }) {
                self.waiting.push_back(task);
            }
        }
    }

    /// Whether the state database must not be written.
    pub(crate) fn is_installing(&self) -> bool {
        self.installing
    }

    pub(crate) fn installs_next(&self) -> bool {
        matches!(self.waiting.front(), Some(SnapshotTask::Install(_)))
    }

    /// Begins the next task. `persisting` says whether the state database is being written: then a snapshot cannot
    /// replace it yet.
    pub(crate) fn begin(&mut self, persisting: bool, replica: &Replica) -> Option<Work> {
        if persisting && self.installs_next() {
            self.installing = true;
            return None;
        }
        let files = Arc::clone(&self.files);
        let Some(task) = self.waiting.pop_front() else { return self.discard_unused(replica) };
        Some(match task {
            // To send a snapshot: make it, then read its chunks.
            SnapshotTask::Take { at_least: _ } => {
                self.sealed = None;
                Box::pin(take(files, self.state.clone(), Arc::clone(&self.free_space)))
            }
            SnapshotTask::Read { to, id, offset } => match self.sealed.clone().filter(|sealed| sealed.id == id) {
                Some(sealed) => Box::pin(read(files, to, sealed, offset)),
                None => Box::pin(async { Ok(Done::Nothing) }),
            },
            // To receive one: prepare its file, store its chunks, then install it.
            SnapshotTask::Begin(meta) => Box::pin(receive(files, Arc::clone(&self.free_space), meta)),
            SnapshotTask::Store(chunk) => Box::pin(async move {
                let id = chunk.id;
                let stored = blocking(move || snapshot::store(&*files, &chunk)).await?;
                Ok(Done::Report(Input::ChunkStored(id, stored)))
            }),
            SnapshotTask::Install(meta) => {
                self.installing = true;
                Box::pin(install(files, self.state.clone(), self.store.clone(), meta))
            }
        })
    }

    /// Removes the snapshot if this node is low on disk space and no follower needs it: it is as large as the state database.
    fn discard_unused(&mut self, replica: &Replica) -> Option<Work> {
        let is_low = self.sealed.is_some() && self.free_space.low().is_some();
        let raft = replica.raft();
        let is_current = self.sealed.as_ref().is_some_and(|sealed| sealed.id.index >= raft.log().start().index);
        if !is_low || (is_current && raft.followers().any(|(_, follower)| follower.sending == Sending::Snapshot)) {
            return None;
        }
        let (id, files) = (self.sealed.take()?.id, Arc::clone(&self.files));
        Some(Box::pin(async move {
            let error = |source| StorageError::Io { file: "snapshot", source };
            blocking(move || files.remove(snapshot::SNAPSHOT).map_err(error)).await?;
            Ok(Done::Report(Input::SnapshotLost(id)))
        }))
    }

    /// A task is done. Returns the input that follows for the replica.
    pub(crate) fn done(&mut self, done: Done) -> Option<Input> {
        match done {
            Done::Sealed(sealed) => {
                let taken = (sealed.id.index, sealed.bytes, sealed.id.checksum);
                self.sealed = Some(sealed);
                Some(Input::SnapshotTaken(Some(taken)))
            }
            Done::Report(input) => {
                self.installing &= !matches!(input, Input::SnapshotInstalled(..) | Input::SnapshotRefused(_));
                if matches!(input, Input::SnapshotLost(_)) {
                    self.sealed = None;
                }
                Some(input)
            }
            Done::Nothing => None,
        }
    }
}

async fn take(files: Arc<dyn Files>, state: StateThread, free_space: Arc<FreeSpace>) -> Result<Done, StorageError> {
    let bytes = files.size(STATE).ok().flatten().unwrap_or_default();
    if !free_space.has_room_for(bytes) {
        warn!("no disk space for a snapshot of {} MB: {}", bytes / MB, free_space.now());
        tokio::time::sleep(RETRY_AFTER).await;
        return Ok(Done::Report(Input::SnapshotTaken(None)));
    }
    let started = tokio::time::Instant::now();
    let copied = Arc::clone(&files);
    let made = match state.copy(move |conn, between| snapshot::copy(conn, &*copied, between)).await {
        Ok(()) => blocking(move || snapshot::seal(&*files, snapshot::CHUNK_BYTES)).await,
        Err(error) => Err(error),
    };
    match made {
        Ok(sealed) => {
            let (Sealed { id, bytes, .. }, ms) = (&sealed, started.elapsed().as_millis());
            info!("made a snapshot as of {}: {bytes} bytes in {ms} ms", id.index);
            Ok(Done::Sealed(Arc::new(sealed)))
        }
        Err(error) => {
            warn!("no snapshot could be made: {error}");
            tokio::time::sleep(RETRY_AFTER).await;
            Ok(Done::Report(Input::SnapshotTaken(None)))
        }
    }
}

async fn read(files: Arc<dyn Files>, to: NodeId, sealed: Arc<Sealed>, offset: u64) -> Result<Done, StorageError> {
    let id = sealed.id;
    match blocking(move || snapshot::read_chunk(&*files, &sealed, offset)).await {
        Ok(Some(chunk)) => return Ok(Done::Report(Input::ChunkRead(to, chunk))),
        Ok(None) => warn!("the snapshot as of {} is damaged at byte {offset}; making another one", id.index),
        Err(error) => warn!("the snapshot as of {} cannot be read; making another one: {error}", id.index),
    }
    Ok(Done::Report(Input::SnapshotLost(id)))
}

/// Prepares the file of a snapshot that a leader offers.
async fn receive(files: Arc<dyn Files>, free_space: Arc<FreeSpace>, meta: SnapshotMeta) -> Result<Done, StorageError> {
    let (id, bytes) = (meta.id(), meta.bytes);
    let stored = blocking(move || snapshot::begin(&*files, &meta, snapshot::CHUNK_BYTES)).await?;
    if !free_space.has_room_for(bytes - stored) {
        warn!("no disk space to receive a snapshot of {} MB: {}", bytes / MB, free_space.now());
        tokio::time::sleep(RETRY_AFTER).await;
        return Ok(Done::Report(Input::SnapshotRefused(id)));
    }
    if stored > 0 {
        info!("receiving the snapshot as of {}: continues at byte {stored}", id.index);
    }
    Ok(Done::Report(Input::ChunkStored(id, stored)))
}

async fn install(
    files: Arc<dyn Files>,
    state: StateThread,
    store: StateStore,
    meta: SnapshotMeta,
) -> Result<Done, StorageError> {
    let (index, id) = (meta.start.index, meta.id());
    let (ready, wanted) = (Arc::clone(&files), meta.clone());
    let machine: Option<Machine> = blocking(move || snapshot::make_ready(&*ready, &store, &wanted)).await?;
    let Some(machine) = machine else {
        warn!("the received snapshot as of {index} is damaged; requesting it again");
        return Ok(Done::Report(Input::SnapshotRefused(id)));
    };
    state.call(move |conn| snapshot::put_in_place(conn, &*files)).await?;
    info!("installed a snapshot as of {index}: {} bytes", meta.bytes);
    Ok(Done::Report(Input::SnapshotInstalled(meta, Box::new(machine))))
}

/// Runs `work` on a thread that may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|ended| match ended.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(ended) => Err(StorageError::Damaged(format!("the storage thread ended: {ended}"))),
    })
}
