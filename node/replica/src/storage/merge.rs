//! Gives a stopped node a state database that is merged from the corrupt ones of several nodes.
//!
//! This is the way back when no node of a group has an intact state, so that none can send a snapshot. The nodes have kept their logs
//! and votes, so nothing acknowledged is lost. Invariant: the merged state is installed only if it has the state hash that one of the
//! nodes wrote, and if the node's log continues it. All other files are only read.

use raftdeck_jobs::JobId;
use raftdeck_raft::{GroupId, Index, LogStart};
use raftdeck_types::ordered::Order as _;
use tokio_rusqlite::rusqlite::Connection;

use super::{
    GroupFiles, INSTALLING, Identity, LOG, OpenedGroup, STATE,
    damaged_files::{copy, damaged, exists, remove},
    directory::Files,
    error::StorageError,
    log_read::{LogRead, newest_membership, read_any_log},
    merge_rows, open_groups,
    set_aside::{ASIDE, Merged, Tail},
    sqlite::close,
    state_store::{self, Head},
};

/// The state that a group has got.
#[derive(Debug)]
pub struct Installed {
    pub applied: Index,
    pub live_jobs: usize,
    /// No node has a good copy of these.
    pub corrupt_jobs: Vec<JobId>,
}

/// What [`install`] has done for a group.
#[derive(Debug)]
pub struct GroupOutcome {
    pub group: GroupId,
    pub state: Result<Installed, StorageError>,
}

/// A copy of one state database.
struct Source {
    conn: Connection,
    /// Without it, the database can only be a donor.
    head: Option<Head>,
    /// The position of its data directory. The node's own is the first.
    directory: usize,
}

/// Merges a state for each group of which `own` has none. `others` are data directories of other nodes, and `scratch` gets copies of
/// their databases.
///
/// # Errors
/// The node runs, or its directory cannot be opened.
pub fn install(
    own: &dyn Files,
    groups: usize,
    identity: &Identity,
    others: &[&dyn Files],
    scratch: &dyn Files,
) -> Result<Vec<GroupOutcome>, StorageError> {
    // The log store keeps the directory locked.
    let node = open_groups(own, groups, identity)?;
    let directories = [&[own], others].concat();
    let mut outcomes = Vec::new();
    for (group, opened) in GroupId::all(groups).zip(node.groups) {
        if Index(opened.machine.applied()) < opened.found.start.index {
            let merge = Merge { group, identity, directories: &directories, scratch };
            outcomes.push(GroupOutcome { group, state: merge.install(opened) });
        }
    }
    Ok(outcomes)
}

struct Merge<'a> {
    group: GroupId,
    identity: &'a Identity,
    directories: &'a [&'a dyn Files],
    scratch: &'a dyn Files,
}

impl Merge<'_> {
    /// Tries each database as the base, because rows that have changed between two of them cannot be taken over.
    fn install(&self, opened: OpenedGroup) -> Result<Installed, StorageError> {
        close(opened.state)?;
        let logs: Vec<LogRead> =
            self.directories.iter().map(|files| self.read_log(*files)).collect::<Result<_, _>>()?;
        let sources = self.copy_states()?;
        let mut first_failure = None;
        for base in &sources {
            let Some(head) = &base.head else { continue };
            match self.build(base, head, &sources, &logs, &opened.found.storage_id) {
                Ok(installed) => return self.replace_state().map(|()| installed),
                Err(error) if error.is_corruption() => first_failure = first_failure.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        Err(first_failure.unwrap_or_else(|| StorageError::Corrupt("no directory has a readable state database".into())))
    }

    fn read_log(&self, directory: &dyn Files) -> Result<LogRead, StorageError> {
        copy(directory, LOG, (self.scratch, ASIDE))?;
        let log = read_any_log(&mut self.scratch.connect(ASIDE)?, self.group)?;
        match &log.owner {
            Some(owner) if owner.identity.cluster_id != self.identity.cluster_id => {
                Err(StorageError::Corrupt(format!("one of the directories belongs to {}", owner.identity)))
            }
            _ => Ok(log),
        }
    }

    fn copy_states(&self) -> Result<Vec<Source>, StorageError> {
        let mut sources = Vec::new();
        for (directory, files) in self.directories.iter().enumerate() {
            let files = GroupFiles { files: *files, group: self.group };
            for name in [STATE.to_owned(), damaged(STATE)] {
                if !exists(&files, &name)? {
                    continue;
                }
                let copied = format!("{directory}-{name}");
                copy(&files, &name, (self.scratch, &copied))?;
                let conn = self.scratch.connect(&copied)?;
                match state_store::read_head(&conn) {
                    Ok(None) => {}
                    head => sources.push(Source { head: head.ok().flatten(), conn, directory }),
                }
            }
        }
        Ok(sources)
    }

    /// Makes the state as [`INSTALLING`] in the scratch directory.
    fn build(
        &self,
        base: &Source,
        head: &Head,
        sources: &[Source],
        logs: &[LogRead],
        storage_id: &str,
    ) -> Result<Installed, StorageError> {
        let mut donors = Vec::from_iter(sources.iter().filter(|source| !std::ptr::eq(*source, base)));
        donors.order_by_key(|donor| donor.head.as_ref().map_or(u64::MAX, |its| its.applied.abs_diff(head.applied)));
        let donors = Vec::from_iter(donors.iter().map(|donor| &donor.conn));

        remove(self.scratch, INSTALLING)?;
        let conn = self.scratch.connect(INSTALLING)?;
        let corrupt_jobs = merge_rows::merge(&base.conn, &donors, head.meta.next_id, &conn)?;
        // Opening checks the state hash. This check also covers the finished jobs, but ends at the first corrupt one.
        if corrupt_jobs.is_empty() {
            state_store::check(&conn)?;
        }
        close(conn)?;

        let own_log = &logs[0];
        let tail =
            |_: Option<&str>, end: &LogStart| entries_between(&logs[base.directory], end, &own_log.beginning.start);
        let merged = Merged::open(self.scratch, (self.group, INSTALLING), tail)?;
        let applied = merged.end.index;
        if !continues(own_log, &merged.end) {
            return Err(StorageError::Corrupt(format!("its log does not continue the state as of entry {applied}")));
        }
        let live_jobs = merged.close(storage_id)?.service().jobs.live_count();
        Ok(Installed { applied, live_jobs, corrupt_jobs })
    }

    fn replace_state(&self) -> Result<(), StorageError> {
        let own = GroupFiles { files: self.directories[0], group: self.group };
        copy(self.scratch, INSTALLING, (&own, INSTALLING))?;
        remove(&own, STATE)?;
        own.rename(INSTALLING, STATE).map_err(StorageError::io(STATE))
    }
}

/// Entries up to the start of any node's log are committed, so they may be applied.
fn entries_between(log: &LogRead, state: &LogStart, start: &LogStart) -> Tail {
    if state.index >= start.index || !continues(log, state) {
        return Tail::default();
    }
    let entries = Vec::from_iter(log.entries.iter().take_while(|entry| entry.index <= start.index).cloned());
    Tail { members: newest_membership(&log.beginning, &entries).clone(), entries }
}

/// The membership has the storage ids of the voters, so a file of another cluster does not match by chance.
fn continues(log: &LogRead, state: &LogStart) -> bool {
    let applied = &log.entries[..log.entries.partition_point(|entry| entry.index <= state.index)];
    log.term_at(state.index) == Some(state.term) && *newest_membership(&log.beginning, applied) == state.membership
}
