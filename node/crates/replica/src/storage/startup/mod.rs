//! Decides how a node starts from the files in its data directory.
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
//! | the state database is missing, because an earlier run found it corrupt ([`StateStore::move_aside`]) | as with a corrupt one |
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
pub(super) mod restored_from;

use std::io;

use raftdeck_raft::{Damage, Entry, GroupId, HardState, Index, Membership, NodeId, Term, Write, WriteSeq};
use raftdeck_shared::groups::job_id_offset;
use tokio_rusqlite::rusqlite::{Connection, config::DbConfig};
use tracing::warn;

use self::generation::{Generations, Promise};
use super::{
    GENERATION, Identity, LOG, MARK, RESTORING, STATE,
    directory::{Directory, Files},
    error::StorageError,
    group_files::{GroupFiles, name_in},
    log::{
        mark::{DurableWatermark, LogEnd, MarkContent},
        read::{ChainedStart, LogRead, Owner, read_after, read_logs, upgrade},
        store::{Found, LogStore},
        tail::newest_membership,
    },
    rescue::{
        damaged_files::{damaged, exists, set_aside_unless_empty, set_file_aside},
        read_errors::{BLOCK_BYTES, await_readable, databases, read_at_start},
        recovery,
    },
    snapshot,
    sqlite::prepare,
    state::{
        self,
        store::{StateRead, StateStore},
    },
};
use crate::group::Machine;

/// A database file up to this size may be new: it has only a few pages, and has never been checkpointed.
const NEW_DATABASE_BYTES_MAX: u64 = 256 << 10;

/// Bytes to rewrite at a time.
const REWRITE_BYTES: usize = 1 << 20;

/// How errors refer to the id file. See [`Files::storage_id`].
const ID_FILE: &str = "the id file beside the data directory";

/// How an operator makes a node accept an old copy, or a directory that was never here.
const KEEP_OLD_COPY: &str = "delete the files *.id and *.generation beside it";

/// The open files of a node.
#[derive(Debug)]
pub struct OpenedNode {
    /// The connection to `log.db`.
    pub log: Connection,
    pub log_store: LogStore,
    pub groups: Vec<OpenedGroup>,
}

/// The open state of one group. See [`Opened`] for the fields.
#[derive(Debug)]
pub struct OpenedGroup {
    pub state: Connection,
    pub state_store: StateStore,
    pub found: Found,
    pub machine: Machine,
}

/// The open files of a node with one group.
#[derive(Debug)]
pub struct Opened {
    /// The connection to `log.db`.
    pub log: Connection,
    pub log_store: LogStore,
    /// The connection to `state.db`.
    pub state: Connection,
    pub state_store: StateStore,
    /// The content of `log.db`.
    pub found: Found,
    /// The state machine, restored from `state.db`.
    pub machine: Machine,
}

/// The state database as it was found, or why it cannot be used.
enum State {
    Healthy(Connection, Box<StateRead>),
    Corrupt(String),
}

/// How to start one group from its files.
#[derive(Default)]
struct Plan {
    beginning: ChainedStart,
    entries: Vec<Entry>,
    hard: HardState,
    /// Whether to keep the state database instead of creating a new one.
    keeps_state: bool,
    /// True if the replica keeps its log, but must wait for a snapshot to replace its state.
    lacks_state: bool,
    /// Whether to set `log.db` aside and create a new one.
    replaces_log: bool,
    /// What is wrong with the files, for a warning in the node's own log.
    why: Option<String>,
}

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
    let opened = open_files(files, groups, identity, log_bytes)?;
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
    if log.is_none() && await_readable(files, LOG)? {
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

/// Keeps a group's state database or creates a new one, as the plan says.
fn apply_state_plan(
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
    let found = Found { storage_id: owner.storage_id.clone(), hard, start, entries, joins: owner.joins };
    Ok(OpenedGroup { state, state_store: StateStore::new(&owner.storage_id), found, machine })
}

fn set_state_aside(files: &dyn Files) -> Result<(), StorageError> {
    set_aside_unless_empty(files, STATE, || state::store::is_empty(files))
}

fn set_log_aside(files: &dyn Files, reads: &[LogRead]) -> Result<(), StorageError> {
    set_aside_unless_empty(files, LOG, || reads.iter().all(|read| read.entries.is_empty() && read.corruption.is_none()))
}

/// Returns the state machine of a group before its first entry.
#[must_use]
pub fn new_machine(group: GroupId) -> Machine {
    Machine::with_id_offset(job_id_offset(group))
}

fn new_id() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// Writes the id file if it is out of date. Remembers the previous storage id, so that its directory can return.
fn write_id_file(files: &dyn Files, id: &str) -> Result<(), StorageError> {
    let error = StorageError::io(ID_FILE);
    match files.storage_id().map_err(&error)? {
        Some(before) if before == id => return Ok(()),
        Some(before) => generation::remember(files, &before).map_err(StorageError::io(GENERATION))?,
        None => {}
    }
    files.set_storage_id(id).map_err(error)
}

/// The names of files that an earlier start has replaced.
fn replaced_names() -> impl Iterator<Item = String> {
    [LOG, STATE, MARK].into_iter().map(damaged)
}

impl Directory {
    /// Whether no node has used the directory. It may have the files of an interrupted restore.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_new(&self) -> Result<bool, StorageError> {
        Ok(exists(self, RESTORING)? || is_new(self)?)
    }
}

/// Whether the directory has never been used. A first start that ended early may have left empty files.
pub(super) fn is_new(files: &dyn Files) -> Result<bool, StorageError> {
    let error = StorageError::io("data directory");
    for name in [LOG, STATE, MARK].map(str::to_owned).into_iter().chain(replaced_names()) {
        if files.size(&name).map_err(&error)?.is_some_and(|bytes| bytes > 0) {
            return Ok(false);
        }
    }
    Ok(files.storage_id().map_err(&error)?.is_none())
}

/// Opens and reads `log.db`. Returns no connection if the file is missing or damaged, as we must not write to it.
pub(super) fn open_log(
    files: &dyn Files,
    groups: usize,
    identity: &Identity,
    is_new: bool,
    bytes_max: Option<usize>,
) -> Result<(Option<Connection>, Vec<LogRead>), StorageError> {
    if !is_new && files.size(LOG).map_err(StorageError::io(LOG))?.is_none() {
        return Ok((
            None,
            vec![LogRead { corruption: Some("log.db is missing".into()), ..LogRead::default() }; groups],
        ));
    }
    let mut conn = files.connect(LOG)?;
    // Disable the checkpoint on close for now, so that a damaged file can be set aside unchanged.
    let keep = |conn: &Connection, on| conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, on);
    keep(&conn, true).map_err(StorageError::sqlite(LOG))?;
    let reads = read_logs(&mut conn, groups, identity, bytes_max)?;
    if reads.iter().any(|read| read.corruption.is_some()) {
        return Ok((None, reads));
    }
    keep(&conn, false).map_err(StorageError::sqlite(LOG))?;
    Ok((Some(conn), reads))
}

/// Opens a state database. If it looks corrupt, tries once more, because a transient read error looks the same.
fn open_state(files: &dyn Files, group: GroupId, id: &str) -> Result<State, StorageError> {
    match read_state(files, group, id)? {
        State::Corrupt(_) if await_readable(files, STATE)? => read_state(files, group, id),
        state => Ok(state),
    }
}

/// Opens and loads a state database, and checks that it belongs to the storage id `id`.
fn read_state(files: &dyn Files, group: GroupId, id: &str) -> Result<State, StorageError> {
    let name = name_in(group, STATE);
    let mut conn = files.connect(STATE)?;
    match state::store::read(&mut conn) {
        Ok(read) if read.owner.as_deref().is_none_or(|owner| owner == id) => Ok(State::Healthy(conn, Box::new(read))),
        Ok(read) if read.owner.as_deref().is_some_and(|owner| differs_in_one_byte(owner, id)) => {
            Ok(State::Corrupt(format!("{name}: its storage id is altered")))
        }
        Ok(_) => Err(StorageError::Replaced(format!("{name} belongs to another storage id than log.db"))),
        Err(error) if error.is_corruption() => Ok(State::Corrupt(error.in_group(group).to_string())),
        Err(error) => Err(error),
    }
}

/// Tells a corrupt storage id, which has no checksum here, from another directory's. Ids are random, so two different
/// ids differ in most bytes.
fn differs_in_one_byte(one: &str, other: &str) -> bool {
    one.len() == other.len() && one.bytes().zip(other.bytes()).filter(|(one, other)| one != other).count() == 1
}

/// Like [`plan`], but skips over corrupt entries that the state database has already applied.
fn plan_group(
    files: &dyn Files,
    group: GroupId,
    read: &LogRead,
    mark: &LogEnd,
    state: &State,
) -> Result<Plan, StorageError> {
    if let State::Healthy(_, healthy) = state
        && let Some(position) = &healthy.position
        && read.corruption.is_some()
        && read.owner.is_some()
        && position.start.index >= read.end().last
    {
        match connect_to_damaged_log(files).and_then(|conn| read_after(&conn, group, position.start.clone(), read)) {
            Ok(rest) if !rest.entries.is_empty() => return Ok(plan(&rest, mark, state)),
            Err(error) if !error.is_corruption() => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(plan(read, mark, state))
}

/// Opens a damaged log without checkpointing it, because the file must be set aside unchanged.
fn connect_to_damaged_log(files: &dyn Files) -> Result<Connection, StorageError> {
    let conn = files.connect(LOG)?;
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).map_err(StorageError::sqlite(LOG))?;
    prepare(&conn, LOG, "FULL")?;
    Ok(conn)
}

/// Decides how to start, following the table in the module documentation.
fn plan(read: &LogRead, mark: &LogEnd, state: &State) -> Plan {
    let reaches_mark = read.reaches_mark(mark);
    let mut plan = Plan {
        beginning: read.beginning.clone(),
        entries: read.entries.clone(),
        hard: HardState::default(),
        keeps_state: true,
        lacks_state: false,
        replaces_log: read.corruption.is_some() || !reaches_mark,
        why: read.corruption.clone(),
    };
    // The last acknowledged entry, if acknowledged entries are missing.
    let mut lost = (!reaches_mark).then_some(mark.last);
    let end = read.end().last;
    // The only voter gains nothing by keeping its vote and waiting for a snapshot.
    let has_peers = read.membership().voters.len() > 1;
    match state {
        State::Corrupt(why) if read.beginning.start.index == Index(0) => {
            plan.keeps_state = false;
            let why = format!("{why}: the state database is rebuilt from the log");
            plan.why = Some(plan.why.map_or(why.clone(), |log| format!("{log}, {why}")));
        }
        State::Corrupt(why) if has_peers => plan.await_snapshot(why, true),
        State::Corrupt(why) => {
            plan.begin_empty(why);
            lost = Some(mark.last.max(end));
        }
        State::Healthy(_, state) => {
            // The state is intact. Check whether the log leads to it, meaning that the log has the state's last entry
            // with the same term.
            let applied = Index(state.machine.applied());
            let log_reaches_state = match (&state.position, read.term_at(applied)) {
                (Some(position), Some(term)) => position.start.term == term,
                // Builds before release 0.1.0 did not store the term, but their logs begin at the first entry.
                (None, term) => term.is_some(),
                (Some(_), None) => false,
            };
            if applied < read.beginning.start.index && has_peers {
                plan.await_snapshot("the state database is behind the start of the log", applied > Index(0));
            } else if applied < read.beginning.start.index {
                plan.begin_empty("the state database is behind the start of the log");
                lost = Some(mark.last.max(end));
            } else if !log_reaches_state {
                match &state.position {
                    Some(position) => {
                        plan.beginning = ChainedStart::after(position.start.clone());
                        plan.entries = Vec::new();
                        plan.replaces_log |= !position.installed;
                        // A snapshot contains all committed entries up to its index, so stored entries that contradict
                        // it were never committed.
                        let has_lost_nothing = (mark.last, mark.last_term) == (applied, position.start.term)
                            || (position.installed && (reaches_mark || mark.last <= applied));
                        lost = (!has_lost_nothing).then_some(mark.last.max(applied));
                        if !has_lost_nothing && plan.why.is_none() && reaches_mark {
                            plan.why =
                                Some(format!("the state database is as of entry {applied}, which is not in the log"));
                        }
                    }
                    None => {
                        plan.begin_empty("the state database is ahead of the log");
                        lost = Some(mark.last.max(applied));
                    }
                }
            }
        }
    }
    plan.decide_hard_state(read, mark, lost.filter(|until| *until > Index(0)));
    plan
}

impl Plan {
    /// The newest membership in the log.
    fn membership(&self) -> &Membership {
        newest_membership(&self.beginning.start, &self.entries)
    }

    /// Compacts the entries that did not fit into memory, as far as the state database has applied them.
    fn compact_unloaded(&mut self, read: &LogRead, state: &State) {
        let State::Healthy(_, state) = state else { return };
        let applied = Index(state.machine.applied());
        let count = self.entries.partition_point(|entry| read.is_unloaded(entry.index) && entry.index <= applied);
        if let Some(last) = self.entries.drain(..count).next_back() {
            self.beginning = read.beginning_after(last.index).expect("an unloaded entry is in its log");
        }
    }

    /// Loads the entries that we need even though they exceed the memory budget.
    fn load_entries(
        &mut self,
        files: &dyn Files,
        log: Option<&Connection>,
        group: GroupId,
        read: &LogRead,
    ) -> Result<(), StorageError> {
        let count = self.entries.partition_point(|entry| read.is_unloaded(entry.index));
        if count == 0 {
            return Ok(());
        }
        let conn = match log {
            Some(conn) => conn,
            None => &connect_to_damaged_log(files)?,
        };
        for entry in &mut self.entries[..count] {
            *entry = read.load(conn, group, entry.index)?;
        }
        Ok(())
    }

    /// Takes over a stand-in's promises, if the group might be unable to tell the two directories apart.
    ///
    /// A membership that binds this node to a storage id only counts that one directory, even while it is joint. Raft
    /// then sees two different servers, and this one was merely down. If the group has admitted the stand-in, the
    /// leader replaces it like any lost disk. A directory that has committed such a membership only votes for
    /// candidates that have it too.
    ///
    /// Without such a membership, one candidate may count this directory where another counted the stand-in. We
    /// therefore cast no new vote in the stand-in's terms, and no vote at all while we lack entries that it
    /// acknowledged. The promise dates from the last generation, so it may miss the stand-in's last second, or more
    /// after a power cut.
    fn inherit(&mut self, promise: &Promise, state: &State, node: NodeId) {
        let applied = match state {
            State::Healthy(_, state) if self.keeps_state => state.position.as_ref(),
            State::Healthy(..) | State::Corrupt(_) => None,
        };
        let committed = &applied.map_or(&self.beginning.start, |position| &position.start).membership;
        let counts_any_directory = |members: &Membership| {
            members.voters.is_empty() || (members.is_voter(node) && !members.storages.contains_key(&node))
        };
        if !counts_any_directory(committed) && !counts_any_directory(self.membership()) {
            return;
        }
        // Voting for ourselves uses up the term's vote without electing anyone, because a campaign starts a new term.
        if promise.term > self.hard.term {
            self.hard.term = promise.term;
            self.hard.voted_for = Some(node);
        } else if promise.term == self.hard.term && promise.term > Term(0) {
            self.hard.voted_for.get_or_insert(node);
        }
        let start = &self.beginning.start;
        let log_end = self.entries.last().map_or((start.term, start.index), |entry| (entry.term, entry.index));
        if log_end < promise.log_end {
            let (_, acknowledged) = promise.log_end;
            let until = self.hard.damage.map_or(acknowledged, |damage| damage.until.max(acknowledged));
            self.hard.damage = Some(Damage { until, term: self.hard.term });
            self.why = Some(format!(
                "damaged: another data directory of this node acknowledged entries up to {acknowledged}; waits for a leader to send them"
            ));
        }
    }

    /// Plans to wait for a snapshot, keeping the log and the vote. A non-empty state database is set aside with a copy
    /// of the log.
    fn await_snapshot(&mut self, why: &str, has_data: bool) {
        self.lacks_state = true;
        self.keeps_state = !has_data;
        self.replaces_log |= has_data;
        self.why.get_or_insert(format!("{why}: it keeps its log, and waits for a snapshot"));
    }

    /// Begins with an empty log and a new state database.
    fn begin_empty(&mut self, why: &str) {
        self.beginning = ChainedStart::default();
        self.entries = Vec::new();
        self.keeps_state = false;
        self.replaces_log = true;
        self.why.get_or_insert(why.to_owned());
    }

    /// Takes the term and vote from the log or the mark, whichever is newer, and adds newly lost entries to the damage.
    fn decide_hard_state(&mut self, read: &LogRead, mark: &LogEnd, lost: Option<Index>) {
        let stored = read.hard.unwrap_or_default();
        let marked = mark.hard;
        let mut hard = match stored.term.cmp(&marked.term) {
            std::cmp::Ordering::Greater => stored,
            std::cmp::Ordering::Equal => HardState { voted_for: marked.voted_for.or(stored.voted_for), ..stored },
            std::cmp::Ordering::Less => marked,
        };
        // The last entry may have a higher term. We cannot have voted in that term, or the mark would show it.
        let term = self.entries.last().map_or(self.beginning.start.term, |e| e.term);
        if term > hard.term {
            hard = HardState { term, voted_for: None, damage: None };
        }
        // Combine all known damage, keeping the highest index and term.
        let now = lost.map(|until| Damage { until, term: hard.term });
        hard.damage = [stored.damage, marked.damage, now]
            .into_iter()
            .flatten()
            .reduce(|one, other| Damage { until: one.until.max(other.until), term: one.term.max(other.term) });
        self.hard = hard;
        let end = self.entries.last().map_or(self.beginning.start.index, |e| e.index);
        match (hard.damage, &self.why) {
            (Some(Damage { until, .. }), why) => {
                let why =
                    why.as_deref().unwrap_or(if lost.is_some() { "entries are missing" } else { "not refilled yet" });
                self.why = Some(format!(
                    "damaged: {why}: the log ends at {end}, entries up to {until} were acknowledged; waits for a leader to refill it"
                ));
            }
            (None, _) if self.lacks_state => {}
            (None, Some(why)) => self.why = Some(format!("{why}; nothing acknowledged was lost")),
            (None, None) => {}
        }
    }
}

/// Updates or replaces `log.db` and the mark according to the plans.
fn apply_log_plans(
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
            read_logs(&mut conn, 1, &owner.identity, None)?; // Creates the tables.
            (conn, true)
        }
    };
    if is_empty {
        let logs = plans.iter().map(|plan| (plan.beginning.clone(), &plan.entries[..], plan.hard));
        let store = LogStore::begin(&mut conn, mark, owner, logs)?;
        return Ok((conn, store));
    }
    // We keep the log file, and only write the hard states and starts that the plans have changed.
    let mut store = LogStore::resume(mark, reads);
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

/// Rewrites and syncs the files that we found, because they may exist only in the page cache.
///
/// Only write-ahead logs and new database files need this. In an older database file, every page that a checkpoint
/// wrote has either been synced or is still in the write-ahead log.
fn write_again(files: &dyn Files, groups: usize) -> Result<(), StorageError> {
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

/// Makes the node start as a new member next time, because its state at `index` is wrong. Returns the error with which
/// the process must exit.
pub fn give_up(files: &dyn Files, index: Index) -> StorageError {
    set_file_aside(files, MARK).err().unwrap_or(StorageError::Diverged(index))
}

/// Puts all files aside and starts as a new member, because the votes and acknowledgements of this node are unknown.
fn start_as_new_member(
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
    read_logs(&mut log, 1, identity, None)?; // Creates the tables.
    let log_store = LogStore::begin(&mut log, mark, &owner, std::iter::repeat_n(Default::default(), groups))?;
    write_id_file(files, &owner.storage_id)?;
    let groups = GroupFiles::all(files, groups).map(|files| apply_state_plan(&files, &owner, Plan::default(), None));
    Ok(OpenedNode { log, log_store, groups: groups.collect::<Result<_, _>>()? })
}
