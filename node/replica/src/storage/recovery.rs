//! Makes the state database with which a group continues as a new generation. [`crate::group::recovery`] decides.
//!
//! The new database is installed like a snapshot. So a crash leaves the old replica or the new one.

use raftdeck_jobs::JobId;
use raftdeck_raft::{HardState, Index, Raft, Restart, StorageId, Term, Write, WriteSeq};
use tokio_rusqlite::rusqlite::Connection;
use tracing::warn;

use super::{
    GroupFiles, INSTALLING, STATE,
    damaged_files::{exists, put_aside_as, remove},
    directory::Files,
    error::StorageError,
    set_aside::{self, ASIDE, Merged, Tail},
    snapshot,
    state_store::StateStore,
};
use crate::group::{
    Machine, Refused,
    recovery::{Order, Source},
};

/// The complete copy of a replica that is being replaced. It is set aside only afterwards, because it may take the place of the source.
const REPLACED: &str = "replaced.db";

/// What the storage must know of the replica that is replaced.
#[derive(Clone, Debug)]
pub struct Before {
    tail: Tail,
    has_entries: bool,
    term: Term,
    storage: StorageId,
}

impl Before {
    #[must_use]
    pub fn of(raft: &Raft, persisted: Index) -> Before {
        let has_entries = raft.log().last().0 > Index(0);
        Before { tail: Tail::of(raft, persisted), has_entries, term: raft.term(), storage: raft.storage() }
    }
}

/// The replica of the new generation.
#[derive(Debug)]
pub struct Recovered {
    pub found: Restart,
    pub machine: Machine,
    pub kept: Kept,
}

/// What a new generation has of its source.
#[derive(Debug)]
pub struct Kept {
    /// The last entry of the source.
    pub last: Index,
    /// The jobs that are left out.
    pub corrupt_jobs: Vec<JobId>,
}

impl Recovered {
    /// The write that must be durable before the replica starts.
    #[must_use]
    pub fn write(&self) -> Write {
        let Restart { hard, start, .. } = &self.found;
        Write {
            archived: 0,
            seq: WriteSeq(0),
            hard: *hard,
            start: Some(start.clone()),
            from: start.index.next(),
            entries: Vec::new(),
        }
    }
}

/// Replaces the state database of a group. Runs on its thread. After a refusal or a trial, the replica is as it was.
/// Otherwise it is set aside, unless the new one has all its data.
///
/// # Errors
/// The new database could not be put in place: the process must end.
pub fn install(
    conn: &mut Connection,
    files: &GroupFiles<&dyn Files>,
    store: &StateStore,
    order: &Order,
    before: Before,
) -> Result<Result<Recovered, Refused>, StorageError> {
    let (mut replaced, is_source) = (before.has_entries.then(|| before.tail.clone()), order.source == Source::Replica);
    let prepared = prepare(conn, files, store, order, before).and_then(|prepared| {
        replaced.take_if(|_| !prepared.as_ref().is_ok_and(|new| !is_source || !new.kept.corrupt_jobs.is_empty()));
        let copy = |tail| set_aside::copy_aside(conn, files, store, order.recovery.group, tail);
        replaced.clone().map_or(Ok(()), copy)?;
        Ok(prepared)
    });
    let prepared = prepared.unwrap_or_else(|error| Err(Refused::NotNow(error.in_group(files.group).to_string())));
    if prepared.is_err() || order.is_trial {
        remove(files, INSTALLING).and_then(|()| remove(files, ASIDE))?;
    } else {
        replaced.map_or(Ok(()), |_| files.rename(ASIDE, REPLACED)).map_err(StorageError::io(STATE))?;
        snapshot::put_in_place(conn, files)?;
        settle(files)?;
    }
    Ok(prepared)
}

/// Ends an installation, also one that a crash has interrupted: sets the copy of the old replica aside if the new one is in place.
pub(super) fn settle(files: &dyn Files) -> Result<(), StorageError> {
    if !exists(files, REPLACED)? {
        return Ok(());
    }
    if exists(files, INSTALLING)? { remove(files, REPLACED) } else { put_aside_as(files, REPLACED, STATE) }
}

fn prepare(
    conn: &Connection,
    files: &GroupFiles<&dyn Files>,
    store: &StateStore,
    order: &Order,
    Before { tail, term, storage, .. }: Before,
) -> Result<Result<Recovered, Refused>, StorageError> {
    let group = order.recovery.group;
    remove(files, INSTALLING)?;
    let mut merged = match order.source {
        Source::Replica => {
            snapshot::copy_to(conn, files, INSTALLING, &|| ())?;
            Merged::open(files, (group, INSTALLING), |_, _| tail)?
        }
        Source::SetAside => set_aside::unpack(files, group, (files, INSTALLING))?,
        Source::Empty => Merged::open(files, (group, INSTALLING), |_, _| Tail::default())?,
    };
    let last = merged.end.index;
    if order.source == Source::SetAside && last == Index(0) {
        return Ok(Err(Refused::NotNow(format!("this node has set aside nothing of group {}", group.0))));
    }
    // With a corrupt job, the new leader could make no snapshot, and so the group would keep a single replica.
    let needs_repair = order.source == Source::SetAside || merged.has_corrupt_jobs();
    let corrupt = if needs_repair { merged.drop_corrupt_jobs()? } else { Vec::new() };
    if let Some(first) = corrupt.first().filter(|_| !order.is_trial) {
        warn!("group {} continues without {} corrupt jobs; the first is job {first}", group.0, corrupt.len());
    }
    let start = match order.begin(&mut merged.machine, &merged.end, (term, storage)) {
        Ok(start) => start,
        Err(refused) => return Ok(Err(refused)),
    };
    merged.end = start.clone();
    let machine = merged.close(store.storage_id())?;
    let hard = HardState { term: start.term, voted_for: None, damage: None };
    Ok(Ok(Recovered {
        found: Restart { hard, applied: start.index, start, entries: Vec::new() },
        machine,
        kept: Kept { last, corrupt_jobs: corrupt },
    }))
}
