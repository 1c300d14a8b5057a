//! Sets aside data that a node discards, as `NAME.damaged`. Only the newest file of each name is kept.
//!
//! A node that restarts as a new member sets aside its log and all state databases unchanged. When a single replica is
//! replaced, we set aside one state database with its log applied. A [salvage](super::salvage) can read both forms.
//!
//! A node's groups share one `log.db.damaged`, which the next quarantined log overwrites. A group that was quarantined
//! earlier may then lose the entries that were only in the old log.

use raftdeck_raft::{GroupId, Index, Origin};
use tokio_rusqlite::rusqlite::Connection;
use tracing::warn;

use crate::storage::{
    ASIDE, GroupFiles, LOG, STATE, Tail,
    damaged_files::{copy, damaged, exists, remove, set_aside_as},
    error::StorageError,
    files::Files,
    segments::Segments,
    snapshot,
    state::{self, offline_copy::StateCopy, store::StateStore},
};

/// Sets aside a copy of a replica that is about to be replaced. Runs on the state database's thread. `files` are the
/// group's files.
///
/// # Errors
/// A file operation failed. The replica has not changed.
pub fn keep(
    conn: &Connection,
    files: &dyn Files,
    store: &StateStore,
    group: GroupId,
    tail: &Tail,
) -> Result<(), StorageError> {
    if copy_aside(conn, files, store, group, tail)? { set_aside_as(files, ASIDE, STATE) } else { Ok(()) }
}

/// Makes the copy for [`keep`], named [`ASIDE`]. Returns false if the replica has no state, because an empty copy must
/// not replace a corrupt state that was set aside earlier.
pub(crate) fn copy_aside(
    conn: &Connection,
    files: &dyn Files,
    store: &StateStore,
    group: GroupId,
    tail: &Tail,
) -> Result<bool, StorageError> {
    remove(files, ASIDE)?;
    let copied = snapshot::copy_to(conn, files, ASIDE, &|| ()).and_then(|()| {
        let mut state = StateCopy::open(files, group, ASIDE)?;
        if let Some(rest) = tail.after(&state.end, None) {
            state.replay(&rest)?;
        }
        Ok(state.close(store.storage_id())?.applied() > 0)
    });
    match copied {
        Ok(false) => remove(files, ASIDE).map(|()| false),
        // Copy the raw file instead. A salvage can still read most of it.
        Err(error) if error.is_corruption() => copy(files, STATE, (files, ASIDE)).map(|()| true),
        copied => copied,
    }
}

/// Deletes the state database that a group has set aside, if a snapshot needs its space and contains its whole history.
pub(crate) fn make_room(
    files: &dyn Files,
    origin: Origin,
    snapshot: Index,
    lacking_bytes: u64,
    segments: &Segments,
) -> Result<(), StorageError> {
    let name = damaged(STATE);
    let bytes = files.size(&name).map_err(StorageError::io(STATE))?;
    // Keep the file if deleting it would not free enough space, or if we cannot compare origins.
    if bytes.is_none_or(|bytes| bytes + segments.usage().set_aside_bytes < lacking_bytes) || !origin.is_recorded() {
        return Ok(());
    }
    // A file with a different or unknown origin may be the last copy of its jobs.
    let is_covered = files.connect_frozen(&name).and_then(|conn| {
        let is_older = state::store::read_head(&conn)?.is_some_and(|head| Index(head.applied) <= snapshot);
        Ok(is_older && state::store::read_origin(&conn)? == origin)
    });
    if is_covered.unwrap_or(false) {
        warn!("{name} is deleted: the snapshot of the leader has all its data, and needs its disk space");
        remove(files, &name)?;
        segments.remove_unused(&*files.directory())?;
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
