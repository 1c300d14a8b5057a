//! Packs requests into log entries, and adds the leader's own operations.

use raftdeck_raft::{Index, NodeId, Origin, ProposeError, RoleKind};
use raftdeck_state_machine::{Feature, LogFormat, Operation as _, Service};
use raftdeck_types::{LogTime, ReplicaTime, Stamp};
use raftdeck_users::audit;

use super::{
    Callers, Replica,
    repeats::{Original, Tickets, retryable_session},
};
use crate::group::{
    Call, Command, GroupOp,
    effects::{Effects, Refused},
    input::Ticket,
};

/// Maximum number of calls per entry. Entries are limited because each is sent and stored whole.
pub(crate) const COMMAND_CALLS_MAX: usize = 256;
/// An entry takes no more calls once it has reached this size.
pub(crate) const COMMAND_FULL_BYTES: usize = 64 << 10;

/// An entry that is about to be proposed.
#[derive(Clone, Debug)]
pub(super) struct ProposedEntry {
    pub(super) command: Command,
    pub(super) weight_bytes: usize,
    pub(super) tickets: Tickets,
    /// The long polls among the calls.
    pub(super) polls: Vec<Call>,
}

impl ProposedEntry {
    fn new(stamp_ms: Stamp) -> Self {
        let command = Command { stamp_ms, elapsed_ms: None, calls: Vec::new() };
        Self { command, weight_bytes: 0, tickets: Tickets::default(), polls: Vec::new() }
    }

    /// Adds a call, for which [`ProposedEntry::accepts`] must hold.
    fn add(&mut self, call: Call, ticket: Option<Ticket>) {
        self.weight_bytes += call.op.weight_bytes() + call.audit.as_ref().map_or(0, |note| note.request.len());
        if call.op.as_claim().is_some() {
            self.polls.push(call.clone());
        }
        self.command.calls.push(call);
        self.tickets.originals.push(ticket);
    }

    /// Puts one of the leader's own operations ahead of all calls.
    fn add_first(&mut self, op: GroupOp) {
        self.command.calls.insert(0, Call::of(op));
        self.tickets.originals.insert(0, None);
        for (position, _) in &mut self.tickets.retries {
            *position += 1;
        }
    }

    /// Returns whether `op` may join this entry: the entry is not full, and `op` may follow the calls already in it.
    fn accepts(&self, op: &GroupOp) -> bool {
        let is_full = self.command.calls.len() >= COMMAND_CALLS_MAX || self.weight_bytes >= COMMAND_FULL_BYTES;
        !is_full && self.command.can_append(op)
    }

    fn is_tick(&self) -> bool {
        // A tick is alone in its entry.
        self.command.calls.first().is_some_and(|call| call.op == GroupOp::TICK)
    }
}

/// Adds one of the leader's own operations to the first proposal that can take it. If none can, the next round retries.
fn add_leader_op(proposals: &mut [ProposedEntry], op: GroupOp) {
    if let Some(proposal) = proposals.iter_mut().find(|proposal| proposal.command.can_append(&op)) {
        proposal.add(Call::of(op), None);
    }
}

impl Replica {
    /// Returns whether to propose a tick entry: none is in flight, and a tick would change the state or a state
    /// comparison needs more entries.
    pub(super) fn needs_tick_entry(&mut self, now: ReplicaTime, proposals: &[ProposedEntry]) -> bool {
        self.raft.role() == RoleKind::Leader
            && self.tick_in_flight.is_none()
            && !proposals.iter().any(ProposedEntry::is_tick)
            && self.tick_due_ms().is_some_and(|due_ms| due_ms <= self.stamp_ms(now))
    }

    /// Returns the stamp at which the next tick entry is due.
    pub(super) fn tick_due_ms(&self) -> Option<Stamp> {
        if self.comparison.is_behind(Index(self.machine.applied())) || self.machine.awaits_epoch() {
            return Some(Stamp::ZERO);
        }
        let retention_due_ms = self.retention_due_ms.filter(|due_ms| *due_ms > self.machine.now());
        let due_ms = self.machine.service().next_due_ms().into_iter().chain(retention_due_ms).min()?;
        Some(due_ms.to_stamp(self.machine.stamp_offset_ms()))
    }

    /// Sets the log time by which retention needs another entry. Finished jobs only age through entries.
    pub(crate) fn set_retention_due(&mut self, due_ms: Option<LogTime>) {
        self.retention_due_ms = due_ms;
    }

    /// Proposes to set log time back, if the majority's clocks are behind it.
    pub(super) fn propose_rewind(&mut self, proposals: &mut Vec<ProposedEntry>, now: ReplicaTime) {
        if let Some(offset_ms) = self.log_time.take_rewind(&self.raft, now) {
            self.add_to_proposals(proposals, now, None, Call::of(GroupOp::Rewind(offset_ms)));
        }
    }

    /// Returns the stamp for an entry that is proposed now.
    pub(super) fn stamp_ms(&mut self, now: ReplicaTime) -> Stamp {
        self.log_time.now(self.raft.membership(), now).max(self.machine.stamp_ms())
    }

    /// Adds a call to the last proposal, or to a new proposal if the last one is full or cannot take this call.
    pub(super) fn add_to_proposals(
        &mut self,
        proposals: &mut Vec<ProposedEntry>,
        now: ReplicaTime,
        ticket: Option<Ticket>,
        call: Call,
    ) {
        if proposals.last().is_none_or(|last| !last.accepts(&call.op)) {
            proposals.push(ProposedEntry::new(self.stamp_ms(now)));
        }
        if let Some(session) = retryable_session(&call) {
            self.originals.insert(session, Original::Proposed);
        }
        proposals.last_mut().expect("there is one now").add(call, ticket);
    }

    /// Proposes the audit log entry for a membership change that was appended in this round.
    pub(super) fn propose_change_audit(&mut self, proposals: &mut Vec<ProposedEntry>, now: ReplicaTime) {
        if let Some(note) = self.changes.take_audit_note() {
            let record = GroupOp::Record(Box::new((*note, audit::Outcome::Done(String::new()))));
            self.add_to_proposals(proposals, now, None, Call::of(record));
        }
    }

    /// Sets the nodes of the cluster. All of them must be able to read a log format before we use it.
    pub(in crate::group) fn set_cluster(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.formats.nodes = nodes.collect();
    }

    /// Records the log's *origin*, a unique id of its bootstrap, along with the first client operation.
    fn add_origin(&self, proposals: &mut [ProposedEntry]) {
        let origin = self.raft.origin();
        if origin.is_recorded() {
            return;
        }
        let stamp_ms = proposals[0].command.stamp_ms;
        add_leader_op(
            proposals,
            raftdeck_placement::Op::Found(Origin::new(origin.generation, stamp_ms.0, self.raft.id())).into(),
        );
    }

    /// Sets the operations, derived from the cluster files, that the next entry should carry.
    pub(crate) fn set_agreement(&mut self, ops: Vec<raftdeck_placement::Op>) {
        self.agreement = ops.into_iter().map(GroupOp::from).collect();
    }

    /// Returns the operation that raises the log to the newest format that all nodes can read, unless the log has it.
    fn upgrade(&self) -> Option<GroupOp> {
        let all_read_newest = self.support(LogFormat::NEWEST).is_all();
        let format = if all_read_newest { LogFormat::NEWEST } else { LogFormat::FLOOR };
        (self.machine.format() < format).then_some(GroupOp::Upgrade(format))
    }

    /// Puts a pending upgrade ahead of the calls, so that none of them is applied by the rules of an older format. Only
    /// a tick or the opening of a session can precede the upgrade, because they share no entry. Every format has both.
    fn add_upgrade(&self, proposals: &mut [ProposedEntry]) {
        if let Some(upgrade) = self.upgrade()
            && let Some(proposal) = proposals.iter_mut().find(|proposal| proposal.command.can_append(&upgrade))
        {
            proposal.add_first(upgrade);
        }
    }

    /// Adds the agreed settings to the proposals. Operations that fit in no proposal wait for a later round.
    fn add_settings(&mut self, proposals: &mut [ProposedEntry]) {
        let fits = |op: &mut GroupOp| proposals.iter().any(|proposal| proposal.command.can_append(op));
        for op in Vec::from_iter(self.agreement.extract_if(.., fits)) {
            add_leader_op(proposals, op);
        }
    }

    /// Starts an entry for a new format or new settings if no client request provides one. A log that has never been
    /// used waits for its first client instead.
    pub(super) fn propose_if_idle(&mut self, proposals: &mut Vec<ProposedEntry>, now: ReplicaTime) {
        let is_idle = proposals.is_empty() && self.raft.log().last().0 == Index(self.machine.applied());
        if self.raft.role() != RoleKind::Leader || !is_idle || (self.agreement.is_empty() && self.upgrade().is_none()) {
            return;
        }
        let state = self.machine.service();
        let was_used = self.machine.format().has(Feature::StoredConfig)
            || state.jobs.total_counts().total() > 0
            || state.keys.change_count() > 0
            || state.placement.table().is_some()
            || state.placement.followed().is_some();
        if was_used {
            proposals.push(ProposedEntry::new(self.stamp_ms(now)));
        }
    }

    /// Puts the length of the leaderless period before the first proposals of a term, to extend key leases.
    fn add_outage(&mut self, proposals: &mut Vec<ProposedEntry>, now: ReplicaTime) {
        if self.raft.role() != RoleKind::Leader {
            return;
        }
        // We don't know the length of a tick here, so we derive it from the time and the ticks since the replica
        // started.
        let term = self.raft.term();
        let election_ms = self.election_ticks * (now - ReplicaTime::ZERO) / self.ticks.max(1);
        self.outage.record_leading(term, now, election_ms);
        if let Some(first) = proposals.first()
            && let Some(ms) = self.outage.end(term, now, election_ms)
            && self.machine.service().keys.lease_count() > 0
        {
            let op = raftdeck_keys::Op::Outage { ms }.sent_by(&raftdeck_keys::Sender::Node);
            let mut proposal = ProposedEntry::new(first.command.stamp_ms);
            proposal.add(Call::of(op), None);
            proposals.insert(0, proposal);
        }
    }

    /// Adds the leader's own operations to the proposals, and appends them to the log. If the core refuses them,
    /// refuses all their requests.
    pub(super) fn propose(&mut self, mut proposals: Vec<ProposedEntry>, now: ReplicaTime, effects: &mut Effects) {
        self.add_outage(&mut proposals, now);
        let Some(stamp_ms) = proposals.last().map(|last| last.command.stamp_ms) else { return };
        self.add_upgrade(&mut proposals);
        self.add_origin(&mut proposals);
        self.add_settings(&mut proposals);
        // If no command in the log has an elapsed time yet, pass no term, so that this one gets it.
        let term = self.machine.format().has(Feature::SteadyTime).then(|| self.raft.term());
        self.log_time.add_elapsed(proposals.iter_mut().map(|p| &mut p.command), term, now);
        let refused = match self.raft.propose(proposals.iter().map(|p| p.command.encode()).collect()) {
            Ok((term, first)) => {
                self.log_time.proposed(term, stamp_ms, now);
                // Record what each new entry contains, and who is waiting for it.
                for (index, proposal) in (first.0..).map(Index).zip(proposals) {
                    if proposal.is_tick() {
                        self.tick_in_flight = Some(index);
                    }
                    let ProposedEntry { command, tickets, polls, .. } = proposal;
                    for session in command.calls.iter().filter_map(retryable_session) {
                        self.originals.insert(session, Original::Logged(index));
                    }
                    if tickets.originals.iter().any(Option::is_some) {
                        self.waiting.insert((index, term), Callers { tickets, since_tick: self.ticks });
                    }
                    if !polls.is_empty() {
                        self.long_polls.add_in_flight(index, polls);
                    }
                }
                return;
            }
            Err(ProposeError::NotLeader { leader }) => Refused::NotLeader { leader },
            Err(ProposeError::TooManyUncommitted { limit_bytes }) => Refused::Overloaded { limit_bytes },
            Err(ProposeError::Transferring { target }) => Refused::Transferring { target },
        };
        for proposal in proposals {
            self.forget_originals(&proposal.command);
            self.refuse(proposal.tickets.into_all(), &refused, effects);
        }
    }
}
