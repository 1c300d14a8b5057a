//! Starts a new cluster from the state of an old one: either from a backup, or from the directory of a node whose
//! cluster has lost its majority.
//!
//! The old cluster may still exist, or may have got further than this state shows. The new cluster therefore has a
//! different id, and nodes of the two clusters refuse each other's messages. It also begins a new
//! [epoch](raftdeck_state_machine::Machine::await_epoch), so that a lease, session or job that a client remembers from
//! the old cluster is never mistaken for a new one.
//!
//! No node starts on the directory of an unfinished restore. The next restore empties it.

use std::{collections::BTreeSet, io::Read};

use raftdeck_placement::Refusal;
use raftdeck_raft::{Damage, GroupId, HardState, Index, LogStart, Membership, NodeId, Term, Write, WriteSeq};
use raftdeck_shared::{
    cluster::{ClusterFile, ClusterSettings, RetentionScope},
    wire::{BackupHeader, BackupSource},
};

use super::{
    salvage::{Goal, Losses, Salvage, Salvaged, Scope},
    set_aside,
};
use crate::{
    first_table::first_table,
    group::{bootstrap, recovery},
    storage::{
        GroupFiles, INSTALLING, Identity, LOG, RESTORING, RestoredFrom, STATE, Tail,
        damaged_files::{copy, remove, zero_unreadable_blocks},
        directory::Directory,
        error::StorageError,
        files::Files,
        log::{
            mark::{DurableWatermark, MarkContent},
            read::{move_to_cluster, read_any_log},
        },
        segments::trailer,
        snapshot::{
            self,
            backup::{self, BackupError},
        },
        sqlite::close,
        startup::{
            open_for_restore, open_groups,
            opened::{OpenedGroup, OpenedNode},
            read::open_log,
        },
        state::{self, offline_copy::StateCopy},
    },
};

/// How many indexes a restore skips. This is more than a cluster uses in a week.
pub const SKIPPED: u64 = 1_000_000_000;

/// A summary of the data directory of a cluster's only surviving node.
#[derive(Clone, Debug)]
pub struct Survivor {
    pub identity: Identity,
    /// The last entry of its log.
    pub last: Index,
    pub last_term: Term,
    /// The entries up to here are certainly committed. Those after it may be.
    pub committed: Index,
    /// All members as of the last entry. Empty if the log records no membership change.
    pub members: BTreeSet<NodeId>,
    /// Set if this node's disk has lost entries too.
    pub damage: Option<Damage>,
    pub losses: Losses,
}

/// Returns each group's initial membership in a new cluster, as seen by the founder `node`. The membership is empty for
/// groups in which that node has no replica.
///
/// # Errors
/// The groups cannot be placed on the founders.
pub fn founders(cluster: &ClusterFile, node: NodeId) -> Result<Vec<Membership>, Refusal> {
    if cluster.groups.count == 1 {
        return Ok(vec![Membership::from_voters(cluster.founders().map(|node| node.id))]);
    }
    let table = first_table(cluster)?;
    Ok(table.groups().keys().map(|group| bootstrap::founders(&table, *group, node)).collect())
}

/// Prepares a new directory for one of the [`founders`] of a new cluster. All founders must restore the same backup.
/// The backup must have as many groups as the new cluster, unless it was made from an etcd snapshot.
///
/// Returns whether the cluster starts *on hold*: no job runs, expires or is deleted until an operator releases it. It
/// does with `hold`, and if the backup has jobs or schedules.
///
/// # Errors
/// The directory has data, the backup is damaged, or the disk fails. What was written is removed.
pub fn restore(
    directory: &Directory,
    identity: &Identity,
    founders: &[Membership],
    file: impl Read,
    hold: bool,
) -> Result<bool, BackupError> {
    if !directory.is_new()? {
        return Err(BackupError::NotNew);
    }
    let io = StorageError::io(RESTORING);
    let lock = directory.mark()?; // Fails if another restore is running.
    directory.write_at(RESTORING, 0, &[]).and_then(|()| directory.sync(RESTORING)).map_err(&io)?;
    directory.remove_data();
    drop(lock);
    let opened = open_for_restore(directory, founders.len(), identity, usize::MAX)?;
    let restored = restore_groups(directory, opened, founders, file, hold).inspect_err(|_| directory.clear())?;
    directory.remove(RESTORING).map_err(io)?;
    Ok(restored)
}

/// Unpacks the backup, and starts each group of which this node is a founder.
fn restore_groups(
    files: &dyn Files,
    mut opened: OpenedNode,
    founders: &[Membership],
    file: impl Read,
    hold: bool,
) -> Result<bool, BackupError> {
    let members = |group: GroupId| founders.get(group.position()).filter(|members| !members.voters.is_empty());
    let (headers, is_held) = unpack(files, file, hold, |group| members(group).is_some())?;
    RestoredFrom::new(&headers, is_held).write(files)?;
    if headers[0].source() == BackupSource::Etcd {
        // Skip no ids: clients rely on etcd's revisions, and know none of our ids. Other groups bootstrap as usual.
        let term = install_backup_state(&GroupFiles { files, group: GroupId::FIRST }, &mut opened.groups[0])?;
        recovery::set_hold(&mut opened.groups[0].machine, is_held);
        begin_at_state(&mut opened, GroupId::FIRST, term, founders[0].clone())?;
        return Ok(is_held);
    }
    let indexes: Vec<u64> = headers.iter().map(|header| header.index).collect();
    // Group 1 comes last, because the cluster cannot start without it.
    for group in (1..=founders.len() as u64).rev().map(GroupId) {
        let Some(members) = members(group) else { continue };
        restore_group(&GroupFiles { files, group }, &mut opened, (group, &indexes), members.clone(), is_held)?;
    }
    Ok(is_held)
}

/// Writes the database of each of our own groups to its file [`INSTALLING`]. Returns the headers, and whether the
/// cluster is held. All founders must agree on that, so we also look into the other groups until we have found work.
fn unpack(
    files: &dyn Files,
    file: impl Read,
    mut is_held: bool,
    is_own: impl Fn(GroupId) -> bool,
) -> Result<(Vec<BackupHeader>, bool), BackupError> {
    let io = StorageError::io(STATE);
    let inspect = |group: GroupId, is_held: &mut bool| {
        let files = GroupFiles { files, group };
        trailer::absorb(&files, INSTALLING)?;
        if !*is_held {
            let conn = files.connect(INSTALLING)?;
            *is_held = state::store::check(&conn)?.has_work;
            close(conn)?;
        }
        if is_own(group) { Ok(()) } else { remove(&files, INSTALLING) }
    };
    let mut current = GroupId::FIRST;
    let headers = backup::read(file, |group, at, chunk| {
        if group != current {
            inspect(current, &mut is_held)?;
            current = group;
        }
        if is_held && !is_own(group) {
            return Ok(());
        }
        trailer::write_at(&GroupFiles { files, group }, INSTALLING, at, chunk).map_err(&io)
    })?;
    inspect(current, &mut is_held)?;
    Ok((headers, is_held))
}

/// Starts a group from the backup database in the file [`INSTALLING`]. `indexes` holds each group's last index in the
/// backup. `files.group` may differ from `group`, because the simulator stores each group as group 1 of its own disk.
///
/// # Errors
/// The database is damaged, or the disk fails.
pub fn restore_group(
    files: &GroupFiles<&dyn Files>,
    opened: &mut OpenedNode,
    (group, indexes): (GroupId, &[u64]),
    members: Membership,
    is_held: bool,
) -> Result<(), BackupError> {
    let own = &mut opened.groups[files.group.position()];
    install_backup_state(files, own)?;
    if indexes.len() > 1 {
        recovery::resume(&mut own.machine, group, indexes);
    } else {
        recovery::forget_config(&mut own.machine);
    }
    recovery::set_hold(&mut own.machine, is_held);
    // Start in term 1. With the backup's term, a node that was given a later backup by mistake could win an election
    // and replace acknowledged entries.
    Ok(begin(opened, files.group, Term(1), members)?)
}

/// Replaces the state by the copy from a backup, and returns the term of its last entry.
fn install_backup_state(files: &dyn Files, opened: &mut OpenedGroup) -> Result<Term, BackupError> {
    files.sync(INSTALLING).map_err(StorageError::io(STATE))?;
    snapshot::put_in_place(&mut opened.state, files)?;
    let read = state::store::read(&mut opened.state)?;
    opened.machine = read.machine;
    let position =
        read.position.ok_or_else(|| StorageError::Corrupt("the backup has no position in the log".into()))?;
    Ok(position.start.term)
}

/// Starts an empty log with these members, skipping [`SKIPPED`] indexes after the group's state.
fn begin(opened: &mut OpenedNode, group: GroupId, term: Term, members: Membership) -> Result<(), StorageError> {
    opened.groups[group.position()].machine.await_epoch(SKIPPED);
    begin_at_state(opened, group, term, members)
}

/// Writes the group's state, and starts an empty log directly after it, with these members.
fn begin_at_state(
    opened: &mut OpenedNode,
    group: GroupId,
    term: Term,
    members: Membership,
) -> Result<(), StorageError> {
    let OpenedNode { log, log_store, groups } = opened;
    let OpenedGroup { state, state_store, machine, .. } = &mut groups[group.position()];
    let changes = machine.take_changes();
    let start = LogStart { index: Index(changes.applied), term, membership: members };
    state_store.write(state, &changes, &start)?;
    let hard = HardState { term, voted_for: None, damage: None };
    let from = start.index.next();
    let write = Write { seq: WriteSeq(0), hard, start: Some(start), from, entries: Vec::new(), archived: 0 };
    log_store.append_groups(log, &[(group, [write])])?;
    log_store.set_mark()
}

/// Inspects a directory without repairing anything. Needs disk space for a copy of the state.
///
/// # Errors
/// The directory is in use, or nothing can be recovered from it.
pub fn survey(files: &dyn Files) -> Result<Survivor, StorageError> {
    let (_lock, reading) = DurableWatermark::open(files.mark()?, 1)?;
    let MarkContent::Found(marked) = reading else {
        return Err(StorageError::Corrupt("the mark cannot be read".into()));
    };
    let identity = owner(files)?;
    let salvage = Salvage::of_directories(&[files], Scope::All, GroupId::FIRST, (files, INSTALLING))?;
    let committed = salvage.applied();
    let Salvaged { end, losses } = finish(salvage, files)?;
    remove(files, INSTALLING)?;
    let mark = &marked[0];
    let acknowledged = mark.acknowledged();
    let damage = (acknowledged > end.index).then_some(Damage { until: acknowledged, term: mark.hard.term });
    let members = end.membership.members();
    Ok(Survivor {
        identity,
        last: end.index,
        last_term: end.term,
        committed: committed.min(end.index),
        members,
        damage,
        losses,
    })
}

/// Runs a salvage to the end of the longest log. Fails if there are no entries.
fn finish(salvage: Salvage, files: &dyn Files) -> Result<Salvaged, StorageError> {
    salvage
        .run(Goal::Newest, files)?
        .ok_or_else(|| StorageError::Corrupt("nothing is left of the cluster: it has no entries".into()))
}

/// The node that a directory belongs to.
fn owner(files: &dyn Files) -> Result<Identity, StorageError> {
    let unknown = Identity { cluster_id: String::new(), node: NodeId(0) };
    // No log belongs to this identity, so opening an intact log fails with an error that names the real owner.
    let error = match open_log(files, 1, &unknown, false, None) {
        Err(StorageError::OtherNode { found, .. }) => return Ok(found),
        Ok((_, mut reads)) => {
            StorageError::Corrupt(reads.remove(0).corruption.unwrap_or_else(|| format!("{LOG} belongs to no node")))
        }
        Err(error) => error,
    };
    // SQLite fails on an unreadable block, so try a copy, which has zeros there.
    copy(files, LOG, (files, INSTALLING))?;
    let read = files.connect(INSTALLING).and_then(|mut conn| read_any_log(&mut conn, files, GroupId::FIRST));
    remove(files, INSTALLING)?;
    read.ok().and_then(|read| read.owner).map(|owner| owner.identity).ok_or(error)
}

/// Makes the directory's node the only member of a new cluster, keeping everything in its log.
///
/// # Errors
/// The directory is in use, or the disk fails. The call can be repeated.
pub fn recover(
    files: &dyn Files,
    survivor: &Survivor,
    cluster_id: &str,
    file: &ClusterFile,
) -> Result<(), StorageError> {
    // The operator has accepted that data may be lost, so an old copy is good enough.
    files.set_last_generation(&[]).map_err(StorageError::io("data directory"))?;
    zero_unreadable_blocks(files, 1)?;
    let mut opened = open_groups(files, 1, &survivor.identity)?;
    let salvage = Salvage::of_directories(&[files], Scope::All, GroupId::FIRST, (files, INSTALLING))?;
    let Salvaged { end, losses } = finish(salvage, files)?;
    // From now on, no node of the old cluster can reach this one.
    move_to_cluster(&opened.log, cluster_id)?;
    let OpenedGroup { found, machine, state, state_store } = &mut opened.groups[0];
    if !losses.is_empty() {
        let log = Tail { start: found.start.clone(), entries: found.entries.clone(), owner: None };
        set_aside::keep(state, files, state_store, GroupId::FIRST, &log)?;
    }
    *machine = StateCopy::open(files, GroupId::FIRST, INSTALLING)?.close(&found.storage_id)?;
    snapshot::put_in_place(state, files)?;
    recovery::forget_addresses(machine);
    recovery::keep_settings(machine, &ClusterSettings::of(file, RetentionScope::Cluster));
    let term = found.hard.term.max(end.term);
    begin(&mut opened, GroupId::FIRST, term, Membership::from_voters([survivor.identity.node]))
}
