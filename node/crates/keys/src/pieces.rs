//! Runs large operations in *pieces*, so that no log entry does much more than a fixed amount of work.
//!
//! [`Op::Pieces`] turns this on. Earlier entries do all their work at once, like the releases that wrote them.
//!
//! An operation that does not finish within its own entry is *in flight*, and replies with [`Outcome::Begun`]. It is
//! part of the replicated state, so it survives leader changes, and each tick runs its next piece. Its changes use the
//! next revision, which stays hidden from readers and watchers until the last piece is done. In the meantime, leases
//! can be granted and renewed, but all other changes are refused with [`Refusal::Busy`].

use raftdeck_state_machine::{At, Feature, Table, Tracked};
use raftdeck_types::SteadyTime;
use serde::{Deserialize, Serialize};

use crate::{
    KeyValue, Keys, LeaseId, Op, Outcome, Refusal, Reply, cost,
    execution::Execution,
    limits::{CHANGE_WORK, PIECE_WORK, REPLIES_MAX, TICK_LEASES_MAX},
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Task {
    Action(Execution),
    /// Deletes a lease's keys. The lease itself remains until the last key is gone.
    EndLease(LeaseId),
}

/// An operation in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct InFlight {
    /// The index of the entry that started the operation.
    index: u64,
    task: Task,
    /// The store's revision, the sequence number of its last change, and its key count, all from before the operation.
    revision: i64,
    last_seq: u64,
    key_count: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PiecesRecord {
    /// The work budget of one log entry.
    piece_work: usize,
    in_flight: Option<InFlight>,
}

#[derive(Clone, Debug)]
pub(crate) struct PieceTable;

impl Table for PieceTable {
    const NAME: &'static str = "key_pieces";
    type Key = u64;
    type Value = PiecesRecord;
}

/// The only row of the table, created by [`Op::Pieces`].
const ROW: u64 = 1;

/// The replies to the most recent multi-piece operations, by the index of the entry that started each.
#[derive(Clone, Debug)]
pub(crate) struct ReplyTable;

impl Table for ReplyTable {
    const NAME: &'static str = "key_replies";
    type Key = u64;
    type Value = Reply;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Pieces {
    pub(crate) table: Tracked<PieceTable>,
    pub(crate) replies: Tracked<ReplyTable>,
    /// The current entry's index and the work that it has done. Not persisted, since we only save between entries.
    entry_index: u64,
    entry_work: usize,
    /// The work done by this process, as whole pieces and a remainder.
    pieces_done: u64,
    remainder_work: usize,
}

impl Pieces {
    pub(crate) fn are_enabled(&self) -> bool {
        !self.table.is_empty()
    }

    pub(crate) fn enable(&mut self, piece_work: usize) {
        self.table.insert(ROW, PiecesRecord { piece_work: piece_work.max(1), in_flight: None });
    }

    fn in_flight(&self) -> Option<&InFlight> {
        self.table.get(&ROW)?.in_flight.as_ref()
    }

    /// Returns the number of keys before the operation in flight, if there is one.
    pub(crate) fn key_count(&self) -> Option<usize> {
        self.in_flight().map(|in_flight| in_flight.key_count)
    }

    pub(crate) fn execution(&self) -> Option<&Execution> {
        if let Task::Action(execution) = &self.in_flight()?.task { Some(execution) } else { None }
    }

    /// Returns whether the operation in flight is deleting this lease.
    pub(crate) fn is_ending(&self, lease: LeaseId) -> bool {
        matches!(self.in_flight(), Some(InFlight { task: Task::EndLease(ending), .. }) if *ending == lease)
    }

    /// Resets the work budget if this is a new log entry. All operations in one entry share a budget.
    pub(crate) fn begin_entry(&mut self, at: At) {
        if self.entry_index != at.index {
            self.entry_index = at.index;
            self.entry_work = 0;
        }
    }

    /// Returns the work budget left for the current entry.
    pub(crate) fn left(&self) -> usize {
        self.table.get(&ROW).map_or(usize::MAX, |row| row.piece_work.saturating_sub(self.entry_work))
    }

    /// Charges work to the current entry's budget, and adds it to this process's total.
    pub(crate) fn spend(&mut self, work: usize) {
        self.entry_work += work;
        let piece_work = self.table.get(&ROW).map_or(PIECE_WORK, |row| row.piece_work);
        let uncounted = self.remainder_work + work;
        self.pieces_done += (uncounted / piece_work) as u64;
        self.remainder_work = uncounted % piece_work;
    }

    /// Refuses an operation if another is in flight or this entry's budget is used up. Some lease operations are exempt
    /// (see [`Op::waits_for_others`]), but a lease cannot be granted again while it is being deleted.
    pub(crate) fn admit(&self, op: &Op) -> Result<(), Refusal> {
        let waits = match op {
            Op::Grant { lease, .. } => self.is_ending(*lease),
            _ => op.waits_for_others() && (self.in_flight().is_some() || self.left() == 0),
        };
        if waits { Err(Refusal::Busy) } else { Ok(()) }
    }
}

impl Keys {
    /// Returns the operation that the leader should propose to turn pieces on, once the store has grown large.
    pub fn wanted_pieces(&self) -> Option<Op> {
        let is_large = self.change_count() + self.lease_count() >= PIECE_WORK / 10;
        (is_large && !self.pieces.are_enabled()).then_some(Op::Pieces { work: PIECE_WORK })
    }

    /// Returns whether [`Op::Pieces`] has been applied.
    pub fn has_pieces(&self) -> bool {
        self.pieces.are_enabled()
    }

    /// Returns the index of the entry that started the operation in flight, if any.
    pub fn in_flight(&self) -> Option<u64> {
        self.pieces.in_flight().map(|in_flight| in_flight.index)
    }

    /// Returns the reply to the operation started by entry `index`, or `None` if it is unfinished or too old.
    pub fn reply_to(&self, index: u64) -> Option<&Reply> {
        self.pieces.replies.get(&index)
    }

    /// Returns the work that this process has done so far, measured in pieces.
    pub fn pieces_done(&self) -> u64 {
        self.pieces.pieces_done
    }

    /// Starts a task, and runs as much of it as this entry's budget allows.
    pub(crate) fn begin(&mut self, task: Task, at: At) -> Result<Outcome, Refusal> {
        let in_flight = InFlight {
            index: at.index,
            task,
            revision: self.revision(),
            last_seq: self.last_seq(),
            key_count: self.len(),
        };
        self.run_piece(in_flight, self.pieces.left()).unwrap_or(Ok(Outcome::Begun { index: at.index }))
    }

    /// Continues the operation in flight with a budget of `work`.
    pub(crate) fn resume(&mut self, work: usize) {
        let Some(in_flight) = self.pieces.table.get_mut(&ROW).and_then(|row| row.in_flight.take()) else { return };
        let index = in_flight.index;
        let Some(mut outcome) = self.run_piece(in_flight, work) else { return };
        // The operation has finished. Keep its reply for the caller to fetch.
        self.evict_values(&mut outcome);
        let reply = Reply { revision: self.revision(), outcome };
        let replies = &mut self.pieces.replies;
        replies.insert(index, reply);
        let oldest = replies.iter().next().map(|(index, _)| *index);
        if let Some(oldest) = oldest
            && replies.len() > REPLIES_MAX
        {
            replies.remove(&oldest);
        }
    }

    /// Runs one piece. Returns the outcome if the operation finished, and otherwise stores it as in flight.
    fn run_piece(&mut self, mut in_flight: InFlight, work: usize) -> Option<Result<Outcome, Refusal>> {
        let mut budget = work;
        let outcome = match &mut in_flight.task {
            Task::Action(execution) => execution.run(self, &mut budget).map(|done| done.map(Outcome::Done)).transpose(),
            Task::EndLease(lease) => {
                self.end_lease(*lease, in_flight.revision + 1, &mut budget).then_some(Ok(Outcome::Revoked))
            }
        };
        self.pieces.spend(work - budget);
        // Each change advances the revision, so set it back until the operation has finished.
        if self.last_seq() > in_flight.last_seq {
            self.set_visible_revision(in_flight.revision + i64::from(outcome.is_some()));
        }
        // Save an unfinished operation. It is replicated state, so it must not depend on which values are in memory.
        if outcome.is_none() {
            if let Task::Action(execution) = &mut in_flight.task
                && self.history.format.has(Feature::ValueRows)
            {
                execution.evict_values();
            }
            self.pieces.table.get_mut(&ROW).expect("without pieces, every task ends").in_flight = Some(in_flight);
        }
        outcome
    }

    /// Deletes a lease's keys within the budget, and finally the lease. Returns whether the lease is gone.
    fn end_lease(&mut self, lease: LeaseId, revision: i64, budget: &mut usize) -> bool {
        while let Some(key) = self.leases.keys(lease).first().cloned() {
            if *budget == 0 {
                return false;
            }
            *budget = budget.saturating_sub(cost::change_work(key.len()));
            self.change(KeyValue::deletion(key, revision), Some(lease));
        }
        *budget = budget.saturating_sub(CHANGE_WORK);
        self.leases.remove(lease);
        true
    }

    /// Removes expired leases, as far as this entry's budget allows.
    pub(crate) fn expire_leases(&mut self, from_ms: SteadyTime, at: At) {
        for count in 0..TICK_LEASES_MAX {
            // Updating a lease costs `CHANGE_WORK`, so convert the budget to a number of leases and back.
            let maximum = self.pieces.left().div_ceil(CHANGE_WORK);
            let mut unused = maximum;
            let ended = self.leases.next_expired(from_ms, at.now, &mut unused);
            self.pieces.spend((maximum - unused) * CHANGE_WORK);
            // A lease that expires over several pieces blocks writers. If this lease's keys do not fit in the remaining
            // budget, we leave it for the next tick. The first lease of a tick always starts.
            let fits = |lease: &LeaseId| count == 0 || self.leases.keys(*lease).len() < unused;
            let Some(lease) = ended.filter(fits) else { return };
            if self.begin(Task::EndLease(lease), at) != Ok(Outcome::Revoked) {
                return;
            }
        }
    }
}
