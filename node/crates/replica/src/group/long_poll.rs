//! Long polls: requests that wait at the leader until there is something for them.
//!
//! Only claims wait. The jobs say which of them are worth proposing. So an event wakes as
//! many of them as it serves; if each were sent again by itself, every event would wake every idle client.
//!
//! Invariants:
//! - a long poll is answered at its end, or when this node cannot serve it any more; [`AT_ONCE_MAX`] of them in a tick;
//! - one that was proposed and got nothing (another one was faster) continues to wait, in its old place;
//! - a client that is gone gets nothing: before a long poll is proposed, the driver is asked;
//! - the work of a round does not grow with the long polls that it does not concern.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Claim, WaitingClaims};
use raftdeck_raft::{Index, Raft, RoleKind};
use raftdeck_state_machine::SessionCall;

use super::{
    Call, Op, Reply, State,
    effects::{Applied, Outcome, Refused},
    input::Ticket,
};

/// Most long polls that are answered in a tick, or looked at in a round to find some whose clients are still there.
const AT_ONCE_MAX: usize = 2048;

/// So many waiting long polls are looked at in each tick, in turn, to drop those whose clients are gone.
const SWEPT_MAX: usize = 16;

#[derive(Clone, Debug)]
struct LongPoll {
    call: Call,
    until_tick: u64,
}

/// The long polls of a replica.
#[derive(Clone, Debug, Default)]
pub(super) struct LongPolls {
    /// In the order of their arrival, which is that of their tickets.
    waiting: BTreeMap<Ticket, LongPoll>,
    by_end: BTreeSet<(u64, Ticket)>,
    by_call: BTreeMap<SessionCall, Ticket>,
    by_wish: WaitingClaims,
    /// There was nothing for those that wait, and nothing has changed since.
    are_settled: bool,
    /// The next tick looks for gone clients from this ticket on.
    swept_to: u64,
    /// In the log, not applied yet. Those that get nothing go back to `waiting`.
    proposed: BTreeMap<Ticket, LongPoll>,
    /// The calls of all long polls that are proposed and not applied, by their entries. Also of those that may not
    /// wait.
    in_flight: BTreeMap<Index, Vec<Call>>,
}

impl LongPolls {
    pub(super) fn count(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn wait(&mut self, ticket: Ticket, call: Call, until_tick: u64) {
        if let Some(session) = call.session {
            self.by_call.insert(session, ticket);
        }
        self.by_end.insert((until_tick, ticket));
        if let Op::Jobs(op) = &call.op {
            self.by_wish.insert(ticket.0, op, call.session.is_some());
        }
        self.waiting.insert(ticket, LongPoll { call, until_tick });
        self.are_settled = false;
    }

    fn take(&mut self, ticket: Ticket) -> Option<LongPoll> {
        let poll = self.waiting.remove(&ticket)?;
        if let Some(session) = poll.call.session.filter(|session| self.by_call.get(session) == Some(&ticket)) {
            self.by_call.remove(&session);
        }
        self.by_end.remove(&(poll.until_tick, ticket));
        self.by_wish.remove(ticket.0);
        Some(poll)
    }

    pub(super) fn proposed(&mut self, ticket: Ticket, call: Call, until_tick: u64) {
        self.proposed.insert(ticket, LongPoll { call, until_tick });
    }

    /// Removes a proposed long poll that was answered.
    pub(super) fn ended(&mut self, ticket: Ticket) {
        self.proposed.remove(&ticket);
    }

    /// The tick at which the first waiting long poll ends.
    pub(super) fn first_end(&self) -> Option<u64> {
        self.by_end.first().map(|(until_tick, _)| *until_tick)
    }

    /// Removes some long polls whose clients are gone. It looks at [`SWEPT_MAX`] of them for each tick that has passed.
    pub(super) fn sweep(&mut self, ticks: u64, is_gone: &mut impl FnMut(Ticket) -> bool) {
        let count = (SWEPT_MAX * ticks as usize).clamp(SWEPT_MAX, AT_ONCE_MAX);
        let next = self.waiting.range(Ticket(self.swept_to)..).take(count);
        let next: Vec<Ticket> = next.map(|(ticket, _)| *ticket).collect();
        self.swept_to = next.get(count - 1).map_or(0, |last| last.0 + 1);
        for ticket in next.into_iter().filter(|ticket| is_gone(*ticket)) {
            self.take(ticket);
        }
    }

    /// Removes the waiting long polls that are this call of a session, or an earlier one, which its client has given up.
    pub(super) fn remove(&mut self, call: SessionCall) -> Vec<Ticket> {
        let calls = self.by_call.range(SessionCall { seq: 0, ..call }..=call);
        let tickets = Vec::from_iter(calls.map(|(_, ticket)| *ticket));
        for ticket in &tickets {
            self.take(*ticket);
        }
        tickets
    }

    /// Lets a proposed long poll that is this call of a session end with its entry. If it waited on, it might get what no one takes.
    pub(super) fn end_proposed(&mut self, call: SessionCall) {
        self.proposed.values_mut().filter(|poll| poll.call.session == Some(call)).for_each(|poll| poll.until_tick = 0);
    }

    /// The calls that are proposed and not applied.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = &Call> + Clone {
        self.in_flight.values().flatten()
    }

    /// Records that these calls are in the entry at `index`.
    pub(super) fn entered(&mut self, index: Index, calls: Vec<Call>) {
        self.in_flight.insert(index, calls);
    }

    /// Records that the entry at `index` is applied.
    pub(super) fn applied(&mut self, index: Index) {
        self.in_flight.remove(&index);
        self.are_settled = false;
    }

    /// Records that this node no longer leads: another leader may remove the entries from the log.
    pub(super) fn none_in_flight(&mut self) {
        self.in_flight.clear();
    }

    /// Whether there may be something for a long poll that waits.
    pub(super) fn can_wake(&self, service: &State) -> bool {
        !self.waiting.is_empty()
            && !self.are_settled
            && !service.placement.is_held()
            && service.jobs.has_more(self.in_flight().filter_map(|poll| poll.op.as_claim()))
    }

    /// Takes out the long polls that are worth proposing now, behind the operations `ahead`.
    pub(super) fn wake<'a>(
        &mut self,
        service: &State,
        ahead: &(impl Iterator<Item = &'a Op> + Clone),
        is_gone: &mut impl FnMut(Ticket) -> bool,
    ) -> Vec<(Ticket, Call)> {
        let mut looked_at = 0;
        while !self.waiting.is_empty()
            && !service.placement.is_held()
            && looked_at < AT_ONCE_MAX
            && (!self.are_settled || ahead.clone().next().is_some())
        {
            let ahead = ahead.clone().filter_map(|op| op.as_jobs());
            let chosen = service.jobs.choose_waiting(
                &self.by_wish,
                ahead,
                self.in_flight().filter_map(|poll| poll.op.as_claim()),
            );
            self.are_settled = chosen.is_empty();
            let tickets = chosen.iter().map(|(number, _)| Ticket(*number));
            let gone = tickets.filter(|ticket| is_gone(*ticket)).filter_map(|ticket| self.take(ticket)).count();
            if gone == 0 {
                return chosen.into_iter().filter_map(|(number, op)| self.propose(Ticket(number), op)).collect();
            }
            looked_at += chosen.len();
        }
        Vec::new()
    }

    fn propose(&mut self, ticket: Ticket, claim: Claim) -> Option<(Ticket, Call)> {
        let poll = self.take(ticket)?;
        let call = Call::of(raftdeck_jobs::Op::Claim(claim)).in_session(poll.call.session);
        self.proposed.insert(ticket, poll);
        Some((ticket, call))
    }

    /// Whether a request that was applied is a long poll that got nothing, and continues to wait.
    pub(super) fn waits_on(&mut self, ticket: Ticket, reply: &Reply, now_tick: u64) -> bool {
        let Some(poll) = self.proposed.remove(&ticket) else { return false };
        let waits = poll.until_tick > now_tick && *reply == Reply::NO_JOBS;
        if waits {
            self.wait(ticket, poll.call, poll.until_tick);
        }
        waits
    }

    /// Answers the long polls that have waited long enough; all of them, if this node can serve none.
    pub(super) fn expire(
        &mut self,
        raft: &Raft,
        index: Index,
        now_tick: u64,
        replies: &mut Vec<(Ticket, Outcome<Reply>)>,
    ) {
        let refusal = match raft.role() {
            RoleKind::Leader if raft.in_touch() => None,
            RoleKind::Leader => Some(Refused::NoMajority),
            RoleKind::Follower | RoleKind::PreCandidate | RoleKind::Candidate => {
                Some(Refused::NotLeader { leader: raft.leader() })
            }
        };
        let ended = self.by_end.iter().take_while(|(until_tick, _)| refusal.is_some() || *until_tick <= now_tick);
        for ticket in ended.take(AT_ONCE_MAX).map(|(_, ticket)| *ticket).collect::<BTreeSet<_>>() {
            self.take(ticket);
            replies.push((ticket, refusal.clone().map_or(Ok(Applied { index, reply: Reply::NO_JOBS }), Err)));
        }
    }
}
