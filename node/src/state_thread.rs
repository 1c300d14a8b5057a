//! The thread that owns a group's state database connection.
//!
//! Backing up a group without a quorum copies the whole database on this thread, which is slow. Reads therefore have
//! their own queue, which the copy serves as it goes.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, Mutex},
};

use raftdeck_raft::GroupId;
use raftdeck_replica::storage::StorageError;
use tokio::sync::oneshot;
use tokio_rusqlite::rusqlite::Connection;

type Read = Box<dyn FnOnce(&Connection) + Send>;

#[derive(Clone)]
pub struct StateThread {
    pub(crate) group: GroupId,
    thread: tokio_rusqlite::Connection,
    reads: Arc<Mutex<VecDeque<Read>>>,
}

impl fmt::Debug for StateThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateThread").finish_non_exhaustive()
    }
}

impl StateThread {
    pub(crate) fn new(group: GroupId, conn: Connection) -> StateThread {
        StateThread { group, thread: conn.into(), reads: Arc::default() }
    }

    /// Runs `work` on the thread, after all previously submitted work.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        self.thread.call(work).await.map_err(|error| StorageError::from(error).in_group(self.group))
    }

    /// Like [`StateThread::call`], for long read-only work. `work` gets a callback that serves any queued reads.
    pub(crate) async fn copy<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection, &dyn Fn()) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let this = self.clone();
        self.call(move |conn| work(conn, &|| this.serve_reads(conn))).await
    }

    /// Runs a read on the thread. The read sees every write that completed before this call.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (answer, answered) = oneshot::channel();
        let this = self.clone();
        self.reads.lock().expect("no holder panics").push_back(Box::new(move |conn| drop(answer.send(read(conn)))));
        // Schedule a call that serves the queue. If a copy is running, it may serve our read before that call runs.
        let served = self.call(move |conn| {
            this.serve_reads(conn);
            Ok(())
        });
        tokio::select! {
            biased;
            Err(error) = served => Err(error),
            answer = answered => answer.expect("a read does not panic"),
        }
    }

    /// Serves only the reads that are already queued, so that a stream of new reads cannot starve other work.
    fn serve_reads(&self, conn: &Connection) {
        let reads = std::mem::take(&mut *self.reads.lock().expect("no holder panics"));
        reads.into_iter().for_each(|read| read(conn));
    }
}
