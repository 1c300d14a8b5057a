//! Writes the logs of all groups. The writes that wait at the same time share a transaction and a flush.

use std::{
    sync::{Arc, Mutex},
    time::Instant,
};

use raftdeck_raft::{GroupId, HardState, Write};
use tokio_rusqlite::{Connection, rusqlite};

use crate::{
    faults::Faults,
    latency::Latencies,
    storage::{LOG, LogStore, Mark, StorageError},
};

#[derive(Debug)]
pub(crate) struct LogWriter {
    thread: Connection,
    /// Only that thread uses it. `None` after a failure: no group may take its write for durable then.
    store: Mutex<Option<LogStore>>,
    /// The mark is synced on another thread, beside the next writes.
    pub(super) mark: Arc<Mark>,
    /// Each group has at most one batch here.
    waiting: Mutex<Vec<(GroupId, Vec<Write>)>>,
    has_several_groups: bool,
    faults: Arc<Faults>,
    latencies: Arc<Latencies>,
}

impl LogWriter {
    pub(crate) fn new(
        thread: Connection,
        store: LogStore,
        groups: usize,
        faults: Arc<Faults>,
        latencies: Arc<Latencies>,
    ) -> LogWriter {
        let (mark, store) = (store.mark(), Mutex::new(Some(store)));
        LogWriter { thread, store, mark, waiting: Mutex::default(), has_several_groups: groups > 1, faults, latencies }
    }

    /// Makes the writes of a group durable. The group must wait for that before it writes again.
    pub(super) async fn write(self: Arc<Self>, group: GroupId, writes: Vec<Write>) -> Result<(), StorageError> {
        let (begun, writer) = (Instant::now(), Arc::clone(&self));
        self.latencies.fsync.record([], Some(begun));
        self.faults.before_log_write().await?;
        self.waiting.lock().expect("no holder panics").push((group, writes));
        if self.has_several_groups {
            tokio::task::yield_now().await; // Groups that got entries in the same frame add their writes meanwhile.
        }
        let written = self.on_thread(move |conn, store| {
            let mut waiting = writer.waiting.lock().expect("no holder panics");
            // Otherwise the call of another group has written them.
            if waiting.iter().any(|(other, _)| *other == group) {
                let batch = std::mem::take(&mut *waiting);
                drop(waiting);
                store.append_groups(conn, &batch)?;
            }
            writer.latencies.fsync.record([begun.elapsed()], None);
            Ok(())
        });
        written.await
    }

    /// See [`LogStore::delete_group`].
    pub(super) async fn delete_group(self: &Arc<Self>, group: GroupId) -> Result<HardState, StorageError> {
        self.on_thread(move |conn, store| store.delete_group(conn, group)).await
    }

    async fn on_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut rusqlite::Connection, &mut LogStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let writer = Arc::clone(self);
        let done = self.thread.call(move |conn| {
            let mut store = writer.store.lock().expect("no holder panics");
            let failed = || StorageError::Io { file: LOG, source: std::io::Error::other("an earlier write failed") };
            work(conn, store.as_mut().ok_or_else(failed)?).inspect_err(|_| *store = None)
        });
        done.await.map_err(StorageError::from)
    }
}
