//! The disk as the driver uses it: writes to the log and to the state database, each on a thread of its own.

use std::{future::Future, pin::Pin, sync::Arc, time::Instant};

use raftdeck_host::{resources::free_space::FreeSpace, telemetry::latency::Latencies};
use raftdeck_keys::KeyValue;
use raftdeck_raft::{GroupId, HardState, LogStart, Write, WriteSeq};
use raftdeck_replica::{
    group::Changes,
    storage::{Files, StateStore, StorageError, snapshot},
};

use super::{log_writer::LogWriter, state_thread::StateThread};

/// The disk of one group: the log, which all groups share, and its own state database.
#[derive(Debug)]
pub struct Disk {
    pub group: GroupId,
    pub(crate) log: Arc<LogWriter>,
    /// The whole data directory; `files` are those of this group.
    pub directory: Arc<dyn Files>,
    pub state: StateThread,
    pub state_store: StateStore,
    pub files: Arc<dyn Files>,
    pub free_space: Arc<FreeSpace>,
    pub latencies: Arc<Latencies>,
}

pub(super) type Writing = Pin<Box<dyn Future<Output = Result<WriteSeq, StorageError>> + Send>>;
pub(super) type Persisting = Pin<Box<dyn Future<Output = Result<Option<Box<Changes>>, StorageError>> + Send>>;
/// The places that were asked for, and what was found there.
pub(super) type Fetched = (Vec<u64>, Result<Vec<(u64, KeyValue)>, StorageError>);
pub(super) type Fetching = Pin<Box<dyn Future<Output = Fetched> + Send>>;

impl Disk {
    /// Reads changes of keys.
    pub(super) fn fetch(&self, places: Vec<u64>) -> Fetching {
        let state = self.state.clone();
        Box::pin(async move { (places.clone(), state.read(move |conn| StateStore::key_changes(conn, &places)).await) })
    }

    /// Writes to the log. Durable when it is done.
    pub(super) fn write(&self, writes: Vec<Write>) -> Writing {
        let last = writes[writes.len() - 1].seq;
        let written = Arc::clone(&self.log).write(self.group, writes);
        Box::pin(async move { written.await.map(|()| last) })
    }

    /// Deletes the log and the state of this group. Returns term and vote, which stay.
    pub(super) async fn delete_all(&self) -> Result<HardState, StorageError> {
        let (hard, files) = (self.log.delete_group(self.group).await?, Arc::clone(&self.files));
        self.state.call(move |conn| snapshot::install_empty(conn, &*files)).await?;
        Ok(hard)
    }

    /// Writes the changes of the machine to the state database, if there are any, and deletes finished jobs that are no
    /// longer kept. Durable when it is done.
    pub(super) fn persist(&self, changes: Option<(Changes, LogStart)>) -> Persisting {
        let (state, mut store, files) = (self.state.clone(), self.state_store.clone(), Arc::clone(&self.files));
        store.returns_all_pages = self.free_space.low().is_some();
        let changes = changes.map(|(changes, start)| (Box::new(changes), start));
        let latencies = Arc::clone(&self.latencies);
        Box::pin(async move {
            let writing = state.call(move |conn| match changes {
                Some((changes, start)) => {
                    let began = Instant::now();
                    store.persist(conn, &*files, &changes, &start)?;
                    latencies.state_write.record([began.elapsed()], None);
                    Ok(Some(changes))
                }
                None => store.delete_finished(conn, &*files).map(|()| None),
            });
            writing.await
        })
    }
}
