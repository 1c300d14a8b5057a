//! A node's disk, which runs the real storage code on a simulated [`Drive`].
//!
//! The simulator decides when a write completes. A crash is randomly either a killed process or a power failure. If a
//! write was in flight, any number of its file operations may have happened before the crash.

pub(crate) mod bad_blocks;
pub(crate) mod corruption;
pub(crate) mod machine_snapshot;
pub(crate) mod segments;
pub mod vfs;

use std::{
    cell::Cell,
    collections::BTreeMap,
    ops::{ControlFlow, RangeInclusive},
};

use raftdeck_jobs::{Job, JobId, Jobs};
use raftdeck_raft::{GroupId, Index, LogStart, Membership, NodeId, Restart, StorageId, Term, Write, WriteSeq};
use raftdeck_replica::{
    codec::membership::storage_id,
    group::Machine,
    storage::{
        self, BACKUP, Files, GENERATION, GroupFiles, INSTALLING, Identity, LOG, LogStore, StateStore, StorageError,
        Tail,
        jobs::search,
        rescue::restore,
        segments::Segments,
        snapshot::backup::{self, BackupError},
        tasks::{Done, FileTask, GroupDisk, LogDone, LogTask, StateTask, Task},
    },
};
use raftdeck_shared::query::Query;
use raftdeck_types::LogTime;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio_rusqlite::rusqlite::{self, Connection, params_from_iter, types::Value};

use self::{
    segments::SegmentChecks,
    vfs::{Drive, Image, Survivors},
};

/// Maximum number of file operations that a write of a few entries takes.
const OPERATIONS_MAX: u64 = 24;

/// The snapshot chunk size. It is small, so that even the snapshot of a small state has several chunks.
const CHUNK_BYTES: usize = 24 << 10;

/// The state that a node finds when it starts.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) storage: StorageId,
    pub(crate) restart: Restart,
    pub(crate) machine: Machine,
    /// Whether the node is new and has yet to join a group.
    pub(crate) joins: bool,
    pub(crate) segments: Segments,
}

#[derive(Debug)]
pub(crate) struct Disk {
    identity: Identity,
    drive: Drive,
    /// A separate generator, so that a crash does not affect the other random choices.
    rng: StdRng,
    open: Option<OpenStorage>,
    /// The log on disk. The invariant checks use this to count majorities.
    log_terms: LogTerms,
    /// The log on disk just before it was last damaged. Entries that this copy helped to commit stay committed.
    log_terms_before_damage: LogTerms,
    /// The old contents of log rows that were overwritten.
    replaced: BTreeMap<Index, Vec<Value>>,
    /// A copy of the data directory from before the last start.
    old_copy: Image,
    /// The size of the largest transaction on the state database, in bytes.
    pub(crate) largest_state_write: usize,
    /// Whether the simulator has ever damaged the files.
    is_corrupted: Cell<bool>,
    segment_checks: SegmentChecks,
}

/// The terms of the entries on a disk.
#[derive(Clone, Debug, Default)]
struct LogTerms {
    start: (Index, Term),
    terms: Vec<Term>,
}

/// The open files of a node that is up.
#[derive(Debug)]
struct OpenStorage {
    log_conn: Connection,
    state_conn: Connection,
    log: LogStore,
    state: StateStore,
}

impl Disk {
    /// See [`crate::Options::segment_bytes`].
    pub(crate) fn new(node: NodeId, seed: u64, segment_bytes: Option<RangeInclusive<u64>>) -> Disk {
        let identity = Identity { cluster_id: "sim".into(), node };
        let mut rng = StdRng::seed_from_u64(seed ^ node.0.rotate_right(16));
        let drive = Drive::new(rng.random());
        Disk {
            identity,
            drive,
            rng,
            open: None,
            log_terms: LogTerms::default(),
            log_terms_before_damage: LogTerms::default(),
            replaced: BTreeMap::new(),
            old_copy: Image::new(),
            largest_state_write: 0,
            is_corrupted: Cell::new(false),
            segment_checks: SegmentChecks::new(seed ^ node.0, segment_bytes),
        }
    }

    pub(crate) fn drive(&self) -> &Drive {
        &self.drive
    }

    /// Opens the storage, and returns the state that the node starts with.
    pub(crate) fn start(&mut self) -> Result<Started, StorageError> {
        self.open = None;
        self.drive.reopen();
        let copy = self.drive.save();
        let id = self.drive.storage_id();
        let generation = self.drive.last_generation();
        let opened = storage::open(&self.drive, &self.identity)?;
        // Keep the copy only if the node could later detect it as old. For that, the copy needs the node's storage id
        // and an intact generation, and the node must have advanced the generation since.
        let is_recognizable = id.ok().flatten().as_ref() == Some(&opened.found.storage_id)
            && copy.get(GENERATION) == generation.as_ref().ok()
            && self.drive.last_generation().ok() != generation.ok();
        self.old_copy = if is_recognizable { copy } else { Image::new() };
        let found = opened.found;
        let segments = opened.state_store.segments.clone();
        segments.set_limits(self.segment_checks.limits);
        self.segment_checks.hard = None;
        let start = (found.start.index, found.start.term);
        self.log_terms = LogTerms { start, terms: found.entries.iter().map(|e| e.term).collect() };
        self.open = Some(OpenStorage {
            log_conn: opened.log,
            state_conn: opened.state,
            log: opened.log_store,
            state: opened.state_store,
        });
        let storage = storage_id(&found.storage_id).expect("the storage wrote a valid id");
        let applied = Index(opened.machine.applied());
        let restart = Restart { hard: found.hard, start: found.start, entries: found.entries, applied };
        Ok(Started { storage, restart, machine: opened.machine, joins: found.joins, segments })
    }

    /// Replaces the data directory with a copy from before the last start, or empties it if there is no copy.
    pub(crate) fn restore_old_copy(&self) {
        // A replaced disk has also lost the files beside the directory, so the node could not detect an old copy.
        if self.drive.has_id_file() { self.drive.restore(&self.old_copy) } else { self.drive.wipe() }
    }

    fn opened(&mut self) -> &mut OpenStorage {
        self.open.as_mut().expect("the node is up")
    }

    /// Writes to the log, and updates our record of the entries on disk.
    pub(crate) fn write(&mut self, writes: &[Write]) -> Result<WriteSeq, StorageError> {
        if self.truncates(writes) {
            self.save_replaced_rows(writes);
        }
        let open = self.opened();
        let seq = open.log.append(&mut open.log_conn, writes)?;
        for write in writes {
            self.log_terms.apply_write(write);
            self.segment_checks.hard = Some(write.hard);
        }
        Ok(seq)
    }

    /// Whether these writes remove entries that are already on disk.
    pub(crate) fn truncates(&self, writes: &[Write]) -> bool {
        writes.iter().any(|write| write.from <= self.log_terms.end())
    }

    /// Saves the rows that these writes will overwrite. Read errors are ignored here, since the write will report them.
    fn save_replaced_rows(&mut self, writes: &[Write]) {
        let end = self.log_terms.end();
        let from = writes.iter().map(|write| write.from).min().unwrap_or_default();
        let rows = last_rows(&self.opened().log_conn, (end.0 + 1).saturating_sub(from.0)).unwrap_or_default();
        self.replaced.extend((0..=end.0).rev().map(Index).zip(rows));
    }

    /// Restores the old row of a replaced entry, as if the write that replaced it had been lost. Returns whether the
    /// entry was ever replaced.
    pub(crate) fn restore_replaced_entry(&self, index: Index) -> bool {
        let Some(row) = self.replaced.get(&index) else { return false };
        self.drive.reopen();
        let put_back = || -> rusqlite::Result<usize> {
            let conn = self.drive.connect(LOG)?;
            let placeholders = vec!["?"; row.len()].join(", ");
            conn.execute(&format!("insert or replace into entries values ({placeholders})"), params_from_iter(row))
        };
        let is_done = put_back().is_ok();
        self.drive.kill();
        is_done
    }

    /// Returns the 20 newest jobs that match a query, which must not filter by age. `jobs` is the node's in-memory
    /// state.
    pub(crate) fn search(&self, jobs: &Jobs, query: &Query) -> Result<Vec<JobId>, StorageError> {
        let open = self.open.as_ref().expect("the node is up");
        let mut found = Vec::new();
        search::step(
            &open.state_conn,
            &jobs.excerpt(JobId(u64::MAX), &query.states()),
            query,
            LogTime::ZERO,
            &mut |job| {
                found.push(job.id);
                if found.len() < 20 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            },
        )?;
        Ok(found)
    }

    pub(crate) fn job(&self, id: JobId) -> Result<Option<Job>, StorageError> {
        let open = self.open.as_ref().expect("the node is up");
        open.state.job(&open.state_conn, id)
    }

    /// Adds to a lookup what only the state database has.
    pub(crate) fn complete(&self, lookup: &mut raftdeck_jobs::Lookup) -> Result<(), StorageError> {
        let open = self.open.as_ref().expect("the node is up");
        open.state.complete(&open.state_conn, lookup)
    }

    pub(crate) fn read_state<T>(&self, read: impl FnOnce(&Connection, &StateStore) -> T) -> Option<T> {
        self.open.as_ref().map(|open| read(&open.state_conn, &open.state))
    }

    /// Reads the values stored at these positions in the key history.
    pub(crate) fn values(&self, positions: &[u64]) -> Result<Vec<(u64, bytes::Bytes)>, StorageError> {
        let changes = StateStore::key_changes(&self.open.as_ref().expect("the node is up").state_conn, positions)?;
        Ok(changes.into_iter().map(|(position, change)| (position, change.value)).collect())
    }

    /// See [`corruption::flip_job`].
    pub(crate) fn flip_job(&self, job: JobId) -> bool {
        self.is_corrupted.set(true);
        self.open.as_ref().is_some_and(|open| {
            corruption::flip_job(&self.drive, &open.log_conn, &open.state_conn, job.0.cast_signed()) == Ok(true)
        })
    }

    /// Lets `corrupt` damage the state database of a running node. Returns `None` if the node is down.
    pub(crate) fn corrupt_state<T>(&self, corrupt: impl FnOnce(&Drive, &Connection) -> T) -> Option<T> {
        self.is_corrupted.set(true);
        self.open.as_ref().map(|open| corrupt(&self.drive, &open.state_conn))
    }

    /// Corrupts the checksum of a log entry.
    pub(crate) fn corrupt_entry(&self, index: Index) {
        self.is_corrupted.set(true);
        let open = self.open.as_ref().expect("the node is up");
        // The low 48 bits of a row's key are the log index.
        let sql = "update entries set crc = crc + 1 where key % (1 << 48) = ?";
        open.log_conn.execute(sql, [index.0.cast_signed()]).expect("the disk works");
    }

    /// Syncs the mark, the file that records how far the log has been written. Does nothing if the node is down.
    pub(crate) fn sync_mark(&mut self) -> Result<(), StorageError> {
        self.open.as_ref().map_or(Ok(()), |open| open.log.mark().sync())
    }

    /// Checks the whole state database at once, including the indexes and free pages that scrubbing does not read.
    pub(crate) fn check_all(&self) -> Result<(), StorageError> {
        StateStore::check_all(&self.open.as_ref().expect("the node is up").state_conn)
    }

    /// Performs a scheduler task. Tasks that replace the replica are sometimes interrupted by a crash.
    pub(crate) fn perform(&mut self, group: GroupId, task: Task) -> Result<Done, StorageError> {
        // Estimate how many file operations the task takes, so that the crash can fall anywhere within it.
        let operations = match task {
            Task::Log(LogTask::Delete) | Task::State(StateTask::Clear) => 4 * OPERATIONS_MAX,
            Task::State(StateTask::Recover(_)) => 8 * OPERATIONS_MAX,
            _ => 0,
        };
        if operations > 0 && self.rng.random_bool(0.1) {
            self.drive.kill_after(self.rng.random_range(0..operations));
        }
        if matches!(task, Task::File(FileTask::RemoveSegments)) {
            self.note_segments();
        }
        let open = self.open.as_mut().expect("the node is up");
        // Each group has a drive of its own here, so its files have no prefix.
        let files = GroupFiles { files: &self.drive as &dyn Files, group: GroupId::FIRST };
        let disk = GroupDisk { group, files, store: &open.state, chunk_bytes: CHUNK_BYTES };
        Ok(match task {
            Task::Log(LogTask::Append(writes)) => Done::Log(LogDone::Appended(self.write(&writes)?)),
            Task::Log(LogTask::Read(indexes)) => {
                Done::Log(LogDone::Read(open.log.read(&open.log_conn, GroupId::FIRST, &indexes)))
            }
            Task::Log(LogTask::MoveEntries) => {
                open.log.move_entries(&mut open.log_conn, GroupId::FIRST)?;
                Done::Log(LogDone::Moved)
            }
            Task::Log(LogTask::Delete) => {
                self.log_terms_before_damage = std::mem::take(&mut self.log_terms);
                self.segment_checks.hard = None;
                Done::Log(LogDone::Deleted(open.log.delete_group(&mut open.log_conn, GroupId::FIRST)?))
            }
            Task::State(task) => {
                let before = self.drive.state_wal_written();
                let done = disk.run_state(&mut open.state_conn, task)?;
                self.largest_state_write = self.largest_state_write.max(self.drive.state_wal_written() - before);
                Done::State(done)
            }
            Task::File(task) => Done::File(disk.run_file(task)?),
        })
    }

    /// Makes a backup. Returns its database and the index of its last entry.
    pub(crate) fn back_up(&self, group: GroupId, tail: Tail) -> Result<(Vec<u8>, u64), StorageError> {
        let files = &self.drive;
        let exported = backup::finish_salvage(backup::begin_salvage(files, group, vec![tail], &|| ())?, files, group)?;
        if !exported.is_some_and(|exported| exported.losses.is_empty()) {
            return Err(StorageError::Corrupt("the replica is empty or lacks records".into()));
        }
        let index = backup::seal(files)?.1.index;
        Ok((files.save().remove(BACKUP).expect("it was sealed"), index))
    }

    /// Replaces the disk with a new one, and restores a backup's database onto it.
    pub(crate) fn restore(
        &mut self,
        database: &[u8],
        group: (GroupId, &[u64]),
        members: Membership,
    ) -> Result<(), BackupError> {
        self.drive.lose();
        self.drive.reopen();
        let mut opened = storage::open_groups(&self.drive, 1, &self.identity)?;
        self.drive.write_at(INSTALLING, 0, database)?;
        let files = GroupFiles { files: &self.drive as &dyn Files, group: GroupId::FIRST };
        restore::restore_group(&files, &mut opened, group, members, false)
    }

    /// Simulates a crash in the middle of writing `in_flight`.
    pub(crate) fn crash(&mut self, in_flight: &[Write]) {
        let Some(mut open) = self.open.take() else { return };
        if !in_flight.is_empty() && self.rng.random_bool(0.5) {
            self.drive.kill_after(self.rng.random_range(0..OPERATIONS_MAX));
            // The write fails in the middle, or completes without being acknowledged. The next start finds out which.
            let _ = open.log.append(&mut open.log_conn, in_flight);
        }
        match self.rng.random_range(0..4) {
            0 => self.drive.kill(),
            1 => self.drive.crash(Survivors::None),
            2 => self.drive.crash(Survivors::All),
            _ => self.drive.crash(Survivors::Drawn(&mut self.rng)),
        }
    }

    /// Remembers the current log, before the simulator damages the disk.
    pub(crate) fn note_damage(&mut self, by_corruption: bool) {
        self.is_corrupted.set(by_corruption || self.is_corrupted.get());
        self.log_terms_before_damage = self.log_terms.clone();
    }

    /// Whether an entry is on disk, either in the log or compacted. Entries that were lost to damage still count.
    pub(crate) fn has(&self, index: Index, term: Term) -> bool {
        self.log_terms.has(index, term) || self.log_terms_before_damage.has(index, term)
    }
}

/// Returns the last `count` rows of the log with all their columns, newest first.
fn last_rows(conn: &Connection, count: u64) -> rusqlite::Result<Vec<Vec<Value>>> {
    let mut select = conn.prepare("select * from entries order by key desc limit ?")?;
    let columns = select.column_count();
    let row = |row: &rusqlite::Row<'_>| (0..columns).map(|column| row.get(column)).collect();
    select.query_map([count.cast_signed()], row)?.collect()
}

impl LogTerms {
    fn end(&self) -> Index {
        Index(self.start.0.0 + self.terms.len() as u64)
    }

    fn apply_write(&mut self, write: &Write) {
        // Drop the entries that the write replaces, then those that it compacts, and append the new ones.
        let keep = usize::try_from(write.from.0.saturating_sub(self.start.0.0 + 1)).expect("simulated logs are short");
        self.terms.truncate(keep);
        if let Some(LogStart { index, term, .. }) = write.start {
            let gone = usize::try_from(index.0.saturating_sub(self.start.0.0)).expect("simulated logs are short");
            self.terms.drain(..gone.min(self.terms.len()));
            self.start = (index, term);
        }
        self.terms.extend(write.entries.iter().map(|e| e.term));
    }

    fn has(&self, index: Index, term: Term) -> bool {
        let (start, start_term) = self.start;
        match index.cmp(&start) {
            std::cmp::Ordering::Less => true,
            std::cmp::Ordering::Equal => start_term == term,
            std::cmp::Ordering::Greater => {
                let position = usize::try_from(index.0 - start.0 - 1).expect("simulated logs are short");
                self.terms.get(position) == Some(&term)
            }
        }
    }
}
