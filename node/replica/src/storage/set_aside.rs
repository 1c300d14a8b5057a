//! The data that a node has given up: it keeps the files as `NAME.damaged`, the newest of each name.
//!
//! A node that starts as a new member sets aside its log and all state databases as they are. A single replica that is replaced
//! leaves one state database, with its log applied. Both are only read through copies, because SQLite writes to what it opens.

use raftdeck_jobs::{ChangeJob, JobChange, JobId, Op};
use raftdeck_raft::{Entry, GroupId, Index, LogStart, Membership, Origin, Raft, Term};
use tokio_rusqlite::rusqlite::Connection;
use tracing::warn;

use super::{
    BACKUP, GroupFiles, LOG, STATE,
    damaged_files::{copy, damaged, exists, put_aside_as, remove},
    deletion,
    directory::Files,
    error::StorageError,
    job_store,
    log_read::{LogRead, read_any_log},
    opening::new_machine,
    restore::{KEEP_ALL, apply},
    snapshot,
    sqlite::close,
    state_store::{self, StateStore},
    transaction::Transaction,
};
use crate::group::{Command, Machine};

/// A copy that is about to be set aside, or one of the log that was.
pub(super) const ASIDE: &str = "aside.db";

/// What a log has beyond a state database.
#[derive(Clone, Debug, Default)]
pub struct Tail {
    pub entries: Vec<Entry>,
    /// As of the last entry.
    pub members: Membership,
}

impl Tail {
    /// The entries of a replica after the last one that its state database has.
    #[must_use]
    pub fn of(raft: &Raft, persisted: Index) -> Tail {
        let entries = raft.log().range(persisted.next(), raft.log().last().0).to_vec();
        Tail { entries, members: raft.membership().clone() }
    }
}

/// An open copy of a state database, and its state after the entries of a log.
pub(super) struct Merged {
    conn: Connection,
    pub(super) machine: Machine,
    pub(super) end: LogStart,
}

impl Merged {
    /// Opens a copy, or makes an empty one. `tail` gets the storage id and the position of the copy.
    pub(super) fn open(
        files: &dyn Files,
        (group, name): (GroupId, &str),
        tail: impl FnOnce(Option<&str>, &LogStart) -> Tail,
    ) -> Result<Merged, StorageError> {
        let mut conn = files.connect(name)?;
        let read = state_store::read(&mut conn)?;
        let index = Index(read.machine.applied());
        let mut end = read.position.map_or(LogStart { index, ..LogStart::default() }, |position| position.start);
        let mut machine = if index == Index(0) { new_machine(group) } else { read.machine };
        let Tail { entries, members } = tail(read.owner.as_deref(), &end);
        let is_other = |entry: &Entry| entry.index == index && end.term > Term(0) && entry.term != end.term;
        if entries.first().is_some_and(|first| first.index > index.next()) || entries.iter().any(is_other) {
            return Err(StorageError::Corrupt(format!("the log does not continue the state as of entry {index}")));
        }
        for entry in entries.iter().filter(|entry| entry.index > index) {
            apply(&conn, &mut machine, entry)?;
            (end.index, end.term) = (entry.index, entry.term);
        }
        if !members.voters.is_empty() {
            end.membership = members;
        }
        Ok(Merged { conn, machine, end })
    }

    /// Whether some jobs cannot be read, while the tables themselves can.
    pub(super) fn has_corrupt_jobs(&self) -> bool {
        job_store::find_corrupt(&self.conn).is_ok_and(|corrupt| !corrupt.is_empty())
    }

    /// Terminates and deletes the jobs that cannot be read, because a backup or snapshot must be sound. Returns their ids.
    pub(super) fn drop_corrupt_jobs(&mut self) -> Result<Vec<JobId>, StorageError> {
        self.write("")?;
        let corrupt = job_store::find_corrupt(&self.conn)?;
        for job in &corrupt {
            self.end.index = self.end.index.next();
            let terminate = Op::ChangeJob(ChangeJob { job: *job, change: JobChange::Terminate });
            let _ = self.machine.apply(self.end.index.0, &Command::of(0, terminate, None));
        }
        if !corrupt.is_empty() {
            self.write("")?;
            Transaction::run(&self.conn, |tx| deletion::delete_unread(tx, &corrupt))
                .map_err(StorageError::sqlite(STATE))?;
        }
        Ok(corrupt)
    }

    fn write(&mut self, storage_id: &str) -> Result<(), StorageError> {
        let (mut store, changes) = (StateStore::new(storage_id), self.machine.take_changes());
        store.retention = KEEP_ALL.into();
        store.write(&mut self.conn, &changes, &self.end)?;
        self.machine.persisted(&changes);
        Ok(())
    }

    /// Writes the state to the copy, as the snapshot of a directory. Durable when it returns.
    pub(super) fn close(mut self, storage_id: &str) -> Result<Machine, StorageError> {
        self.write(storage_id)?;
        state_store::adopt(&self.conn, storage_id, &self.end)?;
        // One file, as every other copy.
        self.conn.execute_batch("pragma journal_mode = delete").map_err(StorageError::sqlite(STATE))?;
        close(self.conn).map(|()| self.machine)
    }
}

/// Keeps a copy of a replica that is about to be replaced. Runs on the thread of its state database; `files` are its group's.
///
/// # Errors
/// A file operation failed. The replica has not changed.
pub fn keep(
    conn: &Connection,
    files: &dyn Files,
    store: &StateStore,
    group: GroupId,
    tail: Tail,
) -> Result<(), StorageError> {
    match copy_aside(conn, files, store, group, tail) {
        // Other tools may still read a part of it.
        Err(error) if error.is_corruption() => copy(files, STATE, (files, ASIDE))?,
        copied => copied?,
    }
    put_aside_as(files, ASIDE, STATE)
}

/// Makes the copy for [`keep`], as [`ASIDE`].
pub(super) fn copy_aside(
    conn: &Connection,
    files: &dyn Files,
    store: &StateStore,
    group: GroupId,
    tail: Tail,
) -> Result<(), StorageError> {
    remove(files, ASIDE)?;
    snapshot::copy_to(conn, files, ASIDE, &|| ())?;
    Merged::open(files, (group, ASIDE), |_, _| tail)?.close(store.storage_id()).map(drop)
}

/// Deletes the state database that a group has set aside, if a snapshot needs its space and contains its whole history.
pub(super) fn make_room(
    files: &dyn Files,
    origin: Origin,
    snapshot: Index,
    lacking_bytes: u64,
) -> Result<(), StorageError> {
    let name = damaged(STATE);
    let bytes = files.size(&name).map_err(StorageError::io(STATE))?;
    if bytes.is_none_or(|bytes| bytes < lacking_bytes) || !origin.is_recorded() {
        return Ok(());
    }
    // A file of another origin, or of an unknown one, may be the last copy of its jobs.
    let is_covered = files.connect_frozen(&name).and_then(|conn| {
        let is_older = state_store::read_head(&conn)?.is_some_and(|head| Index(head.applied) <= snapshot);
        Ok(is_older && state_store::read_origin(&conn)? == origin)
    });
    if is_covered.unwrap_or(false) {
        warn!("{name} is deleted: the snapshot of the leader has all its data, and needs its disk space");
        remove(files, &name)?;
    }
    Ok(())
}

/// Whether a data directory has files that may hold data of a group.
///
/// # Errors
/// The directory cannot be read.
pub fn has(directory: &dyn Files, group: GroupId) -> Result<bool, StorageError> {
    Ok(exists(&GroupFiles { files: directory, group }, &damaged(STATE))? || exists(directory, &damaged(LOG))?)
}

/// What [`export`] has copied.
#[derive(Debug)]
pub struct Exported {
    pub machine: Machine,
    /// The last entry that was set aside.
    pub end: LogStart,
    /// The jobs that the copy lacks.
    pub corrupt_jobs: Vec<JobId>,
}

/// Copies what a data directory has set aside of a group to `to`, as the database of a backup ([`super::backup::seal`]).
/// Returns `None` if there are no entries.
///
/// # Errors
/// The state database is damaged and the log does not replace it, or a file operation failed.
pub fn export(directory: &dyn Files, group: GroupId, to: &dyn Files) -> Result<Option<Exported>, StorageError> {
    let mut merged = unpack(&GroupFiles { files: directory, group }, group, (to, BACKUP))?;
    let end = merged.end.clone();
    if end.index == Index(0) {
        return Ok(None);
    }
    let corrupt_jobs = merged.drop_corrupt_jobs()?;
    Ok(Some(Exported { machine: merged.close("")?, end, corrupt_jobs }))
}

pub(super) fn unpack(
    from: &GroupFiles<&dyn Files>,
    group: GroupId,
    (to, name): (&dyn Files, &str),
) -> Result<Merged, StorageError> {
    copy(from.files, &damaged(LOG), (to, ASIDE))?;
    let log = to.connect(ASIDE).and_then(|mut conn| read_any_log(&mut conn, from.group));
    remove(to, ASIDE)?;
    let log = log?;
    copy(from, &damaged(STATE), (to, name))?;
    let is_whole = log.beginning.start.index == Index(0) && !log.entries.is_empty();
    let mut has_same_entries = false;
    let merged = Merged::open(to, (group, name), |owner, end| {
        let tail = tail_after(&log, owner, end);
        has_same_entries = !tail.entries.is_empty();
        tail
    });
    let is_log_better = match &merged {
        Ok(merged) => {
            is_whole && has_same_entries && state_store::check(&merged.conn).is_err_and(|e| e.is_corruption())
        }
        Err(error) => is_whole && error.is_corruption(),
    };
    if !is_log_better {
        return merged;
    }
    drop(merged);
    remove(to, name)?;
    Merged::open(to, (group, name), |owner, end| tail_after(&log, owner, end))
}

/// The entries of a log, if it continues a state: the two files may have been set aside at different times.
fn tail_after(log: &LogRead, owner: Option<&str>, end: &LogStart) -> Tail {
    let is_ours = owner.is_none_or(|owner| log.owner.as_ref().is_some_and(|its| its.storage_id == owner));
    if !is_ours || log.term_at(end.index) != Some(end.term) {
        return Tail::default();
    }
    Tail { entries: log.entries.clone(), members: log.membership().clone() }
}
