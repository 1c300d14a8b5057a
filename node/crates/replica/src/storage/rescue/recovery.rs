//! Builds the state database from which a recovered group continues as a new generation. The decisions are made in
//! [`crate::group::recovery`].
//!
//! The new database is installed like a snapshot, so a crash leaves either the old replica or the new one.

use raftdeck_raft::{HardState, Index, Raft, Restart, StorageId, Term, Write, WriteSeq};
use tokio_rusqlite::rusqlite::Connection;
use tracing::warn;

use super::{
    salvage::{Goal, Losses, Salvage, Salvaged, Scope},
    set_aside,
};
use crate::{
    group::{
        Machine, Refused,
        recovery::{RecoveryRequest, Source},
    },
    storage::{
        ASIDE, GroupFiles, INSTALLING, STATE, Tail,
        damaged_files::{exists, remove, set_aside_as},
        error::StorageError,
        files::Files,
        snapshot,
        state::{offline_copy::StateCopy, store::StateStore},
    },
};

/// The finished copy of the replica being replaced. We set it aside only once the new database is in place, because
/// that may overwrite the recovery's source.
const REPLACED: &str = "replaced.db";

/// What storage needs to know about the replica being replaced.
#[derive(Clone, Debug)]
pub struct OldReplica {
    tail: Tail,
    lacks_state: bool,
    term: Term,
    storage: StorageId,
}

impl OldReplica {
    #[must_use]
    pub fn of(raft: &Raft) -> OldReplica {
        OldReplica { tail: Tail::of(raft), lacks_state: raft.lacks_state(), term: raft.term(), storage: raft.storage() }
    }
}

/// The replica of the new generation.
#[derive(Debug)]
pub struct Recovered {
    pub found: Restart,
    pub machine: Machine,
    pub kept: RecoveryOutcome,
}

/// How much of its source a new generation has kept.
#[derive(Debug)]
pub struct RecoveryOutcome {
    /// The last entry of the source.
    pub last: Index,
    pub losses: Losses,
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

/// Replaces a group's state database with the recovered one. Runs on the database's thread. A refusal or a dry run leaves
/// the replica unchanged. Otherwise the old replica is set aside, unless the new one has all of its data.
///
/// # Errors
/// The new database could not be put in place: the process must end.
pub fn install(
    conn: &mut Connection,
    files: &GroupFiles<&dyn Files>,
    store: &StateStore,
    request: &RecoveryRequest,
    old_replica: &OldReplica,
) -> Result<Result<Recovered, Refused>, StorageError> {
    // Build the new database. If it may lack some of the old replica's data, also make a copy of the old replica.
    let mut has_copy = false;
    let prepared = prepare(files, store, request, old_replica).and_then(|prepared| {
        if prepared.as_ref().is_ok_and(|new| request.source != Source::Replica || !new.kept.losses.is_empty()) {
            has_copy = set_aside::copy_aside(conn, files, store, request.recovery.group, &old_replica.tail)?;
        }
        Ok(prepared)
    });
    let prepared = prepared.unwrap_or_else(|error| Err(Refused::NotNow(error.in_group(files.group).to_string())));
    if prepared.is_err() || request.is_dry_run {
        remove(files, INSTALLING).and_then(|()| remove(files, ASIDE))?;
    } else {
        if has_copy {
            files.rename(ASIDE, REPLACED).map_err(StorageError::io(STATE))?;
        }
        snapshot::put_in_place(conn, files)?;
        finish_installation(files)?;
    }
    Ok(prepared)
}

/// Completes an installation, even after a crash: if the new replica is in place, sets aside the copy of the old one.
pub(crate) fn finish_installation(files: &dyn Files) -> Result<(), StorageError> {
    if !exists(files, REPLACED)? {
        return Ok(());
    }
    // If the new database still has its temporary name, the old replica was never replaced, and its copy is not needed.
    if exists(files, INSTALLING)? { remove(files, REPLACED) } else { set_aside_as(files, REPLACED, STATE) }
}

/// Salvages the request's source into the file [`INSTALLING`].
fn salvage(
    files: &GroupFiles<&dyn Files>,
    request: &RecoveryRequest,
    old_replica: &OldReplica,
) -> Result<Option<Salvaged>, StorageError> {
    let mut salvage = Salvage::new(request.recovery.group, INSTALLING);
    match request.source {
        Source::Replica => {
            salvage.add_state((files, STATE), files, &|| ())?;
            salvage.logs.extend([old_replica.tail.clone()]);
            salvage.logs.extend(request.other_log.clone());
        }
        Source::SetAside => {
            salvage.add_directories(std::slice::from_ref(files), Scope::SetAside, files)?;
            if old_replica.lacks_state {
                salvage.logs.push(old_replica.tail.clone());
            }
        }
        Source::Empty => {}
    }
    salvage.run(Goal::Newest, files)
}

/// Builds the new generation's database in the file [`INSTALLING`]. The inner error is a refusal of the request.
fn prepare(
    files: &GroupFiles<&dyn Files>,
    store: &StateStore,
    request: &RecoveryRequest,
    old_replica: &OldReplica,
) -> Result<Result<Recovered, Refused>, StorageError> {
    let group = request.recovery.group;
    let losses = match salvage(files, request, old_replica)? {
        Some(salvaged) => salvaged.losses,
        None if request.source == Source::Empty => Losses::default(),
        None => return Ok(Err(Refused::NotNow(format!("this node has set aside nothing of group {}", group.0)))),
    };
    if !losses.is_empty() && !request.is_dry_run {
        warn!(
            "group {} continues without {} corrupt jobs, and with gaps in the tables {:?}",
            group.0,
            losses.job_count(),
            losses.tables
        );
    }
    let mut state = StateCopy::open(files, group, INSTALLING)?;
    let last = state.end.index;
    let start = match request.begin(&mut state.machine, &state.end, (old_replica.term, old_replica.storage)) {
        Ok(start) => start,
        Err(refused) => return Ok(Err(refused)),
    };
    state.end = start.clone();
    let machine = state.close(store.storage_id())?;
    let hard = HardState { term: start.term, voted_for: None, damage: None };
    Ok(Ok(Recovered {
        found: Restart { hard, applied: start.index, start, entries: Vec::new() },
        machine,
        kept: RecoveryOutcome { last, losses },
    }))
}
