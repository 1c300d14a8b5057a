//! How requests become log entries: which of them need none, which share one, and what the leader adds.

use raftdeck_machine::{Admission, Call, Command, Feature, LogFormat, Operation as _, Service, SessionCall};
use raftdeck_raft::{Index, NodeId, Origin, ProposeError, RoleKind};

use super::{Callers, Replica};
use crate::group::{
    effects::{Applied, Effects, Outcome, Refused},
    founding::Founded,
    input::Ticket,
};

/// Most calls that share an entry, and the bytes after which it takes no more. An entry is sent and stored whole.
pub(crate) const COMMAND_CALLS_MAX: usize = 256;
/// See [`COMMAND_CALLS_MAX`].
pub(crate) const COMMAND_FULL_BYTES: usize = 64 << 10;

/// An entry that is about to be proposed.
#[derive(Clone, Debug)]
pub(super) struct Proposal<S: Service> {
    pub(super) command: Command<S::Op>,
    weight_bytes: usize,
    /// The request that waits for each call.
    tickets: Vec<Option<Ticket>>,
    /// The long polls among the calls.
    polls: Vec<Call<S::Op>>,
}

impl<S: Service> Proposal<S> {
    fn new(stamp_ms: u64) -> Self {
        let command = Command { stamp_ms, elapsed_ms: None, calls: Vec::new() };
        Self { command, weight_bytes: 0, tickets: Vec::new(), polls: Vec::new() }
    }

    /// Adds a call, for which [`Proposal::takes`] must hold.
    fn add(&mut self, call: Call<S::Op>, ticket: Option<Ticket>) {
        self.weight_bytes += call.op.weight_bytes();
        if S::nothing(&call.op).is_some() {
            self.polls.push(call.clone());
        }
        self.command.calls.push(call);
        self.tickets.push(ticket);
    }

    fn takes(&self, op: &S::Op) -> bool {
        let is_full = self.tickets.len() >= COMMAND_CALLS_MAX || self.weight_bytes >= COMMAND_FULL_BYTES;
        !is_full && self.command.takes(op)
    }

    fn is_tick(&self) -> bool {
        // A tick is alone in its entry.
        self.command.calls.first().is_some_and(|call| call.op == S::Op::TICK)
    }
}

/// Adds an operation of the leader to the first proposal that may contain it. Without one, the next round tries again.
fn add_unasked<S: Service>(proposals: &mut [Proposal<S>], op: S::Op) {
    if let Some(proposal) = proposals.iter_mut().find(|proposal| proposal.command.takes(&op)) {
        proposal.add(Call { op, session: None }, None);
    }
}

impl<S: Founded> Replica<S> {
    /// Answers a request that needs no log entry: a long poll for which there is nothing, a request beyond a limit of
    /// the service, and every request to a leader that hears no majority. Such a leader may have been replaced. If it
    /// answered "no jobs", the worker would keep asking it and never find the new leader.
    pub(super) fn answer_without_log(
        &self,
        op: &S::Op,
        call: Option<SessionCall>,
        proposals: &[Proposal<S>],
    ) -> Option<Outcome<S::Reply>> {
        if self.raft.role() != RoleKind::Leader {
            return None;
        }
        if !self.raft.in_touch() {
            return Some(Err(Refused::NoMajority));
        }
        if call.is_some_and(|call| !self.machine.is_new_call(call)) {
            return None; // It ran before: applying it again returns its first answer.
        }
        if let Some(refused) = self.disk_spaces.refusal(&self.raft, op.free_space_percent()) {
            return Some(Err(refused));
        }
        if let Some(used) = self.lacks_memory(op, || proposals.iter().map(|p| p.weight_bytes as u64).sum()) {
            return Some(Err(Refused::NoMemory(used)));
        }
        let proposed = proposals.iter().flat_map(|proposal| &proposal.polls);
        let in_flight = || self.long_polls.in_flight().chain(proposed.clone());
        match self.machine.service().admit(op, in_flight().map(|poll| &poll.op)) {
            Admission::Propose => None,
            Admission::Full(why) => Some(Err(Refused::Full(why))),
            Admission::Nothing if call.is_some_and(|call| self.may_be_in_flight(call, in_flight())) => None,
            Admission::Nothing => {
                let index = Index(self.machine.applied());
                S::nothing(op).map(|reply| Ok(Applied { index, reply }))
            }
        }
    }

    /// Whether this long poll may already be in the log and not applied yet. It may then still get something, and must
    /// not be answered with nothing. A leader knows all long polls of its own term; of earlier terms it knows only that
    /// they are applied once an entry of its own is.
    fn may_be_in_flight<'a>(&self, call: SessionCall, mut in_flight: impl Iterator<Item = &'a Call<S::Op>>) -> bool {
        self.raft.log().term_at(Index(self.machine.applied())) != Some(self.raft.term())
            || in_flight.any(|poll| poll.session == Some(call))
    }

    /// Whether to propose a tick: it would change something, or a comparison needs more entries, and none is in flight.
    pub(super) fn time_matters(&mut self, now_ms: u64, proposals: &[Proposal<S>]) -> bool {
        self.raft.role() == RoleKind::Leader
            && self.tick_in_flight.is_none()
            && !proposals.iter().any(Proposal::is_tick)
            && (self.comparison.is_behind(Index(self.machine.applied()))
                || self.machine.service().next_due_ms().is_some_and(|due_ms| due_ms <= self.stamp_ms(now_ms)))
    }

    /// The time stamp of an entry that is proposed now.
    fn stamp_ms(&mut self, now_ms: u64) -> u64 {
        self.log_time.now(self.raft.membership(), now_ms).max(self.machine.now_ms())
    }

    /// Adds a call to the last proposal, or to a new one if the last is full or must not contain it.
    pub(super) fn join(
        &mut self,
        proposals: &mut Vec<Proposal<S>>,
        now_ms: u64,
        ticket: Option<Ticket>,
        op: S::Op,
        session: Option<SessionCall>,
    ) {
        if proposals.last().is_none_or(|last| !last.takes(&op)) {
            proposals.push(Proposal::new(self.stamp_ms(now_ms)));
        }
        proposals.last_mut().expect("there is one now").add(Call { op, session }, ticket);
    }

    /// A node for which the log must not get entries of format 4 that no operator has asked for. Until the log has one, a node
    /// that was not heard yet counts as older.
    #[must_use]
    pub fn awaited_upgrade(&self) -> Option<NodeId> {
        if self.raft.origin().is_recorded() || self.machine.format().has(Feature::SteadyTime) {
            self.older_member(Feature::SteadyTime.since())
        } else {
            self.formats.unconfirmed(&self.raft, Feature::SteadyTime.since())
        }
    }

    /// A node that may be unable to read an entry of this format. There is none once the log has reached the format.
    #[must_use]
    pub fn unconfirmed_reader(&self, format: LogFormat) -> Option<NodeId> {
        if self.machine.format() >= format { None } else { self.formats.unconfirmed(&self.raft, format) }
    }

    /// Whether operations can carry their entries for the audit log. Only a leader knows that before the log has the format.
    #[must_use]
    pub fn replicates_audit(&self) -> bool {
        self.machine.format().has(Feature::Audit)
            || (self.raft.role() == RoleKind::Leader && self.unconfirmed_reader(Feature::Audit.since()).is_none())
    }

    pub(in crate::group) fn set_cluster(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.formats.nodes = nodes.collect();
    }

    /// Records the origin of the log with the first operation of a client, as soon as all members can read that.
    fn add_origin(&self, proposals: &mut [Proposal<S>]) {
        let origin = self.raft.origin();
        if origin.is_recorded() || self.awaited_upgrade().is_some() {
            return;
        }
        let stamp_ms = proposals[0].command.stamp_ms;
        if let Some(op) = S::record_origin(Origin::new(origin.generation, stamp_ms, self.raft.id())) {
            add_unasked(proposals, op);
        }
    }

    /// Raises the format of the log with the next operation of a client, as soon as all nodes have said that they read it.
    fn add_format(&self, proposals: &mut [Proposal<S>]) {
        if self.machine.format() < LogFormat::NEWEST
            && self.formats.unconfirmed(&self.raft, LogFormat::NEWEST).is_none()
            && let Some(op) = S::record_format(LogFormat::NEWEST)
        {
            add_unasked(proposals, op);
        }
    }

    /// Begins the first proposals of a term with the time for which there was no leader.
    fn add_outage(&mut self, proposals: &mut Vec<Proposal<S>>, now_ms: u64) {
        if self.raft.role() != RoleKind::Leader {
            return;
        }
        let (term, election_ms) = (self.raft.term(), self.election_ticks * now_ms / self.ticks.max(1));
        self.outage.leads(term, now_ms, election_ms);
        if let Some(first) = proposals.first()
            && let Some(ms) = self.outage.end(term, now_ms, election_ms).filter(|_| self.awaited_upgrade().is_none())
            && let Some(op) = self.machine.service().record_outage(ms)
        {
            let mut proposal = Proposal::new(first.command.stamp_ms);
            proposal.add(Call { op, session: None }, None);
            proposals.insert(0, proposal);
        }
    }

    pub(super) fn propose(&mut self, mut proposals: Vec<Proposal<S>>, now_ms: u64, effects: &mut Effects<S>) {
        self.add_outage(&mut proposals, now_ms);
        let Some(stamp_ms) = proposals.last().map(|last| last.command.stamp_ms) else { return };
        self.add_origin(&mut proposals);
        self.add_format(&mut proposals);
        if self.awaited_upgrade().is_none() {
            // If the log has no such command yet, this is the first.
            let term = self.machine.format().has(Feature::SteadyTime).then(|| self.raft.term());
            self.log_time.add_elapsed(proposals.iter_mut().map(|p| &mut p.command), term, now_ms);
        }
        let refused = match self.raft.propose(proposals.iter().map(|p| p.command.encode()).collect()) {
            Ok((term, first)) => {
                self.log_time.proposed(term, stamp_ms, now_ms);
                for (index, proposal) in (first.0..).map(Index).zip(proposals) {
                    if proposal.is_tick() {
                        self.tick_in_flight = Some(index);
                    }
                    let Proposal { tickets, polls, .. } = proposal;
                    if tickets.iter().any(Option::is_some) {
                        self.waiting.insert((index, term), Callers { tickets, since_tick: self.ticks });
                    }
                    if !polls.is_empty() {
                        self.long_polls.entered(index, polls);
                    }
                }
                return;
            }
            Err(ProposeError::NotLeader { leader }) => Refused::NotLeader { leader },
            Err(ProposeError::TooManyUncommitted { limit_bytes }) => Refused::Overloaded { limit_bytes },
            Err(ProposeError::Transferring { target }) => Refused::Transferring { target },
        };
        self.refuse(proposals.into_iter().flat_map(|p| p.tickets), &refused, effects);
    }
}
