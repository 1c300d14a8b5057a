//! The disk tasks that the scheduler issues, and the code that runs them in both the server and the simulator.
//!
//! There are three kinds of task, which may run concurrently. An error means that the disk has failed and the process
//! must exit. Corruption is reported as a result instead, and the scheduler decides what to do about it.

use std::{ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use raftdeck_jobs::JobId;
use raftdeck_raft::{
    Chunk, Entry, GroupId, HardState, Index, LogStart, NodeId, Origin, SnapshotId, SnapshotMeta, Write, WriteSeq,
};
use raftdeck_shared::cluster::JobSettings;
use tokio_rusqlite::rusqlite::Connection;
use tracing::warn;

use super::{
    DatabaseSize, Expired, Files, GroupFiles, Record, STATE, StateStore, StorageError, Tail, give_up,
    read_errors::unreadable_blocks,
    rescue::{
        recovery::{self, OldReplica, Recovered},
        repair::{self, Verdict},
        set_aside,
    },
    segments::{self, Source, references},
    snapshot::{
        self,
        sealed::{self, Sealed},
    },
    state::scrub::{self, Cursor, Scrubbed},
};
use crate::group::{Changes, Machine, Refused, recovery::RecoveryRequest};

/// A piece of disk work. At most one task of each kind runs at a time for a group.
#[derive(Debug)]
pub enum Task {
    Log(LogTask),
    State(StateTask),
    File(FileTask),
}

/// The result of a [`Task`] of the same kind.
#[derive(Debug)]
pub enum Done {
    Log(LogDone),
    State(StateDone),
    File(FileDone),
}

/// Work on `log.db`, which all groups share.
#[derive(Debug)]
pub enum LogTask {
    /// Make these writes durable, as one transaction.
    Append(Vec<Write>),
    /// Read entries for a follower.
    Read(RangeInclusive<Index>),
    /// Move this group's entries from the segment that is being emptied into their rows.
    MoveEntries,
    /// Delete the log of this group.
    Delete,
}

#[derive(Debug)]
pub enum LogDone {
    Appended(WriteSeq),
    Read(Option<Vec<Entry>>),
    Moved,
    /// The log was deleted, and this term and vote remain.
    Deleted(HardState),
}

/// Work that needs the connection to the state database.
#[derive(Debug)]
pub enum StateTask {
    /// Write the changes, if there are any, and delete finished jobs that are no longer kept.
    Write {
        changes: Option<Box<(Changes, LogStart)>>,
        /// The entries to whose bytes new jobs may refer.
        sources: Vec<Source>,
        is_disk_low: bool,
        deleted_bytes_max: usize,
        rules: Arc<JobSettings>,
        finished_bytes_max: Option<u64>,
        /// Whether to search for expired jobs. Only a leader does.
        finds_expired: bool,
    },
    /// Read the evicted key values with these row ids.
    LoadValues(Vec<u64>),
    /// Move payloads from the segment that is being emptied into their rows.
    MovePayloads,
    /// Check the next records for corruption.
    Scrub { from: Cursor, bytes_max: u64, moves_payloads: bool },
    /// Read our copy of a record that is corrupt on a peer.
    ReadCopy { peer: NodeId, record: Record },
    /// Check a record again, and rewrite it from the copy of a peer.
    Repair { record: Record, copy: Option<(NodeId, Bytes)> },
    /// Replace the database with a row-by-row copy, unless that needs more than `bytes_max`.
    Rewrite {
        bytes_max: u64,
        /// The ids and digests of the unfinished jobs, if their table may be broken.
        live: Vec<(JobId, u64)>,
        /// Whether to give up the rows in unreadable blocks, instead of waiting for the disk to recover.
        accepts_read_errors: bool,
    },
    /// Stop changing the database file, so that it can be sent as a snapshot or backup.
    Freeze,
    /// End the freeze.
    Thaw,
    /// Replace the database with the snapshot that [`FileTask::Verify`] has prepared.
    Install,
    /// Set aside a copy of the replica, with the rest of its log applied.
    CopyAside(Tail),
    /// Set aside the files of a corrupt database unchanged, unless they exceed `bytes_max`. [`StateTask::Clear`] or
    /// [`StateTask::Exit`] must follow.
    MoveAside { bytes_max: u64 },
    /// Replace the database with an empty one.
    Clear,
    /// Replace the database with the first state of a new generation.
    Recover(Box<(RecoveryRequest, OldReplica)>),
    /// Exit and restart as a new member, because the state at this index is wrong.
    StartOver(Index),
    /// End the process with this error.
    Exit(StorageError),
}

#[derive(Debug)]
pub enum StateDone {
    Written {
        changes: Option<Box<Changes>>,
        /// True if jobs remain to be deleted, or pages to be returned to the file system.
        has_more: bool,
        size: DatabaseSize,
        /// The size of the write-ahead log.
        wal_bytes: u64,
        expired: Expired,
        /// The retention rules that the task used.
        rules: Arc<JobSettings>,
    },
    Loaded {
        seqs: Vec<u64>,
        values: Vec<(u64, Bytes)>,
    },
    Scrubbed(Scrubbed),
    /// Payloads were moved, except those of these records, which cannot be read.
    Moved(Vec<Record>),
    CopyRead {
        peer: NodeId,
        record: Record,
        copy: Option<Bytes>,
    },
    Checked {
        record: Record,
        peer: Option<NodeId>,
        verdict: Verdict,
    },
    Frozen {
        bytes: u64,
    },
    Installed,
    Rewritten,
    Recovered(Box<Result<Recovered, Refused>>),
    /// The task ran into corruption and changed nothing.
    Corrupt(StorageError, Access),
    /// The task has no result.
    Ended,
}

/// The kind of access that ran into corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A write. Its changes are lost, so the database cannot be written any more.
    Write,
    /// A load of values that the next entry needs.
    Load,
    /// Background work that nothing waits for.
    Background,
}

/// Potentially slow work on snapshots and segments that does not use the node's own database connection.
#[derive(Debug)]
pub enum FileTask {
    /// Check and hash the frozen state database.
    Seal,
    ReadChunk {
        to: NodeId,
        sealed: Arc<Sealed>,
        offset: u64,
    },
    /// Copy most of the write-ahead log of the frozen state database, so that [`StateTask::Thaw`] is short.
    Checkpoint,
    /// Begin or continue to receive a snapshot.
    Begin(SnapshotMeta),
    /// Store a chunk of the snapshot that has this size.
    Store(Chunk, u64),
    /// See [`set_aside::make_room`].
    MakeRoom {
        origin: Origin,
        snapshot: Index,
        lacking_bytes: u64,
    },
    /// Remove what was received.
    Discard,
    /// Check a snapshot that was received, and load its state.
    Verify(SnapshotMeta),
    /// Remove the segments that nobody needs.
    RemoveSegments,
}

#[derive(Debug)]
pub enum FileDone {
    Sealed(Arc<Sealed>),
    /// Sealing failed. `corrupt` lists the records responsible, if any.
    NotSealed {
        error: StorageError,
        corrupt: Vec<Record>,
    },
    /// `chunk` is `None` if the file has changed or is unreadable.
    ChunkRead {
        to: NodeId,
        id: SnapshotId,
        chunk: Option<Chunk>,
    },
    Checkpointed,
    /// `state_bytes` is the size of the state database that the snapshot will replace.
    Begun {
        meta: SnapshotMeta,
        stored: u64,
        state_bytes: u64,
    },
    /// `growth_bytes` is what the installation takes on top of the snapshot's size.
    Stored {
        id: SnapshotId,
        stored: u64,
        growth_bytes: u64,
    },
    Discarded,
    SegmentsRemoved,
    /// The attempt to make room has finished, successfully or not.
    RoomMade,
    /// `machine` is `None` if the snapshot was corrupt and has been removed.
    Verified {
        meta: SnapshotMeta,
        machine: Option<Box<Machine>>,
    },
}

/// The files and store on which one group's tasks run.
#[derive(Debug)]
pub struct GroupDisk<'a> {
    pub group: GroupId,
    pub files: GroupFiles<&'a dyn Files>,
    pub store: &'a StateStore,
    pub chunk_bytes: usize,
}

impl GroupDisk<'_> {
    /// Runs a task on the state database.
    ///
    /// # Errors
    /// The process must end.
    pub fn run_state(&self, conn: &mut Connection, task: StateTask) -> Result<StateDone, StorageError> {
        // The scheduler can handle corruption that these tasks find. In any other task, corruption is fatal.
        let access = match task {
            StateTask::Write { .. } => Some(Access::Write),
            StateTask::LoadValues(_) => Some(Access::Load),
            StateTask::Scrub { .. }
            | StateTask::ReadCopy { .. }
            | StateTask::Repair { .. }
            | StateTask::MovePayloads => Some(Access::Background),
            _ => None,
        };
        // A database that was moved aside keeps its claims until its successor is in place.
        let keeps_claims = matches!(
            task,
            StateTask::LoadValues(_)
                | StateTask::Scrub { .. }
                | StateTask::ReadCopy { .. }
                | StateTask::MoveAside { .. }
        );
        let done = self.try_state(conn, task);
        if done.is_ok() && !keeps_claims {
            match self.store.report_segments(conn) {
                // The earlier claims stay, and scrubbing reports the corruption.
                Err(error) if error.is_corruption() => {}
                reported => reported?,
            }
        }
        match (done, access) {
            (Err(error), Some(access)) if error.is_corruption() => {
                Ok(StateDone::Corrupt(error.in_group(self.files.group), access))
            }
            (done, _) => done,
        }
    }

    fn try_state(&self, conn: &mut Connection, task: StateTask) -> Result<StateDone, StorageError> {
        let GroupDisk { group, files, store, .. } = self;
        let ended = |()| StateDone::Ended;
        match task {
            StateTask::Write {
                changes,
                sources,
                is_disk_low,
                deleted_bytes_max,
                rules,
                finished_bytes_max,
                finds_expired,
            } => {
                let mut store = StateStore::clone(store);
                store.returns_all_pages = is_disk_low;
                store.deleted_bytes_max = deleted_bytes_max;
                store.retention = Arc::clone(&rules);
                store.finished_bytes_max = finished_bytes_max;
                let has_more = match changes.as_deref() {
                    Some((changes, start)) => store.write_referring(conn, changes, start, &sources)?,
                    None => store.delete_finished(conn)?,
                };
                let changes = changes.map(|written| Box::new(written.0));
                let written_jobs = changes.as_ref().map_or(0, |changes| changes.records.jobs.len());
                let expired = if finds_expired { store.expired(conn, written_jobs)? } else { Expired::default() };
                let size = DatabaseSize::of(conn).map_err(StorageError::sqlite(STATE))?;
                Ok(StateDone::Written { changes, has_more, size, wal_bytes: self.wal_bytes()?, expired, rules })
            }
            StateTask::LoadValues(seqs) => {
                let changes = StateStore::key_changes(conn, &seqs)?;
                let values = changes.into_iter().map(|(row_id, change)| (row_id, change.value)).collect();
                Ok(StateDone::Loaded { seqs, values })
            }
            StateTask::MovePayloads => references::move_out(conn, &store.segments).map(StateDone::Moved),
            StateTask::Scrub { from, bytes_max, moves_payloads } => {
                scrub::step(conn, from, bytes_max, moves_payloads).map(StateDone::Scrubbed)
            }
            StateTask::ReadCopy { peer, record } => {
                let copy = repair::reply_to_peer(conn, &record)?.map(Bytes::from);
                Ok(StateDone::CopyRead { peer, record, copy })
            }
            StateTask::Repair { record, copy } => {
                let (peer, copy) = copy.unzip();
                let verdict = repair::repair(conn, &record, copy.as_deref())?;
                Ok(StateDone::Checked { record, peer, verdict })
            }
            StateTask::Rewrite { bytes_max, .. } if self.rewritten_bytes()? > bytes_max => {
                warn!("no disk space to rewrite the corrupt state database");
                Ok(StateDone::Ended)
            }
            StateTask::Rewrite { accepts_read_errors: false, .. } if self.has_unreadable_blocks()? => {
                warn!("parts of the state database cannot be read; waiting for the disk before rewriting it");
                Ok(StateDone::Ended)
            }
            StateTask::Rewrite { live, .. } => {
                Ok(if snapshot::rewrite(conn, files, &live)? { StateDone::Rewritten } else { StateDone::Ended })
            }
            StateTask::Freeze => sealed::freeze(conn, files).map(|bytes| StateDone::Frozen { bytes }),
            StateTask::Thaw => sealed::thaw(conn).map(ended),
            StateTask::Install => snapshot::put_in_place(conn, files).map(|()| StateDone::Installed),
            StateTask::CopyAside(tail) => set_aside::keep(conn, files, store, *group, &tail).map(ended),
            StateTask::MoveAside { bytes_max } if self.state_bytes()? > bytes_max => {
                warn!("the corrupt state database is deleted, because its replacement needs the disk space");
                Ok(StateDone::Ended)
            }
            StateTask::MoveAside { .. } => StateStore::move_aside(conn, files).map(ended),
            StateTask::Clear => snapshot::install_empty(conn, files).map(ended),
            StateTask::Recover(recovery) => {
                let (recovery_request, old_replica) = *recovery;
                Ok(StateDone::Recovered(Box::new(recovery::install(
                    conn,
                    files,
                    store,
                    &recovery_request,
                    &old_replica,
                )?)))
            }
            StateTask::StartOver(index) => Err(give_up(files.files, index)),
            StateTask::Exit(error) => Err(error),
        }
    }

    /// Runs a task on the files of snapshots and segments.
    ///
    /// # Errors
    /// The process must end.
    pub fn run_file(&self, task: FileTask) -> Result<FileDone, StorageError> {
        let files = &self.files;
        Ok(match task {
            FileTask::Seal => match sealed::seal(files, STATE, self.chunk_bytes) {
                Ok(sealed) => FileDone::Sealed(Arc::new(sealed)),
                Err(error) => {
                    // Scrub the whole file to find the corrupt records, so that they can be repaired.
                    let scrubbed = files
                        .connect_frozen(STATE)
                        .and_then(|conn| scrub::step(&conn, Cursor::default(), u64::MAX, false));
                    FileDone::NotSealed {
                        error: error.in_group(files.group),
                        corrupt: scrubbed.unwrap_or_default().corrupt,
                    }
                }
            },
            FileTask::ReadChunk { to, sealed, offset } => {
                FileDone::ChunkRead { to, id: sealed.id, chunk: sealed.read_chunk(files, offset).ok().flatten() }
            }
            FileTask::Checkpoint => files.checkpoint_in_background(STATE).map(|()| FileDone::Checkpointed)?,
            FileTask::Begin(meta) => {
                let stored = snapshot::begin(files, &meta, self.chunk_bytes)?;
                FileDone::Begun { meta, stored, state_bytes: self.state_bytes()? }
            }
            FileTask::Store(chunk, bytes) => {
                let stored = snapshot::store(files, &chunk)?;
                FileDone::Stored { id: chunk.id, stored, growth_bytes: snapshot::growth_bytes(files, bytes)? }
            }
            FileTask::MakeRoom { origin, snapshot, lacking_bytes } => {
                set_aside::make_room(files, origin, snapshot, lacking_bytes, &self.store.segments)?;
                FileDone::RoomMade
            }
            FileTask::Discard => snapshot::remove_incoming(files).map(|()| FileDone::Discarded)?,
            FileTask::Verify(meta) => {
                let machine = snapshot::make_ready(files, self.store, &meta)?.map(Box::new);
                FileDone::Verified { meta, machine }
            }
            FileTask::RemoveSegments => {
                self.store.segments.remove_unused(files.files)?;
                FileDone::SegmentsRemoved
            }
        })
    }

    /// Whether the disk fails to read a part of the state database, or of a segment that it refers to.
    fn has_unreadable_blocks(&self) -> Result<bool, StorageError> {
        let segments = self.store.segments.payloads().into_keys().map(segments::name);
        for name in [STATE.to_owned()].into_iter().chain(segments) {
            if !unreadable_blocks(&self.files, &name)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The disk space that deleting the state database would free.
    fn state_bytes(&self) -> Result<u64, StorageError> {
        Ok(self.size(STATE)? + self.wal_bytes()? + self.store.segments.bytes_of_state_alone())
    }

    /// The disk space that rewriting the state database takes. The copy has all payloads in its rows.
    fn rewritten_bytes(&self) -> Result<u64, StorageError> {
        let referred_bytes: u64 = self.store.segments.payloads().values().sum();
        Ok(self.size(STATE)? + 2 * self.wal_bytes()? + referred_bytes)
    }

    fn wal_bytes(&self) -> Result<u64, StorageError> {
        self.size(&format!("{STATE}-wal"))
    }

    fn size(&self, name: &str) -> Result<u64, StorageError> {
        Ok(self.files.size(name).map_err(StorageError::io(STATE))?.unwrap_or(0))
    }
}
