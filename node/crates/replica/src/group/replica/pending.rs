//! Counts the requests that have no answer yet, and gives up on them after this node has lost leadership.

use raftdeck_raft::RoleKind;

use super::Replica;
use crate::group::{
    effects::{Effects, Refused},
    input::Ticket,
};

impl Replica {
    /// How many calls are in the log and have no answer yet.
    #[must_use]
    pub fn calls_in_log(&self) -> usize {
        self.waiting.values().map(|callers| callers.tickets.originals.len() + callers.tickets.retries.len()).sum()
    }

    /// How many requests have no answer yet.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.calls_in_log()
            + self.long_polls.count()
            + self.reads.unanswered()
            + self.changes.unanswered()
            + self.quorum_guard.unanswered()
    }

    /// Answers each of these requests with the refusal `why`.
    pub(super) fn refuse(&mut self, tickets: impl IntoIterator<Item = Ticket>, why: &Refused, effects: &mut Effects) {
        for ticket in tickets {
            self.long_polls.remove_proposed(ticket);
            effects.replies.push((ticket, Err(why.clone())));
        }
    }

    /// Sets the deadline for pending requests if we have just lost leadership. A deposed leader waits one heartbeat for
    /// their outcome. After a handover we wait longer, because the successor has all our entries and will commit them.
    pub(super) fn note_deposition(&mut self) {
        let leads_in = (self.raft.role() == RoleKind::Leader).then(|| self.raft.term());
        let led_in = std::mem::replace(&mut self.led_in, leads_in);
        if led_in.is_some() && led_in != leads_in {
            let has_handed_over = self.ticks < std::mem::take(&mut self.handing_over_until_tick);
            self.give_up_at_tick = (!has_handed_over).then_some(self.ticks + self.deposed_after_ticks);
        }
    }

    /// Answers requests with [`Refused::Unknown`] if they have waited too long since this node lost leadership, because
    /// we may never learn whether their entries committed. Requests of the current term wait as long as we lead. A
    /// leader that steps down for lack of a majority does not wait at all, so that its clients try the new leader at
    /// once.
    pub(super) fn give_up_waiting(&mut self, is_too_long: impl Fn(u64) -> bool + Copy, effects: &mut Effects) {
        let leads_in = (self.raft.role() == RoleKind::Leader).then(|| self.raft.term());
        let given_up = self
            .waiting
            .extract_if(.., |(_, term), callers| Some(*term) != leads_in && is_too_long(callers.since_tick));
        let tickets: Vec<_> = given_up.flat_map(|(_, callers)| callers.tickets.into_all()).collect();
        self.refuse(tickets, &Refused::Unknown, effects);
        self.changes.give_up(leads_in, is_too_long, &mut effects.answers);
        if leads_in.is_none() {
            // A leader applies every index that it has confirmed.
            self.reads.give_up(is_too_long, &mut effects.answers);
        }
    }
}
