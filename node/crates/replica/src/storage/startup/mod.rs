//! Starts a node from the files in its data directory. `read` reads the files, `plan` decides how each group starts,
//! and `write` carries out those plans.
//!
//! A node whose disk has lost acknowledged entries still starts, but as *damaged*: it does not vote until a leader has
//! resynced its log ([`raftdeck_raft::Damage`] explains why that is safe). The damage is stored with the term and vote.
//!
//! | files | how the node starts |
//! |---|---|
//! | the log is sound and reaches as far as the mark says | as it stopped |
//! | the log is shorter than the mark says, corrupt or missing | with the entries before the first bad one that the state database lacks; damaged if acknowledged entries are missing |
//! | the state database is corrupt, and the log begins at the first entry | with the log, from which it rebuilds the state database |
//! | the state database is corrupt or too old, and the log was compacted | with its log and its vote, until a snapshot replaces the state; the only voter starts empty and damaged |
//! | the state database is missing, because an earlier run found it corrupt ([`move_aside`](super::StateStore::move_aside)) | as with a corrupt one |
//! | the last entry of the state database is not in the log | with a log that begins after the state database; damaged, unless the mark ends there too or a snapshot had just been installed |
//! | the mark is missing or unreadable, the directory was emptied or is an old copy, or the state of the only group differed from that of a majority | as a new member: with a new storage id, in term 0, in no group |
//! | the files belong to another node or cluster or to a newer release, are in use, were never here, or are an old copy of the only voter | not at all: this is an error |
//!
//! We take the term and vote from the mark or the log, whichever has the higher term. The mark is on disk before any
//! vote is sent, and soon after each acknowledgement. Without a readable mark, the node cannot know what it has
//! promised. It then starts under a new storage id, and the group adds it again as a learner.
//!
//! All groups share the log file, the mark and the storage id, so the last two rows apply to the whole node. The other
//! rows are decided per group.
//!
//! A directory may return after a stand-in has run in its place, for example when a volume was not mounted for one
//! start. It keeps its storage id, and the same table applies. [`Plan::inherit`] explains why that is safe.
//!
//! A replaced file is kept as `NAME.damaged`. We keep the newest non-empty file of each name
//! ([`super::rescue::set_aside`]).
//!
//! Before answering any request, the node rewrites and syncs the files that it found, because they may exist only in
//! the page cache. After a failed fsync, the kernel marks the pages as clean. The next process reads them as if they
//! were on disk, but no fsync writes them, and a power cut loses them along with acknowledged entries. Rebello et al.
//! (ATC 2020) found this bug in five databases, and our simulator found it here.

pub(super) mod generation;
pub(super) mod opened;
mod plan;
pub(super) mod read;
pub(super) mod restored_from;
mod write;

use raftdeck_raft::{GroupId, Index};
use tracing::warn;

use self::{
    generation::Generations,
    opened::{Opened, OpenedGroup, OpenedNode},
    plan::plan_group,
    read::{State, is_new, open_log, open_state, replaced_names},
    write::{ID_FILE, apply_log_plans, apply_state_plan, new_id, start_as_new_member, write_again, write_id_file},
};
use super::{
    GENERATION, Identity, LOG, MARK, RESTORING, STATE,
    damaged_files::{damaged, exists, set_file_aside},
    error::StorageError,
    files::Files,
    group_files::GroupFiles,
    log::{
        mark::{DurableWatermark, LogEnd, MarkContent},
        read::{LogRead, Owner, upgrade},
    },
    read_errors::await_readable,
    rescue::recovery,
    segments, snapshot,
};

/// How an operator makes a node accept an old copy, or a directory that was never here.
const KEEP_OLD_COPY: &str = "delete the files *.id and *.generation beside it";

/// Opens a node's files.
///
/// # Errors
/// The files belong to another node or are in use, or the disk fails. Damage is not an error.
pub fn open_groups(files: &dyn Files, groups: usize, identity: &Identity) -> Result<OpenedNode, StorageError> {
    open_with_budget(files, groups, identity, usize::MAX)
}

/// Like [`open_groups`], but compacts each log to `log_bytes` in memory, as far as its state database allows.
///
/// # Errors
/// See [`open_groups`].
pub fn open_with_budget(
    files: &dyn Files,
    groups: usize,
    identity: &Identity,
    log_bytes: usize,
) -> Result<OpenedNode, StorageError> {
    if exists(files, RESTORING)? {
        return Err(StorageError::Replaced("a restore into it has not finished; run `raftdeck restore` again".into()));
    }
    open_for_restore(files, groups, identity, log_bytes)
}

/// Like [`open_with_budget`], but also opens a directory whose restore has not finished.
pub(super) fn open_for_restore(
    files: &dyn Files,
    groups: usize,
    identity: &Identity,
    log_bytes: usize,
) -> Result<OpenedNode, StorageError> {
    let mut opened = open_files(files, groups, identity, log_bytes)?;
    let segments = opened.log_store.segments();
    for (group, OpenedGroup { state, state_store, .. }) in GroupId::all(groups).zip(&mut opened.groups) {
        state_store.segments = segments.of_group(group);
        state_store.report_segments(state)?;
    }
    segments.read_pins(files)?;
    if let Err(error) = generation::record_start(files, &opened.groups[0].found.storage_id, groups) {
        warn!("cannot advance the generation of the data directory: {error}");
    }
    Ok(opened)
}

/// Opens the files of a node with one group.
///
/// # Errors
/// See [`open_groups`].
pub fn open(files: &dyn Files, identity: &Identity) -> Result<Opened, StorageError> {
    let OpenedNode { log, log_store, mut groups } = open_groups(files, 1, identity)?;
    let OpenedGroup { state, state_store, found, machine } = groups.remove(0);
    Ok(Opened { log, log_store, state, state_store, found, machine })
}

/// Reads all files, decides how to start each group, and carries out those plans.
fn open_files(
    files: &dyn Files,
    groups: usize,
    identity: &Identity,
    log_bytes: usize,
) -> Result<OpenedNode, StorageError> {
    // Lock the directory and read the log. A read error looks like damage but may be transient, so retry once.
    let is_new = is_new(files)?;
    let mark = files.mark()?; // Locks the directory.
    write_again(files, groups)?;
    let (mut log, mut reads) = open_log(files, groups, identity, is_new, Some(log_bytes))?;
    let unread = reads.iter().find_map(|read| read.lost_segment).map_or_else(|| LOG.to_owned(), segments::name);
    if log.is_none() && await_readable(files, &unread)? {
        (log, reads) = open_log(files, groups, identity, is_new, Some(log_bytes))?;
    }
    let (mark, reading) = DurableWatermark::open(mark, groups)?;
    let read = &reads[0];
    let known_id = files.storage_id().map_err(StorageError::io(ID_FILE))?;
    let generations = Generations::read(files).map_err(StorageError::io(GENERATION))?;
    if let (Some(owner), Some(known_id)) = (&read.owner, &known_id) {
        accept_directory(files, owner, known_id, &generations)?;
    }
    // This is the point of no return of an upgrade. A damaged log gets the new format when it is replaced.
    if let Some(log) = &log {
        upgrade(log, groups)?;
    }
    GroupFiles::all(files, groups)
        .try_for_each(|files| recovery::finish_installation(&files).and_then(|()| snapshot::sweep(&files)))?;
    let id = read.owner.as_ref().map(|owner| owner.storage_id.clone()).or(known_id.clone());
    if read.owner.is_none() && known_id.as_ref().is_some_and(|known_id| generations.belongs_to_other(known_id)) {
        // Under its stand-in's storage id, this directory would be trusted to keep promises that it never made.
        drop(log);
        return start_as_new_member(files, &reads, identity, id, "an earlier data directory is back without its log");
    }
    // Without a mark we don't know what we have promised, and must start as a new member, unless this is a first start.
    let (marked, is_first_start) = match reading {
        MarkContent::Found(ends) => (ends, false),
        MarkContent::Absent | MarkContent::Unreadable => {
            // A node whose log is empty and has no mark has never acknowledged anything.
            let is_empty = reads.iter().all(LogRead::is_untouched) && reading == MarkContent::Absent;
            let was_used = replaced_names().any(|name| matches!(files.size(&name), Ok(Some(_))));
            let may_be_new = (known_id.is_none() && !was_used) || read.owner.as_ref().is_some_and(|o| o.joins);
            if is_new || (is_empty && may_be_new) {
                (vec![LogEnd::default(); groups], true)
            } else {
                drop(log);
                let why =
                    if reading == MarkContent::Absent { "the mark is missing" } else { "the mark cannot be read" };
                return start_as_new_member(files, &reads, identity, id, why);
            }
        }
    };
    let Some(id) = id.or_else(|| is_first_start.then(new_id)) else {
        drop(log);
        return start_as_new_member(files, &reads, identity, None, "no file has the storage id of this directory");
    };
    // Decide how to start each group.
    let states: Vec<State> =
        GroupFiles::all(files, groups).map(|files| open_state(&files, files.group, &id)).collect::<Result<_, _>>()?;
    let mut plans = Vec::new();
    for (at, group) in GroupId::all(groups).enumerate() {
        let mut plan = plan_group(files, group, &reads[at], &marked[at], &states[at])?;
        // A state that an earlier run set aside is only complete with its log, so set the log aside too.
        plan.replaces_log |= plan.lacks_state
            && exists(&GroupFiles { files, group }, &damaged(STATE))?
            && !exists(files, &damaged(LOG))?;
        plan.compact_unloaded(&reads[at], &states[at]);
        plan.load_entries(files, log.as_ref(), group, &reads[at])?;
        plans.push(plan);
    }
    // An old copy has forgotten its promises. A directory that was merely away takes over those of its stand-in.
    if generations.is_old_copy(&id) {
        if plans.iter().any(|plan| plan.membership().voters.iter().eq([&identity.node])) {
            return Err(StorageError::Replaced(format!(
                "it is an old copy, and no other node can refill it; to use it, {KEEP_OLD_COPY}"
            )));
        }
        warn!(
            "the data directory is an old copy; if all nodes are to go back in time, restore it again and {KEEP_OLD_COPY}"
        );
        drop((log, states));
        return start_as_new_member(files, &reads, identity, Some(id), "the data directory is an old copy");
    }
    let missed = generations.missed_promises(&id).unwrap_or_default();
    for ((plan, state), promise) in plans.iter_mut().zip(&states).zip(missed) {
        plan.inherit(promise, state, identity.node);
    }
    for (group, plan) in GroupId::all(groups).zip(&plans) {
        match &plan.why {
            Some(why) if groups == 1 => warn!("{why}"),
            // An empty log needs no warning: the replica has moved away.
            Some(why) if marked[group.position()].last > Index(0) => warn!("group {}: {why}", group.0),
            _ => {}
        }
    }
    let owner = read.owner.clone().unwrap_or_else(|| Owner {
        identity: identity.clone(),
        storage_id: id.clone(),
        joins: false,
        instead_of: String::new(),
    });
    // Carry out the plans, starting with the log.
    let (log, log_store) = apply_log_plans(files, (log, mark, &reads), &owner, &plans)?;
    write_id_file(files, &id)?;
    let per_group = GroupFiles::all(files, groups).zip(plans).zip(states);
    let groups = per_group.map(|((files, plan), state)| apply_state_plan(&files, &owner, plan, Some(state)));
    Ok(OpenedNode { log, log_store, groups: groups.collect::<Result<_, _>>()? })
}

/// Points the id file at this directory, or refuses the directory if it has never been here.
fn accept_directory(
    files: &dyn Files,
    owner: &Owner,
    known_id: &str,
    generations: &Generations,
) -> Result<(), StorageError> {
    let log_id = &owner.storage_id;
    if log_id == known_id {
        return Ok(());
    }
    // An earlier run may have created this log as a new member, and crashed before it wrote the id file.
    let is_successor = owner.instead_of == known_id;
    if generations.was_here(log_id) {
        warn!("the data directory with storage id {log_id} is back; the last start used the one with {known_id}");
    } else if !is_successor {
        return Err(StorageError::Replaced(format!(
            "log.db has the storage id {log_id}, the id file beside the directory has {known_id}; mount the right \
             volume, or, if this is the node's own directory and no older copy of it, {KEEP_OLD_COPY}"
        )));
    }
    write_id_file(files, log_id)
}

/// Makes the node start as a new member next time, because its state at `index` is wrong. Returns the error with which
/// the process must exit.
pub fn give_up(files: &dyn Files, index: Index) -> StorageError {
    set_file_aside(files, MARK).err().unwrap_or(StorageError::Diverged(index))
}
