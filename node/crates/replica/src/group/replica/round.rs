//! Runs a *round* of the replica: passes a batch of inputs to the consensus core, proposes the requests among them, and
//! collects the effects.

use raftdeck_raft::{Body, Entry, EntryKind, Envelope, Index, MessageRefusal, RoleKind, StateHash};
use raftdeck_state_machine::Operation as _;
use raftdeck_types::{Millis, ReplicaTime};

use super::Replica;
use crate::group::{
    Call, Command, GroupOp, bootstrap,
    effects::{Effects, Refused},
    input::{Input, Ticket, Waiting},
    lag::Heard,
};

impl Replica {
    /// Handles a batch of inputs and returns their combined effects.
    ///
    /// `now` is the monotonic time since the replica was created.
    pub fn handle(&mut self, now: ReplicaTime, inputs: impl IntoIterator<Item = Input>) -> Effects {
        self.handle_for(now, inputs, |_| false)
    }

    /// Like [`Replica::handle`], but drops a long poll without an answer if `is_gone` says that its client has left.
    pub fn handle_for(
        &mut self,
        now: ReplicaTime,
        inputs: impl IntoIterator<Item = Input>,
        mut is_gone: impl FnMut(Ticket) -> bool,
    ) -> Effects {
        let mut effects = Effects::default();
        let mut proposals = Vec::new();
        let stamp_ms = self.machine.stamp_ms();
        // Feed the inputs to the core. Requests are only collected in `proposals`, so that they can share entries.
        for input in inputs {
            match input {
                Input::Clock(node, unix_ms) => self.log_time.record_reading(node, unix_ms, now),
                Input::DiskSpace(node, low) => self.disk_spaces.record(node, low),
                Input::CertificateExpired(node, true) => _ = self.expired_certificates.insert(node),
                Input::CertificateExpired(node, false) => _ = self.expired_certificates.remove(&node),
                Input::SkippedTicks(count) => self.skip_ticks(count, &mut is_gone),
                Input::Tick => {
                    self.ticks += 1;
                    self.compare_clocks(now);
                    self.raft.tick();
                    self.progress.tick(&self.raft, now);
                    self.lag.update_followers(&self.raft, &self.progress);
                    self.lag.update_own(&self.raft, &self.progress);
                    // Adding up the memory of all tables would be most of the cost of a tick.
                    if self.compaction.excess_bytes(&self.raft) > 0 || self.raft.log().archive().count() > 0 {
                        let free_bytes = self.free_bytes();
                        self.compaction.trim_excess(&mut self.raft, free_bytes);
                    }
                    self.comparison.tick(self.ticks, &mut self.raft, &self.machine);
                    // A former leader gives up on requests that have waited too long. If it was deposed, it soon gives
                    // up on all of them.
                    let ticks = self.ticks;
                    let limit = self.unknown_after_ticks;
                    let is_deposed = self.give_up_at_tick.take_if(|tick| *tick <= ticks).is_some();
                    self.give_up_waiting(|since_tick| is_deposed || ticks - since_tick > limit, &mut effects);
                    let applied = Index(self.machine.applied());
                    self.long_polls.sweep(1, &mut is_gone);
                    self.long_polls.expire(&self.raft, applied, self.ticks, &mut effects.replies);
                    self.propose_rewind(&mut proposals, now);
                    if self.needs_tick_entry(now, &proposals) {
                        self.add_to_proposals(&mut proposals, now, None, Call::of(GroupOp::TICK));
                    }
                    self.propose_if_idle(&mut proposals, now);
                }
                Input::Message(envelope) => self.receive(envelope, now, &mut effects),
                Input::Persisted(seq) => {
                    self.durable = self.durable.max(seq);
                    self.raft.persisted(seq);
                }
                Input::Connected(peer) => self.raft.announce_generation(peer),
                Input::Remind(peer) => self.raft.remind(peer),
                Input::RolledBack => self.raft.node_was_rolled_back(),
                Input::LinkLost(peer) => self.raft.link_lost(peer),
                Input::PeerGone(peer) => {
                    self.log_time.forget(|node| node == peer);
                    self.raft.peer_gone(peer);
                }
                Input::Campaign(late) => self.raft.campaign(|voter| late.contains(voter)),
                Input::Slept => {
                    self.log_time.forget(|_| true);
                    self.raft.resumed_after_pause();
                    self.lag.update_own(&self.raft, &self.progress);
                }
                Input::Read(ticket) => self.reads.begin(&mut self.raft, ticket, &mut effects.answers),
                Input::Transfer(ticket, target) => {
                    self.changes.transfer(&mut self.raft, ticket, target, &mut effects.answers);
                }
                Input::Change(ticket, change) => {
                    let waiting = Waiting { ticket, since_tick: self.ticks };
                    self.changes.begin(&mut self.raft, waiting, change, &mut effects.answers);
                }
                Input::GuardedChange(ticket, change, mode) => {
                    let waiting = Waiting { ticket, since_tick: self.ticks };
                    if let Err(refused) = self.quorum_guard.hold(&mut self.raft, waiting, change, mode, now) {
                        effects.answers.push((ticket, Err(refused)));
                    }
                }
                Input::StatePersisted(index) => {
                    let free_bytes = self.free_bytes();
                    self.compaction.state_persisted(&mut self.raft, index, free_bytes);
                }
                Input::Compact(ticket) => {
                    self.compaction.compact_now(&mut self.raft, ticket, &mut effects.answers);
                }
                Input::ArchiveLost(last) => self.raft.archive_after(last),
                Input::PreferSnapshot => self.raft.prefer_snapshot(),
                Input::SnapshotTaken(meta) => self.raft.snapshot_taken(meta),
                Input::SnapshotLost(id) => self.raft.snapshot_lost(id),
                Input::ChunkRead(to, chunk) => self.raft.chunk_read(to, chunk),
                Input::ChunkStored(id, bytes) => self.raft.chunk_stored(id, bytes),
                Input::SnapshotInstalled(meta, machine) => {
                    self.log_time.received(now);
                    self.snapshot_installed(meta, *machine, &mut effects);
                }
                Input::SnapshotRefused(id) => self.raft.snapshot_refused(id),
                Input::Request(ticket, call) => self.request(ticket, call, 0, &mut proposals, now, &mut effects),
                Input::Wait(ticket, call, ticks) => {
                    // A long poll replaces any earlier long poll of its session.
                    if let Some(session) = call.session {
                        for earlier in self.long_polls.remove(session) {
                            effects.replies.push((earlier, Err(Refused::Unknown)));
                        }
                        // A client that is stopping repeats its call with the shortest wait.
                        if ticks <= 1 {
                            self.long_polls.expire_proposed(session);
                        }
                    }
                    self.request(ticket, call, ticks, &mut proposals, now, &mut effects);
                }
            }
        }
        // If we led before a rollback, other entries may commit with the index and term of our pending ones.
        if self.raft.is_rolled_back() {
            self.give_up_waiting(|_| true, &mut effects);
        }
        // Add the work that was waiting for this round: guarded membership changes, and long polls that can get a job.
        self.quorum_guard.decide(&mut self.raft, &self.progress, &mut self.changes, now, &mut effects.answers);
        self.propose_change_audit(&mut proposals, now);
        self.share_jobs(&mut proposals, now);
        let ahead = proposals.iter().flat_map(|proposal| &proposal.command.calls).map(|call| &call.op);
        let woken = self.long_polls.wake(self.machine.service(), &ahead, &mut is_gone);
        for (ticket, call) in woken {
            self.add_to_proposals(&mut proposals, now, Some(ticket), call);
        }
        // Append the proposals, then apply whatever has been committed.
        self.propose(proposals, now, &mut effects);
        self.execute(&mut effects);
        self.lag.update_own(&self.raft, &self.progress);
        self.log_time.set_offset(self.machine.stamp_offset_ms());
        if self.machine.stamp_ms() != stamp_ms {
            self.log_time.applied(self.machine.stamp_ms(), self.raft.role() == RoleKind::Leader, now);
        }
        effects
    }

    /// Advances the timers by `count` ticks, without doing the work that is due. The next regular tick does that.
    fn skip_ticks(&mut self, count: u64, is_gone: &mut impl FnMut(Ticket) -> bool) {
        self.log_time.count_ticks(count);
        self.progress.count_ticks(count);
        self.long_polls.sweep(count, is_gone);
        for _ in 0..count {
            self.ticks += 1;
            self.raft.tick();
            self.comparison.tick(self.ticks, &mut self.raft, &self.machine);
        }
    }

    /// Returns the number of ticks until a request or the state machine needs a tick, or `None` if neither has a
    /// deadline. The core's timers are not included.
    #[must_use]
    pub fn ticks_until_due(&self, now: ReplicaTime, tick_ms: Millis) -> Option<u64> {
        if self.raft.role() != RoleKind::Leader {
            // A former leader gives up its requests at a tick.
            return (self.unanswered() > 0).then_some(1);
        }
        if self.log_time.is_own_clock_suspect() {
            return Some(1); // This leader may have to hand over.
        }
        let long_poll_ticks = self.long_polls.first_deadline().map(|tick| tick.saturating_sub(self.ticks));
        let stamp_ms = self.log_time.estimate(now);
        let machine_ticks = self.tick_due_ms().map(|due_ms| (due_ms - stamp_ms).div_ceil(tick_ms));
        long_poll_ticks.into_iter().chain(machine_ticks).min()
    }

    /// Whether this release can apply an entry.
    #[must_use]
    pub fn can_read(entry: &Entry) -> bool {
        match &entry.kind {
            EntryKind::Command(bytes) => Command::decode(bytes).is_ok(),
            EntryKind::Noop | EntryKind::Membership(_) => true,
        }
    }

    /// Passes a message to the core, unless it contains an entry that this release cannot read. The node would be stuck
    /// once such an entry is committed.
    fn receive(&mut self, envelope: Envelope, now: ReplicaTime, effects: &mut Effects) {
        let entries = if let Body::Append(append) = &envelope.body { &append.entries[..] } else { &[] };
        if entries.iter().any(|entry| matches!(entry.kind, EntryKind::Command(_))) {
            self.log_time.received(now);
        }
        if let Some(entry) = entries.iter().find(|entry| !self.checked.check(entry)) {
            return self.raft.refuse(envelope.from, envelope.id, MessageRefusal::Unreadable(entry.index));
        }
        if bootstrap::is_forbidden_first_election(self.group, &self.raft, &envelope) {
            return;
        }
        // Only compare states with a sender whose log descends from the same bootstrap (*origin*) or from a later
        // recovery. No other sender can make us discard our state.
        let own = self.raft.origin();
        let is_related = envelope.origin == own || envelope.origin.generation > own.generation;
        let sender = (envelope.from, envelope.storage);
        let state = if is_related { state_hash_in(&envelope.body) } else { None };
        let heard = Heard::of(&envelope.body);
        let term = envelope.term;
        self.raft.receive(envelope);
        if let Some(heard) = heard
            && self.raft.leader() == Some(sender.0)
        {
            self.outage.record_leader_contact(now);
            if term == self.raft.term() {
                self.lag.hear_leader(heard, self.ticks);
            }
        }
        if let Some(hash) = state
            && self.comparison.hash_received(sender, hash, &mut self.raft, &self.machine)
        {
            effects.diverged = Some(hash.index);
        }
    }

    /// Lets another node lead if this node's clock is off.
    fn compare_clocks(&mut self, now: ReplicaTime) {
        self.log_time.count_ticks(1);
        self.log_time.compare(&self.raft, self.lag.is_behind(&self.raft, self.raft.id()), now);
        self.raft.let_others_campaign(self.log_time.should_delay_campaign());
        if let Some(successor) = self.log_time.successor(&self.raft, now) {
            self.changes.hand_over(&mut self.raft, successor);
        }
    }
}

/// Returns the sender's state hash, if the message carries one.
fn state_hash_in(body: &Body) -> Option<StateHash> {
    match body {
        Body::Heartbeat { state, .. } | Body::HeartbeatReply { state, .. } => *state,
        _ => None,
    }
}
