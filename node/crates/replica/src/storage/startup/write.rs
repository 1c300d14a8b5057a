//! Changes the files at startup: syncs what was found, carries out each group's [`Plan`], or starts over as a new
//! member. A file that is replaced is *set aside* as `NAME.damaged`. The *mark* records how far the log must reach.

use std::io;

use raftdeck_raft::{GroupId, Index, Write, WriteSeq};
use tokio_rusqlite::rusqlite::{Connection, config::DbConfig};
use tracing::warn;

use super::{
    generation,
    opened::{OpenedGroup, OpenedNode},
    plan::Plan,
    read::State,
};
use crate::storage::{
    GENERATION, Identity, LOG, MARK, STATE,
    damaged_files::{damaged, exists, set_aside_unless_empty, set_file_aside},
    error::StorageError,
    files::Files,
    group_files::GroupFiles,
    log::{
        mark::DurableWatermark,
        read::{ChainedStart, LogRead, Owner, read_logs},
        store::{LoadedLog, LogStore},
    },
    read_errors::{BLOCK_BYTES, databases, read_at_start},
    state::{
        self,
        store::{StateStore, new_machine},
    },
};

/// How errors refer to the id file. See [`Files::storage_id`].
pub(super) const ID_FILE: &str = "the id file beside the data directory";

/// A database file up to this size may be new: it has only a few pages, and has never been checkpointed.
const NEW_DATABASE_BYTES_MAX: u64 = 256 << 10;

/// Bytes to rewrite at a time.
const REWRITE_BYTES: usize = 1 << 20;

/// Rewrites and syncs the files that we found, because they may exist only in the page cache.
///
/// Only write-ahead logs and new database files need this. In an older database file, every page that a checkpoint
/// wrote has either been synced or is still in the write-ahead log.
pub(super) fn write_again(files: &dyn Files, groups: usize) -> Result<(), StorageError> {
    let io = StorageError::io("data directory");
    for database in databases(groups) {
        let wal = format!("{database}-wal");
        for (name, bytes_max) in [(database, NEW_DATABASE_BYTES_MAX), (wal, u64::MAX)] {
            match files.size(&name).map_err(&io)?.unwrap_or(0) {
                0 => {}
                size if size <= bytes_max => rewrite(files, &name, size).map_err(&io)?,
                // SQLite cannot even open a database without its first block.
                _ => drop(read_at_start(files, &name, 0, BLOCK_BYTES as usize).map_err(&io)?),
            }
        }
    }
    Ok(())
}

/// Writes a file's content back over itself, and syncs it.
fn rewrite(files: &dyn Files, name: &str, size: u64) -> io::Result<()> {
    let mut at = 0;
    while at < size {
        let bytes = read_at_start(files, name, at, REWRITE_BYTES)?;
        if bytes.is_empty() {
            break;
        }
        files.write_at(name, at, &bytes)?;
        at += bytes.len() as u64;
    }
    files.sync(name)
}

/// Updates or replaces `log.db` and the mark according to the plans.
pub(super) fn apply_log_plans(
    files: &dyn Files,
    (log, mark, reads): (Option<Connection>, DurableWatermark, &[LogRead]),
    owner: &Owner,
    plans: &[Plan],
) -> Result<(Connection, LogStore), StorageError> {
    // An earlier start may have created this log and crashed before writing the mark. Keep what it set aside.
    let has_set_aside_log = exists(files, &damaged(LOG))?;
    let keeps_log = |(read, plan): (&LogRead, &Plan)| {
        !plan.replaces_log || (has_set_aside_log && read.entries.is_empty() && read.beginning == plan.beginning)
    };
    let (mut conn, is_empty) = match log {
        Some(conn) if reads.iter().zip(plans).all(keeps_log) => (conn, reads[0].owner.is_none()),
        log => {
            drop(log);
            set_log_aside(files, reads)?;
            let mut conn = files.connect(LOG)?;
            read_logs(&mut conn, files, 1, &owner.identity, None)?; // Creates the tables.
            (conn, true)
        }
    };
    if is_empty {
        let logs = plans.iter().map(|plan| (plan.beginning.clone(), &plan.entries[..], plan.hard));
        let store = LogStore::begin(&mut conn, files, mark, owner, logs)?;
        return Ok((conn, store));
    }
    // We keep the log file, and only write the hard states and starts that the plans have changed.
    let mut store = LogStore::resume(&mut conn, files, mark, owner, reads)?;
    let mut hard_state_writes = Vec::new();
    let mut start_writes = Vec::new();
    for (group, (read, Plan { beginning, entries, hard, .. })) in GroupId::all(plans.len()).zip(reads.iter().zip(plans))
    {
        let write = |start, end: Index| {
            let write =
                Write { seq: WriteSeq(0), hard: *hard, start, from: end.next(), entries: Vec::new(), archived: 0 };
            (group, [write])
        };
        if read.hard.unwrap_or_default() != *hard {
            hard_state_writes.push(write(None, read.end().last));
        }
        if *beginning != read.beginning {
            start_writes
                .push(write(Some(beginning.start.clone()), entries.last().map_or(beginning.start.index, |e| e.index)));
        }
    }
    // Write the hard states first. Moving a log's start may lower every group's mark to what the log has, which would
    // lose anything that only the mark knows.
    for writes in [hard_state_writes, start_writes].iter().filter(|writes| !writes.is_empty()) {
        store.append_groups(&mut conn, writes)?;
    }
    store.set_mark()?;
    Ok((conn, store))
}

/// Keeps a group's state database or creates a new one, as the plan says.
pub(super) fn apply_state_plan(
    files: &GroupFiles<&dyn Files>,
    owner: &Owner,
    plan: Plan,
    state: Option<State>,
) -> Result<OpenedGroup, StorageError> {
    let (state, machine) = match state {
        Some(State::Healthy(conn, read)) if plan.keeps_state => (conn, read.machine),
        state => {
            if let Some(State::Healthy(conn, _)) = &state {
                // A checkpoint would delete all that follows a corrupt frame of the write-ahead log.
                conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)
                    .map_err(StorageError::sqlite(STATE))?;
            }
            let has_file = state.is_some();
            drop(state);
            if has_file {
                set_state_aside(files)?;
            }
            let mut conn = files.connect(STATE)?;
            let machine = state::store::read(&mut conn)?.machine;
            (conn, machine)
        }
    };
    let machine = if machine.applied() == 0 { new_machine(files.group) } else { machine };
    let Plan { beginning: ChainedStart { start, .. }, entries, hard, .. } = plan;
    let found = LoadedLog { storage_id: owner.storage_id.clone(), hard, start, entries, joins: owner.joins };
    Ok(OpenedGroup { state, state_store: StateStore::new(&owner.storage_id), found, machine })
}

/// Puts all files aside and starts as a new member, because the votes and acknowledgements of this node are unknown.
pub(super) fn start_as_new_member(
    files: &dyn Files,
    reads: &[LogRead],
    identity: &Identity,
    before: Option<String>,
    why: &str,
) -> Result<OpenedNode, StorageError> {
    let owner =
        Owner { identity: identity.clone(), storage_id: new_id(), joins: true, instead_of: before.unwrap_or_default() };
    warn!(
        "damaged: {why}: the earlier votes of this node are unknown; it starts as a new member with storage id {}",
        owner.storage_id
    );
    let groups = reads.len();
    GroupFiles::all(files, groups).try_for_each(|files| set_state_aside(&files))?;
    set_file_aside(files, MARK)?;
    set_log_aside(files, reads)?;
    let (mark, _) = DurableWatermark::open(files.mark()?, groups)?;
    let mut log = files.connect(LOG)?;
    read_logs(&mut log, files, 1, identity, None)?; // Creates the tables.
    let log_store = LogStore::begin(&mut log, files, mark, &owner, std::iter::repeat_n(Default::default(), groups))?;
    write_id_file(files, &owner.storage_id)?;
    let groups = GroupFiles::all(files, groups).map(|files| apply_state_plan(&files, &owner, Plan::default(), None));
    Ok(OpenedNode { log, log_store, groups: groups.collect::<Result<_, _>>()? })
}

fn set_state_aside(files: &dyn Files) -> Result<(), StorageError> {
    set_aside_unless_empty(files, STATE, || state::store::is_empty(files))
}

fn set_log_aside(files: &dyn Files, reads: &[LogRead]) -> Result<(), StorageError> {
    set_aside_unless_empty(files, LOG, || reads.iter().all(|read| read.entries.is_empty() && read.corruption.is_none()))
}

/// Writes the id file if it is out of date. Remembers the previous storage id, so that its directory can return.
pub(super) fn write_id_file(files: &dyn Files, id: &str) -> Result<(), StorageError> {
    let error = StorageError::io(ID_FILE);
    match files.storage_id().map_err(&error)? {
        Some(before) if before == id => return Ok(()),
        Some(before) => generation::remember(files, &before).map_err(StorageError::io(GENERATION))?,
        None => {}
    }
    files.set_storage_id(id).map_err(error)
}

pub(super) fn new_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}
