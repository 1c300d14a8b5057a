//! The thread that has the state database of a group open.
//!
//! The backup of a group without a quorum copies the database, which takes long. So reads have a queue of their own, which a copy serves too.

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

    /// Runs after all that was called before.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        self.thread.call(work).await.map_err(|error| StorageError::from(error).in_group(self.group))
    }

    /// As [`StateThread::call`], for long work that only reads. It gets a function that lets the other reads in.
    pub(crate) async fn copy<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection, &dyn Fn()) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let own = self.clone();
        self.call(move |conn| work(conn, &|| own.serve_reads(conn))).await
    }

    /// Sees at least what was written when it was called.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let ((answer, answered), own) = (oneshot::channel(), self.clone());
        self.reads.lock().expect("no holder panics").push_back(Box::new(move |conn| drop(answer.send(read(conn)))));
        let turn = self.call(move |conn| {
            own.serve_reads(conn);
            Ok(())
        });
        tokio::select! {
            biased;
            Err(error) = turn => Err(error),
            answer = answered => answer.expect("a read does not panic"),
        }
    }

    /// Serves the reads that wait now, so that new ones cannot hold up other work for ever.
    fn serve_reads(&self, conn: &Connection) {
        let reads = std::mem::take(&mut *self.reads.lock().expect("no holder panics"));
        reads.into_iter().for_each(|read| read(conn));
    }
}
