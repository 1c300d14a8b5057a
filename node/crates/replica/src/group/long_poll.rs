//! Long polls: claims that wait at the leader until there is a job for them.
//!
//! The job state machine chooses which waiting claims are worth proposing, so an event only wakes as many claims as it
//! can serve. If clients retried on their own, every event would wake every idle client.
//!
//! Invariants:
//! - a long poll is answered when it times out or this node can no longer serve it, at most [`BATCH_MAX`] per tick;
//! - a proposed long poll that lost its job to another claim goes back to its old place in the queue;
//! - a disconnected client gets no job, because we check with the driver before proposing a long poll;
//! - the cost of a round does not grow with the number of long polls that it does not affect.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Claim, WaitingClaims};
use raftdeck_raft::{Index, Raft, RoleKind};
use raftdeck_state_machine::SessionCall;

use super::{
    Call, GroupOp, Reply, State,
    effects::{Applied, Outcome, Refused},
    input::Ticket,
};

/// Maximum number of long polls to answer per tick, or to examine per round when looking for connected clients.
const BATCH_MAX: usize = 2048;

/// How many waiting long polls we check for disconnected clients per tick, round-robin.
const SWEPT_MAX: usize = 16;

/// A claim, and the tick at which it times out.
#[derive(Clone, Debug)]
struct LongPoll {
    call: Call,
    until_tick: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct LongPolls {
    /// The waiting long polls. Ticket order is arrival order.
    waiting: BTreeMap<Ticket, LongPoll>,
    /// Indexes into `waiting`: by timeout, by session call, and by the kind of jobs that the claim asks for.
    by_deadline: BTreeSet<(u64, Ticket)>,
    by_call: BTreeMap<SessionCall, Ticket>,
    by_claim: WaitingClaims,
    /// True if the last search found no job for any waiting long poll, and nothing has changed since.
    nothing_to_wake: bool,
    /// The ticket at which the next sweep for disconnected clients starts.
    sweep_from: u64,
    /// Long polls in the log that are not applied yet. Those that get no job go back to `waiting`.
    proposed: BTreeMap<Ticket, LongPoll>,
    /// All claims that are proposed but not applied, by log index. Includes claims that do not wait.
    in_flight: BTreeMap<Index, Vec<Call>>,
}

impl LongPolls {
    pub(super) fn count(&self) -> usize {
        self.waiting.len()
    }

    /// Adds a long poll to the queue, where it waits until `until_tick` at the latest.
    pub(super) fn wait(&mut self, ticket: Ticket, call: Call, until_tick: u64) {
        if let Some(session) = call.session {
            self.by_call.insert(session, ticket);
        }
        self.by_deadline.insert((until_tick, ticket));
        if let GroupOp::Jobs(op) = &call.op {
            self.by_claim.insert(ticket.0, op, call.session.is_some());
        }
        self.waiting.insert(ticket, LongPoll { call, until_tick });
        self.nothing_to_wake = false;
    }

    /// Removes a long poll from the queue and from all its indexes.
    fn take(&mut self, ticket: Ticket) -> Option<LongPoll> {
        let poll = self.waiting.remove(&ticket)?;
        if let Some(session) = poll.call.session.filter(|session| self.by_call.get(session) == Some(&ticket)) {
            self.by_call.remove(&session);
        }
        self.by_deadline.remove(&(poll.until_tick, ticket));
        self.by_claim.remove(ticket.0);
        Some(poll)
    }

    /// Records that a new long poll was proposed straight away, so that it can wait if it gets no job.
    pub(super) fn proposed(&mut self, ticket: Ticket, call: Call, until_tick: u64) {
        self.proposed.insert(ticket, LongPoll { call, until_tick });
    }

    /// Removes a proposed long poll that was answered.
    pub(super) fn remove_proposed(&mut self, ticket: Ticket) {
        self.proposed.remove(&ticket);
    }

    /// The tick at which the first waiting long poll ends.
    pub(super) fn first_deadline(&self) -> Option<u64> {
        self.by_deadline.first().map(|(until_tick, _)| *until_tick)
    }

    /// Drops long polls whose clients have disconnected, checking [`SWEPT_MAX`] of them per elapsed tick.
    pub(super) fn sweep(&mut self, ticks: u64, is_gone: &mut impl FnMut(Ticket) -> bool) {
        let count = (SWEPT_MAX * ticks as usize).clamp(SWEPT_MAX, BATCH_MAX);
        let next = self.waiting.range(Ticket(self.sweep_from)..).take(count);
        let next: Vec<Ticket> = next.map(|(ticket, _)| *ticket).collect();
        // Continue after the last ticket next time, or start over if we have reached the end of the queue.
        self.sweep_from = next.get(count - 1).map_or(0, |last| last.0 + 1);
        for ticket in next.into_iter().filter(|ticket| is_gone(*ticket)) {
            self.take(ticket);
        }
    }

    /// Removes the waiting long polls for this session call and for earlier calls, which the client has abandoned.
    pub(super) fn remove(&mut self, call: SessionCall) -> Vec<Ticket> {
        let calls = self.by_call.range(SessionCall { seq: 0, ..call }..=call);
        let tickets = Vec::from_iter(calls.map(|(_, ticket)| *ticket));
        for ticket in &tickets {
            self.take(*ticket);
        }
        tickets
    }

    /// Stops a proposed long poll for this session call from waiting again after its entry is applied. Otherwise it
    /// might claim jobs that nobody receives.
    pub(super) fn expire_proposed(&mut self, call: SessionCall) {
        self.proposed.values_mut().filter(|poll| poll.call.session == Some(call)).for_each(|poll| poll.until_tick = 0);
    }

    /// The calls that are proposed and not applied.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = &Call> + Clone {
        self.in_flight.values().flatten()
    }

    /// Records that these claims are in the entry at `index`.
    pub(super) fn add_in_flight(&mut self, index: Index, calls: Vec<Call>) {
        self.in_flight.insert(index, calls);
    }

    /// Records that the entry at `index` is applied.
    pub(super) fn applied(&mut self, index: Index) {
        self.in_flight.remove(&index);
        self.nothing_to_wake = false;
    }

    /// Records that this node no longer leads: another leader may remove the entries from the log.
    pub(super) fn clear_in_flight(&mut self) {
        self.in_flight.clear();
    }

    /// Returns whether there may be a job for a waiting long poll.
    pub(super) fn can_wake(&self, service: &State) -> bool {
        !self.waiting.is_empty()
            && !self.nothing_to_wake
            && !service.placement.is_held()
            && service.jobs.has_more(self.in_flight().filter_map(|poll| poll.op.as_claim()))
    }

    /// Removes and returns the long polls that are worth proposing after the operations in `ahead`.
    pub(super) fn wake<'a>(
        &mut self,
        service: &State,
        ahead: &(impl Iterator<Item = &'a GroupOp> + Clone),
        is_gone: &mut impl FnMut(Ticket) -> bool,
    ) -> Vec<(Ticket, Call)> {
        let mut examined = 0;
        // If the last search found nothing, only search again if the operations in `ahead` may add jobs.
        while !self.waiting.is_empty()
            && !service.placement.is_held()
            && examined < BATCH_MAX
            && (!self.nothing_to_wake || ahead.clone().next().is_some())
        {
            let ahead = ahead.clone().filter_map(|op| op.as_jobs());
            let chosen = service.jobs.choose_waiting(
                &self.by_claim,
                ahead,
                self.in_flight().filter_map(|poll| poll.op.as_claim()),
            );
            self.nothing_to_wake = chosen.is_empty();
            // Drop the chosen claims whose clients have left. If there were any, choose again to reassign their jobs.
            let mut has_dropped = false;
            for &(number, _) in &chosen {
                if is_gone(Ticket(number)) {
                    has_dropped |= self.take(Ticket(number)).is_some();
                }
            }
            if !has_dropped {
                return chosen.into_iter().filter_map(|(number, op)| self.propose(Ticket(number), op)).collect();
            }
            examined += chosen.len();
        }
        Vec::new()
    }

    /// Moves a waiting long poll to `proposed`, and returns the call to append to the log.
    fn propose(&mut self, ticket: Ticket, claim: Claim) -> Option<(Ticket, Call)> {
        let poll = self.take(ticket)?;
        let call = Call::of(raftdeck_jobs::Op::Claim(claim)).in_session(poll.call.session);
        self.proposed.insert(ticket, poll);
        Some((ticket, call))
    }

    /// Puts an applied long poll back in the queue if it got no jobs and has time left. Returns whether it did so.
    pub(super) fn requeue_if_no_jobs(&mut self, ticket: Ticket, reply: &Reply, now_tick: u64) -> bool {
        let Some(poll) = self.proposed.remove(&ticket) else { return false };
        let waits = poll.until_tick > now_tick && *reply == Reply::NO_JOBS;
        if waits {
            self.wait(ticket, poll.call, poll.until_tick);
        }
        waits
    }

    /// Answers the long polls that have timed out. If this node can no longer serve long polls, refuses them instead,
    /// without waiting for their timeout.
    pub(super) fn expire(
        &mut self,
        raft: &Raft,
        index: Index,
        now_tick: u64,
        replies: &mut Vec<(Ticket, Outcome<Reply>)>,
    ) {
        assert_eq!(self.by_deadline.len(), self.waiting.len(), "a long poll would never be answered");
        let refusal = match raft.role() {
            RoleKind::Leader if raft.has_recent_contact() => None,
            RoleKind::Leader => Some(Refused::NoMajority),
            RoleKind::Follower | RoleKind::PreCandidate | RoleKind::Candidate => {
                Some(Refused::NotLeader { leader: raft.leader() })
            }
        };
        let ended = self.by_deadline.iter().take_while(|(until_tick, _)| refusal.is_some() || *until_tick <= now_tick);
        for ticket in ended.take(BATCH_MAX).map(|(_, ticket)| *ticket).collect::<BTreeSet<_>>() {
            self.take(ticket);
            let outcome = match &refusal {
                Some(refused) => Err(refused.clone()),
                None => Ok(Applied { index, reply: Reply::NO_JOBS }),
            };
            replies.push((ticket, outcome));
        }
    }
}
