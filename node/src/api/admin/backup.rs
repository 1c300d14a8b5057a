//! Serves backups. We freeze the state database, as for a snapshot to a lagging follower, and stream it to the caller.
//!
//! A backup without a quorum must also include the tail of the log. For that we make a temporary copy in the data
//! directory, and remove it once the caller has received it or disconnected.

use std::{sync::Arc, time::Duration};

use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::{GroupId, Index};
use raftdeck_replica::{
    group::Refused,
    storage::{
        BACKUP, Files, STATE, StorageError, Tail,
        rescue::salvage::Losses,
        snapshot::{backup, sealed::Sealed},
    },
};
use raftdeck_shared::{
    cluster::{ClusterFile, RetentionScope},
    task,
    wire::{BackupHeader, BackupPart, BackupRequest, BackupSource, MB, backup_part::Part},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::info;

use crate::{
    api::{state_db::StateDb, tails},
    context::GroupContext,
    handle::RequestError,
};

pub(super) type Parts = ReceiverStream<Result<BackupPart, Status>>;

/// How long to wait for the state database to reach the requested index.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the caller has to accept each part. A stalled caller must not keep the database frozen.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(60);

const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of parts buffered for the caller.
const BUFFERED_PARTS_MAX: usize = 2;

/// Serves this node's backups, one at a time.
#[derive(Debug)]
pub(super) struct Backups {
    context: Arc<GroupContext>,
    state_db: StateDb,
    permit: Arc<Semaphore>,
}

impl Backups {
    pub(super) fn new(context: Arc<GroupContext>, state_db: StateDb) -> Backups {
        Backups { context, state_db, permit: Arc::new(Semaphore::new(1)) }
    }

    /// Starts a backup, and returns the stream of its parts: a header, followed by the database in chunks.
    pub(super) fn begin(&self, request: BackupRequest) -> Result<Parts, Status> {
        let permit = Arc::clone(&self.permit).try_acquire_owned();
        let permit = permit.map_err(|_| Status::resource_exhausted("another backup of this node is under way"))?;
        let (parts, outgoing) = mpsc::channel(BUFFERED_PARTS_MAX);
        let backup =
            Backup { context: Arc::clone(&self.context), state_db: self.state_db.clone(), parts, _permit: permit };
        task::spawn(backup.run(request));
        Ok(ReceiverStream::new(outgoing))
    }
}

/// A backup in progress. It stops by itself if the caller disconnects.
struct Backup {
    context: Arc<GroupContext>,
    state_db: StateDb,
    parts: mpsc::Sender<Result<BackupPart, Status>>,
    _permit: OwnedSemaphorePermit,
}

impl Backup {
    async fn run(self, request: BackupRequest) {
        let done = self.make_and_send(request).await;
        // Use a timeout in case the disk hangs. The file is also removed on the next start.
        let _ = timeout(REMOVE_TIMEOUT, self.on_disk(|files| Ok(files.remove(BACKUP)))).await;
        if let Err(status) = done {
            let _ = self.parts.try_send(Err(status)); // The caller may have gone.
        }
    }

    async fn make_and_send(&self, request: BackupRequest) -> Result<(), Status> {
        let BackupRequest { min_index, with_log, without_corrupt_jobs, log_node } = request;
        // Wait until the state database has reached `min_index`. A backup with the log gets there by applying its tail.
        let mut replica_state = self.context.handle.replica_state();
        let caught_up = async {
            // If this fails, the next regular write will do.
            let _ = self.context.handle.write_through(Index(min_index)).await;
            replica_state.wait_for(|replica_state| with_log || replica_state.persisted >= min_index).await.is_ok()
        };
        if timeout(self.context.scaled(CATCH_UP_TIMEOUT), caught_up).await != Ok(true) {
            return Err(Status::unavailable(format!("its state has not reached entry {min_index}")));
        }
        // *Seal* (make read-only) a consistent copy of the state: with the log tail applied if requested, otherwise as
        // it is.
        let (sealed, losses) = if with_log {
            let losses = self.salvage(log_node).await?;
            if !losses.is_empty() && !without_corrupt_jobs {
                return Err(failed(
                    &StorageError::Corrupt(format!("{STATE}: some records have no good copy"))
                        .in_group(self.context.group),
                ));
            }
            (Arc::new(self.on_disk(backup::seal).await?.0), losses)
        } else {
            (self.freeze().await?, Losses::default())
        };
        let header = backup::describe(&sealed);
        if header.index < min_index {
            return Err(Status::unavailable("its replica has moved away"));
        }
        let origin = self.context.handle.query(|replica, _| replica.raft().origin().id).await;
        let mut header = BackupHeader {
            cluster_id: self.context.cluster.cluster_id.clone(),
            node: self.context.book.name_of(self.context.node),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            origin: origin.map_err(|error| Status::unavailable(error.to_string()))?,
            at_ms: wall_ms().0,
            source: if with_log { BackupSource::Replica } else { BackupSource::Quorum }.into(),
            ..backup::with_losses(header, &losses)
        };
        // Group 1's backup also carries the cluster's settings.
        if self.context.group == GroupId::FIRST {
            let mut settings = ClusterFile::clone(&self.context.effective_file());
            // Make the scope explicit. It may come from a marker in the data directory, which is not backed up.
            if self.context.config.borrow().settings().retention_scope() == RetentionScope::Group {
                settings.jobs.keep_finished_per = Some(RetentionScope::Group);
            }
            header.cluster_file = settings.to_toml();
        }
        let groups = self.context.cluster.groups;
        if groups.count > 1 {
            (header.group, header.groups) = (self.context.group.0, groups.count as u32);
            (header.replicas, header.nodes) = (groups.replicas as u32, self.context.book.members().len() as u32);
        }
        info!("sending a backup as of {}: {} bytes", header.index, header.bytes);
        self.send(Part::Header(header)).await?;
        self.send_database(sealed).await
    }

    /// Returns a consistent, read-only image of the state database.
    async fn freeze(&self) -> Result<Arc<Sealed>, Status> {
        match self.context.handle.freeze().await {
            Ok(sealed) => Ok(sealed),
            // The corruption may be confined to an index or the free list, both of which a copy rebuilds.
            Err(RequestError::Refused(Refused::NotNow(_)))
                if self.context.handle.replica_state().borrow().condition.needs_new_database() =>
            {
                self.copy().await?;
                Ok(Arc::new(self.on_disk(backup::seal).await?.0))
            }
            Err(RequestError::Refused(Refused::NotNow(why))) => Err(failed(&why)),
            Err(RequestError::Refused(Refused::Full(why))) => Err(Status::resource_exhausted(why.to_string())),
            Err(other) => Err(Status::unavailable(other.to_string())),
        }
    }

    /// Fails if the disk has no room for a copy of the state database.
    async fn check_disk_space(&self) -> Result<(), Status> {
        let size = |files: &dyn Files| files.size(STATE).map_err(|source| StorageError::Io { file: STATE, source });
        let bytes = self.on_disk(size).await?.unwrap_or_default();
        if !self.context.free_space.last_measurement().has_room_for(bytes) {
            let mb = bytes / MB;
            let space = self.context.free_space.last_measurement();
            return Err(Status::resource_exhausted(format!("no disk space for a copy of {mb} MB: {space}")));
        }
        Ok(())
    }

    async fn copy(&self) -> Result<(), Status> {
        self.check_disk_space().await?;
        let files = Arc::clone(&self.state_db.files);
        let copied = self.state_db.thread.copy(move |conn, serve_reads| backup::copy(conn, &*files, serve_reads)).await;
        copied.map_err(|error| failed(&error))
    }

    /// Copies the state and applies the remaining entries of our log, and of `log_node`'s if given. Returns the records
    /// that were too corrupt to copy. We read the logs first: the state only moves forward, so this leaves no gap.
    async fn salvage(&self, log_node: Option<u64>) -> Result<Losses, Status> {
        let group = self.context.group;
        let own_tail = self.context.handle.query(|replica, _| Tail::of(replica.raft())).await;
        let mut logs = vec![own_tail.map_err(|error| Status::unavailable(error.to_string()))?];
        logs.extend(tails::fetch(&self.context, group, log_node).await?);
        self.check_disk_space().await?;
        let files = Arc::clone(&self.state_db.files);
        let begun =
            self.state_db.thread.copy(move |_, serve_reads| backup::begin_salvage(&*files, group, logs, serve_reads));
        let salvage = begun.await.map_err(|error| failed(&error))?;
        let losses =
            self.on_disk(move |files| Ok(backup::finish_salvage(salvage, files, group)?.map(|copy| copy.losses)));
        losses.await?.ok_or_else(|| Status::unavailable("its replica has no entries"))
    }

    async fn send_database(&self, sealed: Arc<Sealed>) -> Result<(), Status> {
        let mut sent = 0;
        while sent < sealed.bytes {
            let reading = Arc::clone(&sealed);
            let chunk = self.on_disk(move |files| reading.read_chunk(files, sent)).await?;
            let bytes = chunk
                .ok_or_else(|| {
                    Status::data_loss("its state database has changed meanwhile; the log of the node says why")
                })?
                .bytes;
            sent += bytes.len() as u64;
            self.send(Part::Data(bytes)).await?;
        }
        Ok(())
    }

    async fn send(&self, part: Part) -> Result<(), Status> {
        let sending = self.parts.send(Ok(BackupPart { part: Some(part) }));
        match timeout(ACCEPT_TIMEOUT, sending).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Status::cancelled("the caller has stopped reading")),
        }
    }

    /// Runs file operations on the blocking thread pool.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Files) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, Status> {
        let files = Arc::clone(&self.state_db.files);
        let done = task::spawn_blocking(move || work(&*files)).await;
        done.map_err(|ended| Status::internal(ended.to_string()))?
            .map_err(|error| failed(&error.in_group(self.context.group)))
    }
}

fn failed(error: &impl std::fmt::Display) -> Status {
    Status::data_loss(format!("no copy of the state can be made: {error}"))
}
