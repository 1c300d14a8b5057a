//! Runs a scheduler's disk tasks. The log and the state database have dedicated threads. Other file operations run on
//! the blocking thread pool.

use std::{sync::Arc, time::Instant};

use futures_util::{FutureExt as _, future::BoxFuture};
use raftdeck_platform::{resources::free_space::FreeSpace, telemetry::latency::Latencies};
use raftdeck_raft::GroupId;
use raftdeck_replica::storage::{
    Files, GroupFiles, StateStore, StorageError,
    snapshot::CHUNK_BYTES,
    tasks::{Done, FileTask, GroupDisk, LogDone, LogTask, StateDone, StateTask, Task},
};
use raftdeck_shared::task;

use super::log_writer::LogWriter;
use crate::state_thread::StateThread;

/// A group's storage: the log, which all groups share, and the group's own state database.
#[derive(Clone, Debug)]
pub struct Disk {
    pub group: GroupId,
    pub(crate) log: Arc<LogWriter>,
    /// The whole data directory.
    pub directory: Arc<dyn Files>,
    pub state: StateThread,
    pub state_store: StateStore,
    pub free_space: Arc<FreeSpace>,
    pub latencies: Arc<Latencies>,
}

pub(super) type RunningTask = BoxFuture<'static, Result<Done, StorageError>>;

impl Disk {
    pub(super) fn perform(&self, task: Task) -> RunningTask {
        match task {
            Task::Log(task) => on_log(Arc::clone(&self.log), self.group, task).boxed(),
            Task::State(task) => self.clone().on_state(task).boxed(),
            Task::File(task) => self.clone().on_files(task).boxed(),
        }
    }

    async fn on_state(self, task: StateTask) -> Result<Done, StorageError> {
        let thread = self.state.clone();
        let done = thread.call(move |conn| {
            let began = Instant::now();
            let done = self.group_disk().run_state(conn, task)?;
            if matches!(done, StateDone::Written { changes: Some(_), .. }) {
                self.latencies.state_write.record([began.elapsed()], None);
            }
            // These tasks change how much disk space we use, so measure the free space again.
            if matches!(done, StateDone::Written { .. } | StateDone::Installed | StateDone::Ended) {
                self.free_space.measure();
            }
            Ok(Done::State(done))
        });
        done.await
    }

    async fn on_files(self, task: FileTask) -> Result<Done, StorageError> {
        let done = task::spawn_blocking(move || {
            let done = self.group_disk().run_file(task);
            self.free_space.measure();
            done.map(Done::File)
        });
        done.await.unwrap_or_else(|ended| match ended.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(ended) => Err(StorageError::Corrupt(format!("the storage thread ended: {ended}"))),
        })
    }

    fn group_disk(&self) -> GroupDisk<'_> {
        let files = GroupFiles { files: &*self.directory as &dyn Files, group: self.group };
        GroupDisk { group: self.group, files, store: &self.state_store, chunk_bytes: CHUNK_BYTES }
    }
}

async fn on_log(log: Arc<LogWriter>, group: GroupId, task: LogTask) -> Result<Done, StorageError> {
    Ok(Done::Log(match task {
        LogTask::Append(writes) => {
            let last = writes.last().expect("an append has a write").seq;
            log.write(group, writes).await?;
            LogDone::Appended(last)
        }
        LogTask::Read(indexes) => LogDone::Read(log.read(group, indexes).await?),
        LogTask::MoveEntries => log.move_entries(group).await.map(|()| LogDone::Moved)?,
        LogTask::Delete => LogDone::Deleted(log.delete_group(group).await?),
    }))
}
