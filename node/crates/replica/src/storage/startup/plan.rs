//! Decides how one group starts, from its log, its state database and the *mark*, the file that records how far the log
//! must reach. The table in the [parent module](super) lists the cases.

use raftdeck_raft::{Damage, Entry, GroupId, HardState, Index, Membership, NodeId, Term};
use tokio_rusqlite::rusqlite::Connection;

use super::{
    generation::Promise,
    read::{State, connect_to_damaged_log},
};
use crate::storage::{
    error::StorageError,
    files::Files,
    log::{
        mark::LogEnd,
        read::{ChainedStart, LogRead, read_after},
        tail::newest_membership,
    },
};

/// How to start one group from its files.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) beginning: ChainedStart,
    pub(super) entries: Vec<Entry>,
    pub(super) hard: HardState,
    /// Whether to keep the state database instead of creating a new one.
    pub(super) keeps_state: bool,
    /// True if the replica keeps its log, but must wait for a snapshot to replace its state.
    pub(super) lacks_state: bool,
    /// Whether to set `log.db` aside and create a new one.
    pub(super) replaces_log: bool,
    /// What is wrong with the files, for a warning in the node's own log.
    pub(super) why: Option<String>,
}

/// Like [`plan`], but skips over corrupt entries that the state database has already applied.
pub(super) fn plan_group(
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
        match connect_to_damaged_log(files)
            .and_then(|conn| read_after(&conn, files, group, position.start.clone(), read))
        {
            Ok(rest) if !rest.entries.is_empty() => return Ok(plan(&rest, mark, state)),
            Err(error) if !error.is_corruption() => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(plan(read, mark, state))
}

/// Decides how to start, following the table in the parent module's documentation.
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
                // The database was never written, or has lost that row. We can then only compare the index.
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
    pub(super) fn membership(&self) -> &Membership {
        newest_membership(&self.beginning.start, &self.entries)
    }

    /// Compacts the entries that did not fit into memory, as far as the state database has applied them.
    pub(super) fn compact_unloaded(&mut self, read: &LogRead, state: &State) {
        let State::Healthy(_, state) = state else { return };
        let applied = Index(state.machine.applied());
        let count = self.entries.partition_point(|entry| read.is_unloaded(entry.index) && entry.index <= applied);
        if let Some(last) = self.entries.drain(..count).next_back() {
            self.beginning = read.beginning_after(last.index).expect("an unloaded entry is in its log");
        }
    }

    /// Loads the entries that we need even though they exceed the memory budget.
    pub(super) fn load_entries(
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
            *entry = read.load(conn, files, group, entry.index)?;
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
    pub(super) fn inherit(&mut self, promise: &Promise, state: &State, node: NodeId) {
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
            let term = self.hard.damage.map_or(self.hard.term, |damage| damage.term.max(self.hard.term));
            self.hard.damage = Some(Damage { until, term });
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
