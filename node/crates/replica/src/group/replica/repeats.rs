//! Lets a retried call share the outcome of the original call, instead of entering the log again. Clients retry when
//! the cluster is slow, which is when it can least afford duplicates.
//!
//! This is only an optimisation. A retry that we don't recognise, for example after a leader change, enters the log and
//! is answered from its session.

use raftdeck_raft::{EntryKind, Index, RoleKind};
use raftdeck_state_machine::{Answer, Operation as _, SESSION_TTL_MS, SessionCall};
use raftdeck_types::ReplicaTime;

use super::{Replica, proposals::ProposedEntry};
use crate::group::{Applied, Call, Command, Effects, Ticket};

/// The location of a call that this leader has admitted but not yet applied.
#[derive(Clone, Copy, Debug)]
pub(super) enum Original {
    /// The call is in one of the current round's proposals, which are not in the log yet.
    Proposed,
    /// The call is in the log entry at this index.
    Logged(Index),
}

/// The requests that wait for the calls of one entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Tickets {
    /// One ticket per call, in the order of the calls.
    pub(super) originals: Vec<Option<Ticket>>,
    /// The tickets of retries, each with the position of the original call.
    pub(super) retries: Vec<(usize, Ticket)>,
}

impl Tickets {
    pub(super) fn into_all(self) -> impl Iterator<Item = Ticket> {
        self.originals.into_iter().flatten().chain(self.retries.into_iter().map(|(_, ticket)| ticket))
    }
}

/// Returns the session call if a retry would get the same answer. A claim would not, because its leases may have ended.
pub(super) fn retryable_session(call: &Call) -> Option<SessionCall> {
    if call.op.as_jobs().is_some() && call.op.as_claim().is_none() { call.session } else { None }
}

/// Returns the position in `command` of the call that `retry` retries: same session call, same request.
fn position_of_original(command: &Command, retry: &Call) -> Option<usize> {
    let is_original =
        |call: &Call| call.session == retry.session && call.op.request_digest() == retry.op.request_digest();
    command.calls.iter().position(is_original)
}

impl Replica {
    /// Answers a retried call, or makes it wait for the original. Returns false if the call must be admitted normally.
    pub(super) fn handle_retry(
        &mut self,
        ticket: Ticket,
        call: &Call,
        proposals: &mut [ProposedEntry],
        now: ReplicaTime,
        effects: &mut Effects,
    ) -> bool {
        if self.raft.role() != RoleKind::Leader || !self.raft.has_recent_contact() {
            return false;
        }
        let Some(session) = retryable_session(call) else { return false };
        if let Some(Answer { index, reply }) = self.machine.cached_answer(session, &call.op) {
            // Only an entry can renew or end a session, so the retry goes through the log if the session is old.
            let log_ms = self.stamp_ms(now).to_log(self.machine.stamp_offset_ms());
            if self.is_idle_for(session, SESSION_TTL_MS / 2, log_ms) {
                return false;
            }
            effects.replies.push((ticket, Ok(Applied { index: Index(index), reply })));
            return true;
        }
        // The original has not been applied yet. If it is in flight, attach the retry's ticket to it.
        let found = match self.originals.get(&session).copied() {
            None => None,
            Some(Original::Proposed) => proposals
                .iter_mut()
                .find_map(|proposal| Some((position_of_original(&proposal.command, call)?, &mut proposal.tickets))),
            Some(Original::Logged(index)) => self.logged_original(index, call),
        };
        let Some((position, tickets)) = found else { return false };
        tickets.retries.push((position, ticket));
        true
    }

    /// Finds the original of `retry` in the entry at `index`. Returns its position, and the tickets waiting for that
    /// entry.
    fn logged_original(&mut self, index: Index, retry: &Call) -> Option<(usize, &mut Tickets)> {
        let callers = self.waiting.get_mut(&(index, self.raft.term()))?;
        let EntryKind::Command(bytes) = &self.raft.log().range(index, index).first()?.kind else { return None };
        let position = position_of_original(&Command::decode(bytes).ok()?, retry)?;
        Some((position, &mut callers.tickets))
    }

    /// Forgets the calls of a command that was applied or refused.
    pub(super) fn forget_originals(&mut self, command: &Command) {
        for session in command.calls.iter().filter_map(retryable_session) {
            self.originals.remove(&session);
        }
    }
}
