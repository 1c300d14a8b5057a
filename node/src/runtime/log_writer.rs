//! Writes the Raft logs of all groups. Concurrent writes are batched into a single transaction and fsync.

use std::{
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::Instant,
};

use raftdeck_platform::{faults::Faults, telemetry::latency::Latencies};
use raftdeck_raft::{Entry, GroupId, HardState, Index, Write};
use raftdeck_replica::storage::{DurableWatermark, LOG, LogStore, MARK_SYNCED_AFTER_MS, StorageError};
use raftdeck_shared::task;
use tokio::{
    sync::{Notify, oneshot, watch},
    time::sleep,
};
use tokio_rusqlite::{Connection, rusqlite};
use tracing::error;

type GroupWrites = (GroupId, Vec<Write>);

/// A group's writes, waiting for the next transaction.
#[derive(Debug)]
struct QueuedWrite {
    writes: GroupWrites,
    begun: Instant,
    written: oneshot::Sender<Result<(), StorageError>>,
}

#[derive(Debug)]
pub(crate) struct LogWriter {
    thread: Connection,
    /// Only used on the log thread. `None` after a failure, so that no later write can be reported as durable.
    store: Mutex<Option<LogStore>>,
    /// The durable watermark, which records how far the logs have been written. It is synced on another thread,
    /// concurrently with later writes.
    watermark: Arc<DurableWatermark>,
    watermark_written: Notify,
    /// The writes queued for the next transaction, or `None` if no writer task is running.
    queue: Mutex<Option<Vec<QueuedWrite>>>,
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
        LogWriter {
            thread,
            watermark: store.mark(),
            store: Mutex::new(Some(store)),
            watermark_written: Notify::new(),
            queue: Mutex::default(),
            has_several_groups: groups > 1,
            faults,
            latencies,
        }
    }

    /// Writes a group's entries durably. The group must wait for this to return before writing again.
    pub(super) async fn write(self: Arc<Self>, group: GroupId, writes: Vec<Write>) -> Result<(), StorageError> {
        let begun = Instant::now();
        self.latencies.fsync.begin(begun);
        self.faults.before_log_write().await?;
        // With a single group there are no other writes to batch with, so skip the queue.
        if self.has_several_groups {
            self.enqueue((group, writes), begun).await.unwrap_or_else(|_| Err(earlier_failure()))
        } else {
            self.append(vec![(group, writes)], begun).await
        }
    }

    /// Writes one transaction. The log thread records the latency itself, since the driver may be paused meanwhile.
    async fn append(self: &Arc<Self>, writes: Vec<GroupWrites>, begun: Instant) -> Result<(), StorageError> {
        let writer = Arc::clone(self);
        let appended = self.on_thread(move |conn, store| {
            writer.latencies.fsync.begin(begun); // The previous transaction cleared the start time.
            store.append_groups(conn, &writes)?;
            writer.latencies.fsync.record([begun.elapsed()], None);
            writer.watermark_written.notify_one();
            Ok(())
        });
        appended.await
    }

    /// Syncs the durable watermark shortly after each write, and a final time when `stop` becomes true.
    pub(crate) async fn sync_watermark(self: Arc<Self>, mut stop: watch::Receiver<bool>) -> Result<(), StorageError> {
        loop {
            let is_last = tokio::select! {
                _ = stop.wait_for(|stop| *stop) => true,
                () = self.watermark_written.notified() => false,
            };
            if !is_last {
                sleep(MARK_SYNCED_AFTER_MS.into()).await;
            }
            let watermark = Arc::clone(&self.watermark);
            task::spawn_blocking(move || watermark.sync()).await.expect("a sync of the mark does not panic")?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Queues a group's writes for the next transaction, starting a writer task if none is running.
    fn enqueue(self: &Arc<Self>, writes: GroupWrites, begun: Instant) -> oneshot::Receiver<Result<(), StorageError>> {
        let (written, outcome) = oneshot::channel();
        let mut queue = self.queue.lock().expect("no holder panics");
        if queue.is_none() {
            task::spawn(Arc::clone(self).write_queued());
        }
        queue.get_or_insert_default().push(QueuedWrite { writes, begun, written });
        outcome
    }

    /// Writes transactions until the queue is empty. A transaction's groups wake up together, so their outgoing
    /// messages share a network frame.
    async fn write_queued(self: Arc<Self>) {
        loop {
            tokio::task::yield_now().await; // Let other groups add their writes to the batch.
            let queue = self.take_queued();
            let Some(begun) = queue.first().map(|first| first.begun) else { return };
            let (writes, mut groups): (_, Vec<_>) = queue.into_iter().map(|one| (one.writes, one.written)).unzip();
            match self.append(writes, begun).await {
                Ok(()) => groups.into_iter().for_each(|group| drop(group.send(Ok(())))),
                // Log the error: only one group receives it, and the others may stop the node first.
                Err(error) => {
                    error!("{error}");
                    drop(groups.swap_remove(0).send(Err(error)));
                }
            }
        }
    }

    /// Takes the queued writes. If there are none, the writer task ends and the next write starts a new one.
    fn take_queued(&self) -> Vec<QueuedWrite> {
        let mut queue = self.queue.lock().expect("no holder panics");
        let writes = queue.take().unwrap_or_default();
        if !writes.is_empty() {
            *queue = Some(Vec::new());
        }
        writes
    }

    /// See [`LogStore::read`].
    pub(super) async fn read(
        self: &Arc<Self>,
        group: GroupId,
        indexes: RangeInclusive<Index>,
    ) -> Result<Option<Vec<Entry>>, StorageError> {
        self.on_thread(move |conn, store| Ok(store.read(conn, group, &indexes))).await
    }

    /// See [`LogStore::move_entries`].
    pub(super) async fn move_entries(self: &Arc<Self>, group: GroupId) -> Result<(), StorageError> {
        self.on_thread(move |conn, store| store.move_entries(conn, group)).await
    }

    /// See [`LogStore::delete_group`].
    pub(super) async fn delete_group(self: &Arc<Self>, group: GroupId) -> Result<HardState, StorageError> {
        self.on_thread(move |conn, store| store.delete_group(conn, group)).await
    }

    /// Runs `work` on the log thread. If it fails, we drop the store, so that all later work fails too.
    async fn on_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut rusqlite::Connection, &mut LogStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let writer = Arc::clone(self);
        let done = self.thread.call(move |conn| {
            let mut store = writer.store.lock().expect("no holder panics");
            work(conn, store.as_mut().ok_or_else(earlier_failure)?).inspect_err(|_| *store = None)
        });
        done.await.map_err(StorageError::from)
    }
}

fn earlier_failure() -> StorageError {
    StorageError::Io { file: LOG, source: std::io::Error::other("an earlier write failed") }
}

#[cfg(test)]
mod tests {
    use futures_util::future::try_join_all;
    use raftdeck_platform::{address_book::AddressBook, telemetry::observer::Observer};
    use raftdeck_raft::{Entry, EntryKind, Index, NodeId, Term, WriteSeq};
    use raftdeck_replica::storage::{Directory, Identity, open_groups};
    use raftdeck_shared::cluster::ClusterFile;
    use raftdeck_test_support::wait::{wait_for, wanted};

    use std::time::Duration;

    use super::*;

    const GROUPS: usize = 3;

    fn open(dir: &std::path::Path) -> Arc<LogWriter> {
        let (node, path) = (NodeId(1), dir.join("cluster.toml"));
        let text = "cluster_id = 'x'\n[[nodes]]\nid = 1\napi = '127.0.0.1:1'\npeer = '127.0.0.1:2'";
        std::fs::write(&path, text).unwrap();
        let book = AddressBook::from_file(&ClusterFile::load(&path).unwrap());
        let faults = Faults::new(false, node, book.into(), Observer::new(node).into());
        let directory = Directory::open(&dir.join("n1")).unwrap();
        let opened = open_groups(&directory, GROUPS, &Identity { cluster_id: "x".into(), node }).unwrap();
        Arc::new(LogWriter::new(opened.log.into(), opened.log_store, GROUPS, faults.into(), Arc::default()))
    }

    /// Appends an entry to each group.
    async fn append(log: &Arc<LogWriter>, index: u64) {
        let hard = HardState { term: Term(1), ..HardState::default() };
        let entries = vec![Entry { index: Index(index), term: hard.term, kind: EntryKind::Noop }];
        let write = Write { seq: WriteSeq(index), hard, start: None, from: Index(index), entries, archived: 0 };
        let writes = GroupId::all(GROUPS).map(|group| Arc::clone(log).write(group, vec![write.clone()]));
        try_join_all(writes).await.unwrap();
    }

    #[tokio::test]
    async fn the_mark_is_synced_after_the_last_write() {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path());
        append(&log, 1).await; // A new term syncs the watermark immediately.
        append(&log, 2).await;
        assert!(log.watermark.is_behind());
        let (_stop, stops) = watch::channel(false);
        tokio::spawn(Arc::clone(&log).sync_watermark(stops));
        for index in 3..6 {
            wait_for("the mark to catch up", Duration::from_secs(10), async || {
                wanted(log.watermark.is_behind(), |is_behind| !is_behind)
            })
            .await;
            append(&log, index).await;
        }
    }
}
