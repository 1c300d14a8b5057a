//! Gives a stopped node a state database that is [salvaged](super::salvage) from the files of several nodes.
//!
//! Use this when no node of a group has an intact state, so that none can send a snapshot. The nodes still have their
//! logs and votes, so no entry is lost.
//!
//! Invariant: the node's log continues from the installed state. All other files are only read.

use raftdeck_raft::{GroupId, Index};

use super::salvage::{Goal, Losses, Salvage, Salvaged, Scope};
use crate::storage::{
    GroupFiles, INSTALLING, Identity, OpenedGroup, STATE, Tail,
    damaged_files::{copy, remove, zero_unreadable_blocks},
    error::StorageError,
    files::Files,
    open_groups,
    sqlite::close,
    state::offline_copy::StateCopy,
};

/// The inputs of a merge.
#[derive(Debug)]
pub struct Merge<'a> {
    /// The data directories to read. The first is the node's own.
    pub directories: &'a [&'a dyn Files],
    /// A scratch directory for copies of their databases.
    pub scratch: &'a dyn Files,
    /// Whether to install a state even if it lacks records.
    pub accepts_losses: bool,
}

/// The merged state of a group.
#[derive(Debug)]
pub struct Merged {
    pub applied: Index,
    pub live_jobs: usize,
    pub losses: Losses,
    pub is_installed: bool,
}

/// The result of the merge for one group.
#[derive(Debug)]
pub struct GroupOutcome {
    pub group: GroupId,
    pub state: Result<Merged, StorageError>,
}

impl Merge<'_> {
    /// Merges a state for each group whose state this node has lost.
    ///
    /// # Errors
    /// The node is running, or its directory cannot be opened.
    pub fn install(&self, groups: usize, identity: &Identity) -> Result<Vec<GroupOutcome>, StorageError> {
        if self.accepts_losses {
            zero_unreadable_blocks(self.directories[0], groups)?;
        }
        // The log store keeps the directory locked.
        let node = open_groups(self.directories[0], groups, identity)?;
        let mut outcomes = Vec::new();
        for (group, opened) in GroupId::all(groups).zip(node.groups) {
            // A group has lost its state if the state is older than the start of its log.
            if Index(opened.machine.applied()) < opened.found.start.index {
                outcomes.push(GroupOutcome { group, state: self.install_group(group, opened) });
            } else if opened.found.hard.damage.is_some() && opened.machine.applied() == 0 {
                let why = "this node has lost entries of its log, too".to_owned();
                outcomes.push(GroupOutcome { group, state: Err(StorageError::NeedsNewEpoch(why)) });
            }
        }
        Ok(outcomes)
    }

    /// Salvages a state from which the node's own log can continue. Installs it if nothing was lost, or if the operator
    /// accepts the losses.
    fn install_group(
        &self,
        group: GroupId,
        OpenedGroup { state, found, .. }: OpenedGroup,
    ) -> Result<Merged, StorageError> {
        close(state)?;
        let log = Tail { start: found.start, entries: found.entries, owner: Some(found.storage_id.clone()) };
        let salvage = Salvage::of_directories(self.directories, Scope::All, group, (self.scratch, INSTALLING))?;
        let salvaged = salvage.run(Goal::StartOf(&log), self.scratch)?;
        let Salvaged { end, losses } =
            salvaged.ok_or_else(|| StorageError::Corrupt("no directory has a state".into()))?;
        if let Some(table) = losses.lost_counter_table() {
            return Err(StorageError::NeedsNewEpoch(format!("ids or tokens could repeat without the table {table}")));
        }
        let machine = StateCopy::open(self.scratch, group, INSTALLING)?.close(&found.storage_id)?;
        let is_installed = losses.is_empty() || self.accepts_losses;
        if is_installed {
            let own = GroupFiles { files: self.directories[0], group };
            copy(self.scratch, INSTALLING, (&own, INSTALLING))?;
            remove(&own, STATE)?;
            own.rename(INSTALLING, STATE).map_err(StorageError::io(STATE))?;
        }
        Ok(Merged { applied: end.index, live_jobs: machine.service().jobs.live_count(), losses, is_installed })
    }
}
