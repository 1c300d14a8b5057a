//! Reads a group from files that may be corrupt. Every form of `recover` uses this, as does a backup without a quorum.
//!
//! ```text
//! state databases ──pages──> salvaged copies ──donors, rebuild──> a consistent state ──the longest log──> the result, and its losses
//! ```
//!
//! Every state database is a candidate, as is the empty state. We try the candidates that a log takes furthest, until
//! one loses nothing.
//!
//! Invariants:
//! - the sources are only read;
//! - the result passes the same check as a snapshot, so a group that continues from it can commit;
//! - a result without [`Losses`] matched the state hash that a node wrote. The caller decides whether to use a result
//!   with losses.
//!
//! A schedule that has lost only its state is kept, and paused. If the record of an unfinished job is lost, the last
//! log entries are applied without it, so jobs submitted in those entries may get different ids.

mod copy;
mod donors;
mod losses;
mod pages;
mod rebuild;
mod schema;

use std::{cmp::Reverse, collections::BTreeSet};

use raftdeck_raft::{GroupId, Index, LogStart, Origin};

pub use self::losses::Losses;
use self::{
    copy::{SalvagedCopy, connect_scratch},
    donors::{Donor, Donors},
    pages::Pages,
    rebuild::{Rebuild, drop_jobs_without_payload},
};
use crate::storage::{
    Files, GroupFiles, LOG, STATE, StorageError, Tail,
    damaged_files::{copy, damaged, exists, remove},
    log::read::{LogRead, read_after, read_any_log},
    scratch::{copy_name, draft_of, sweep},
    state::{self, offline_copy::StateCopy},
};

/// Which files of a data directory are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only the files that were set aside as `NAME.damaged`.
    SetAside,
    /// The current files too.
    All,
}

/// How far to apply the logs.
#[derive(Clone, Copy)]
pub(crate) enum Goal<'a> {
    /// To the end of the longest log. Without a quorum, no replica can tell which entries were acknowledged.
    Newest,
    /// Far enough for this log to continue. Entries up to the start of any log are committed.
    StartOf(&'a Tail),
}

#[derive(Debug)]
pub struct Salvaged {
    /// The last entry that the result has.
    pub end: LogStart,
    pub losses: Losses,
}

/// The sources of a salvage. All calls must get the same scratch directory, which `run` cleans up.
#[derive(Debug)]
pub struct Salvage {
    group: GroupId,
    /// The file name of the result. The other scratch files are named after it.
    output: &'static str,
    states: Vec<SalvagedCopy>,
    /// The applied index of the newest state, as SQLite would read it.
    flushed: Index,
    pub(crate) logs: Vec<Tail>,
    /// The clusters to which the logs belong.
    cluster_ids: BTreeSet<String>,
}

/// A state with the entries that continue it.
struct Candidate<'a> {
    /// `None` for the empty state.
    base: Option<&'a SalvagedCopy>,
    tail: Tail,
}

/// Returns whether two origins may belong to the same history. Ids and indexes are only comparable within one origin. A
/// state has no recorded origin before its first client, and then matches any.
fn may_share_history(one: Origin, other: Origin) -> bool {
    one == other || !one.is_recorded() || !other.is_recorded()
}

impl Salvage {
    pub(crate) fn new(group: GroupId, output: &'static str) -> Salvage {
        Salvage { group, output, states: Vec::new(), flushed: Index(0), logs: Vec::new(), cluster_ids: BTreeSet::new() }
    }

    pub(crate) fn of_directories(
        directories: &[&dyn Files],
        scope: Scope,
        group: GroupId,
        (scratch, output): (&dyn Files, &'static str),
    ) -> Result<Salvage, StorageError> {
        let mut salvage = Salvage::new(group, output);
        salvage.add_directories(
            &Vec::from_iter(directories.iter().map(|files| GroupFiles { files: *files, group })),
            scope,
            scratch,
        )?;
        if salvage.cluster_ids.len() > 1 {
            let clusters = Vec::from_iter(salvage.cluster_ids).join(" and ");
            return Err(StorageError::Corrupt(format!("the directories belong to different clusters: {clusters}")));
        }
        Ok(salvage)
    }

    /// Adds a state database, which must not be written meanwhile. Calls `serve_reads` every few milliseconds.
    pub(crate) fn add_state(
        &mut self,
        (from, name): (&dyn Files, &str),
        scratch: &dyn Files,
        serve_reads: &dyn Fn(),
    ) -> Result<(), StorageError> {
        self.add_pages(&Pages::open(from, name)?, scratch, serve_reads)?;
        self.flushed = self.flushed.max(self.states.last().and_then(|state| state.applied).unwrap_or_default());
        Ok(())
    }

    fn add_pages(
        &mut self,
        pages: &Pages<'_>,
        scratch: &dyn Files,
        serve_reads: &dyn Fn(),
    ) -> Result<(), StorageError> {
        let made = SalvagedCopy::make(pages, (scratch, &copy_name(self.output, self.states.len())), serve_reads);
        // Clean up on failure: if the disk is full, the log needs the space.
        self.states.extend(made.inspect_err(|_| drop(sweep(scratch, self.output)))?);
        Ok(())
    }

    /// Adds the files of data directories. Files with a different history from the first are not used.
    pub(crate) fn add_directories(
        &mut self,
        directories: &[GroupFiles<&dyn Files>],
        scope: Scope,
        scratch: &dyn Files,
    ) -> Result<(), StorageError> {
        let set_aside = [STATE, LOG].map(damaged);
        let names = match scope {
            Scope::All => vec![[STATE, LOG].map(str::to_owned), set_aside],
            Scope::SetAside => vec![set_aside],
        };
        for [state, log] in &names {
            for files in directories {
                self.add_state((files, state), scratch, &|| ())?;
                self.add_log(files, log, scratch).inspect_err(|_| drop(sweep(scratch, self.output)))?;
            }
        }
        for [state, _] in &names {
            for files in directories {
                self.add_state_past_bad_frame((files, state), scratch, &|| ())?;
            }
        }
        Ok(())
    }

    /// Adds a state database again, this time including the writes after a corrupt frame in its write-ahead log. Only
    /// does so if no log can replace those writes.
    pub(crate) fn add_state_past_bad_frame(
        &mut self,
        (from, name): (&dyn Files, &str),
        scratch: &dyn Files,
        serve_reads: &dyn Fn(),
    ) -> Result<(), StorageError> {
        if self.lacks_flushed_state()
            && let Some(pages) = Pages::past_bad_frame(from, name)?
        {
            self.add_pages(&pages, scratch, serve_reads)?;
        }
        Ok(())
    }

    /// Returns whether the newest state is behind the start of a log. A torn write cannot explain that, because a log
    /// is only compacted up to its flushed state.
    fn lacks_flushed_state(&self) -> bool {
        self.logs.iter().any(|log| log.start.index > self.flushed)
    }

    /// Adds a log database, if it exists. We read a copy, because SQLite writes to the files that it opens.
    fn add_log(
        &mut self,
        directory: &GroupFiles<&dyn Files>,
        name: &str,
        scratch: &dyn Files,
    ) -> Result<(), StorageError> {
        if !exists(directory.files, name)? {
            return Ok(());
        }
        let draft = draft_of(self.output);
        copy(directory.files, name, (scratch, &draft))?;
        self.add_draft_of_log(directory, name, scratch)?;
        // Each entry has its own checksum, so those after a corrupt frame of the write-ahead log can be trusted.
        if let Some(pages) = Pages::past_bad_frame(directory.files, name)? {
            pages.write_to(scratch, &draft)?;
            self.add_draft_of_log(directory, name, scratch)?;
        }
        Ok(())
    }

    /// Reads the copy of the log with this name, and removes that copy.
    fn add_draft_of_log(
        &mut self,
        directory: &GroupFiles<&dyn Files>,
        name: &str,
        scratch: &dyn Files,
    ) -> Result<(), StorageError> {
        let GroupFiles { files, group } = *directory;
        let draft = draft_of(self.output);
        let mut conn = scratch.connect(&draft)?;
        let log = read_any_log(&mut conn, files, group)?;
        if name == LOG {
            self.cluster_ids.extend(log.owner.as_ref().map(|owner| owner.identity.cluster_id.clone()));
        }
        if log.corruption.is_some() {
            // A corrupt entry is harmless if a state has applied it, so also read the log from each state's position.
            let positions = self.states.iter().filter_map(|state| state.position.clone());
            let rests = positions.filter_map(|position| read_after(&conn, files, group, position, &log).ok());
            self.logs.extend(rests.filter(|rest| !rest.entries.is_empty()).map(LogRead::into_tail));
        }
        self.logs.push(log.into_tail());
        drop(conn);
        remove(scratch, &draft)
    }

    /// Returns the applied index of the first state.
    pub(crate) fn applied(&self) -> Index {
        self.states.first().and_then(|state| state.applied).unwrap_or_default()
    }

    /// Writes the result to the scratch directory. `None` if the sources have no entry.
    pub(crate) fn run(self, goal: Goal<'_>, scratch: &dyn Files) -> Result<Option<Salvaged>, StorageError> {
        let salvaged = self.best(goal, scratch);
        sweep(scratch, self.output)?;
        salvaged
    }

    /// Builds the candidates in order, and keeps the one with the fewest losses as the output file.
    fn best(&self, goal: Goal<'_>, scratch: &dyn Files) -> Result<Option<Salvaged>, StorageError> {
        remove(scratch, self.output)?;
        let mut best: Option<Salvaged> = None;
        let mut failure = None;
        for candidate in self.candidates(goal) {
            // Stop once a result has no losses, or the remaining candidates would end earlier in the log.
            let is_shorter = |best: &Salvaged| {
                matches!(goal, Goal::Newest) && candidate.tail.end() < (best.end.term, best.end.index)
            };
            if best.as_ref().is_some_and(|best| best.losses.is_empty() || is_shorter(best)) {
                break;
            }
            match self.build(&candidate, scratch) {
                Ok(built) if best.as_ref().is_none_or(|best| built.losses.weight() < best.losses.weight()) => {
                    scratch.rename(&draft_of(self.output), self.output).map_err(StorageError::io(STATE))?;
                    best = Some(built);
                }
                Ok(_) => {}
                Err(error) if error.is_corruption() => failure = failure.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        let has_data = !self.states.is_empty() || self.logs.iter().any(|log| log.start.index > Index(0));
        match failure {
            _ if best.is_some() => Ok(best),
            Some(error) => Err(error),
            None if has_data => Err(StorageError::Corrupt("there is no readable state that a log continues".into())),
            None => Ok(None),
        }
    }

    /// Returns the candidates, best first: by how far their entries reach, and then by how few entries they need.
    fn candidates(&self, goal: Goal<'_>) -> Vec<Candidate<'_>> {
        let states = self.states.iter().filter(|state| may_share_history(state.origin, self.origin()));
        let with_tail = |base: Option<_>| Some(Candidate { base, tail: self.tail_of(base, goal)? });
        let mut candidates = Vec::from_iter(states.map(Some).chain([None]).filter_map(with_tail));
        candidates.retain(|candidate| candidate.tail.end().1 > Index(0));
        candidates.sort_by_key(|candidate| Reverse((candidate.tail.end(), candidate.tail.start.index)));
        candidates
    }

    /// Returns the first recorded origin among the states. We ignore states with a different origin.
    fn origin(&self) -> Origin {
        self.states.iter().map(|state| state.origin).find(|origin| origin.is_recorded()).unwrap_or_default()
    }

    /// Returns the entries that take `base` to the goal, or `None` if no log can. A `base` of `None` is the empty
    /// state.
    fn tail_of(&self, base: Option<&SalvagedCopy>, goal: Goal<'_>) -> Option<Tail> {
        let position = base.map_or(Some(LogStart::default()), |base| self.position_of(base))?;
        let owner = base.and_then(|base| base.owner.as_deref());
        match goal {
            Goal::Newest => {
                let tails = self.logs.iter().filter_map(|log| log.bridged_after(&position, owner, &self.logs));
                tails.max_by_key(Tail::end).or(Some(Tail { start: position, ..Tail::default() }))
            }
            Goal::StartOf(log) => {
                let mut tail = log.bridged_after(&position, owner, &self.logs)?;
                tail.entries.retain(|entry| entry.index <= log.start.index);
                Some(tail)
            }
        }
    }

    /// Returns a state's position in the log. If the state has lost it, we look it up in the state's own log.
    fn position_of(&self, state: &SalvagedCopy) -> Option<LogStart> {
        let index = state.applied?;
        let mut own_logs = self.logs.iter().filter(|log| log.owner.is_none() || log.owner == state.owner);
        let position = state.position.clone().or_else(|| own_logs.find_map(|log| log.position_at(index)));
        Some(position.unwrap_or(LogStart { index, ..LogStart::default() }))
    }

    /// Builds the draft result from a candidate.
    fn build(&self, candidate: &Candidate<'_>, scratch: &dyn Files) -> Result<Salvaged, StorageError> {
        let draft = draft_of(self.output);
        remove(scratch, &draft)?;
        let (mut state, mut losses) = match candidate.base {
            Some(base) => {
                // A lone salvaged copy is only needed once. Rename it, so that a running node needs room for one copy.
                if self.states.len() == 1 {
                    scratch.rename(&base.name, &draft).map_err(StorageError::io(STATE))?;
                } else {
                    copy(scratch, &base.name, (scratch, &draft))?;
                }
                let rebuild = Rebuild {
                    conn: connect_scratch(scratch, &draft)?,
                    donors: self.donors_of(base, scratch)?,
                    logs: &self.logs,
                };
                rebuild.run(self.group, &candidate.tail.start)?
            }
            None => (StateCopy::open(scratch, self.group, &draft)?, Losses::default()),
        };
        state.replay(&candidate.tail)?;
        if !may_share_history(state.machine.service().placement.origin(), self.origin()) {
            return Err(StorageError::Corrupt("the log has another history than the state".into()));
        }
        let mut state = drop_jobs_without_payload(state, &mut losses)?;
        state.write("")?;
        state::store::check(&state.conn)?;
        let end = state.end.clone();
        state.close("")?;
        Ok(Salvaged { end, losses })
    }

    /// Opens the other salvaged copies with the same history as donors for `base`, nearest index first.
    fn donors_of<'a>(&'a self, base: &'a SalvagedCopy, scratch: &dyn Files) -> Result<Donors<'a>, StorageError> {
        let mut others = Vec::from_iter(
            self.states
                .iter()
                .filter(|other| other.name != base.name && may_share_history(other.origin, self.origin())),
        );
        others.sort_by_key(|other| {
            other.applied.zip(base.applied).map_or(u64::MAX, |(donor_index, own)| donor_index.0.abs_diff(own.0))
        });
        let connect = |salvaged: &'a SalvagedCopy| Ok(Donor { conn: scratch.connect(&salvaged.name)?, salvaged });
        Ok(Donors { base, all: others.into_iter().map(connect).collect::<Result<_, StorageError>>()? })
    }
}
