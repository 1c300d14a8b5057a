//! A replica combines one group's consensus core with the state machine that applies its log.
//!
//! Like the core, a replica does no I/O. [`Replica::handle`] takes the inputs since the last call, and returns what to
//! write, send and answer. Only the [scheduler](crate::scheduler) touches the replica, so there are no locks.
//!
//! Each call of [`Replica::handle`] is a *round*. `admission` decides which requests enter the log, and `proposals`
//! packs them into entries.
//!
//! Invariants:
//! - a message that promises durability is only sent once the write it depends on is durable;
//! - a request is answered when its entry is applied. It is refused as *not done* only when another leader's entry is
//!   applied at its index. If a former leader learns neither soon, the outcome is unknown;
//! - the state machine only learns the time from the leader's stamps (`log_time`);
//! - the state database only receives states that the local log on disk can reproduce. While the database is behind, we
//!   only apply entries that are on the local disk. Otherwise a node that never catches up would never write its state;
//! - state database writes are bounded in size. Once the changes in memory reach the bound, the next entry waits.

mod admission;
mod checked;
mod proposals;
mod repeats;
mod sharing;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftdeck_raft::{
    Body, Cause, Config, Entry, EntryKind, Envelope, GroupId, Index, LogStart, MessageRefusal, NodeId, Observation,
    Observed, Raft, Restart, RoleKind, SnapshotMeta, StateHash, Term, WriteSeq,
};
use raftdeck_state_machine::{Answer, Feature, LogFormat, Operation as _, Service, SessionCall};

pub use self::admission::Prediction;
pub(crate) use self::proposals::{COMMAND_CALLS_MAX, COMMAND_FULL_BYTES};
use super::{
    Call, Changes, Command, Guard, Machine, Op, Reply, bootstrap,
    compaction::{LogCompaction, LogHold},
    comparison::Comparison,
    disk_space::DiskSpaces,
    effects::{Applied, Details, Effects, Event, Refused},
    formats::{Formats, Support},
    input::{Input, Ticket, Waiting},
    log_time::LogTime,
    long_poll::LongPolls,
    membership,
    memory::{MemoryLimits, MemoryUse, OVERHEAD_SHARE},
    outage::Outage,
    progress::StallDetector,
    quorum_guard::QuorumGuard,
    reads::Reads,
    recovery::without_superseded_vote,
};

/// Maximum decompressed payload bytes to apply per step. Digesting a request decompresses its payloads, so even a small
/// entry can be expensive.
const STEP_EXPANDED_BYTES_MAX: usize = 16 << 20;

/// Messages that may be sent once write `after` is on disk.
#[derive(Clone, Debug)]
struct AwaitingFsync {
    after: WriteSeq,
    messages: Vec<Envelope>,
}

/// The requests that wait for an entry.
#[derive(Clone, Debug)]
struct Callers {
    tickets: repeats::Tickets,
    since_tick: u64,
}

/// The consensus core and the state machine of one group. See the module documentation.
#[derive(Clone, Debug)]
pub struct Replica {
    group: GroupId,
    raft: Raft,
    machine: Machine,
    /// Requests that wait for their entry to be applied. There may be several at one index, from different terms: a
    /// leader may lose leadership and the end of its log, and be elected again.
    waiting: BTreeMap<(Index, Term), Callers>,
    /// Where to find the calls that we have admitted but not yet applied, so that retries can share their outcome.
    originals: BTreeMap<SessionCall, repeats::Original>,
    checked: checked::CheckedCommands,
    /// Committed entries that are not applied yet, for example because the last call used up its share of work.
    unapplied: VecDeque<Entry>,
    /// The row ids of the key values that must be loaded before the first unapplied entry can be applied.
    awaited: Vec<u64>,
    /// The bytes of the entries that were applied since the state database last took the changes.
    unwritten_entry_bytes: usize,
    /// False after the state database has failed a write or a load.
    is_state_usable: bool,
    /// The state that a snapshot or another replica has replaced.
    replaced: Option<Box<Machine>>,
    /// Messages that wait for a log write to become durable.
    held: VecDeque<AwaitingFsync>,
    durable: WriteSeq,
    log_time: LogTime,
    /// A tick entry of this leader that is not applied yet.
    tick_in_flight: Option<Index>,
    ticks: u64,
    /// Ticks after losing leadership until pending requests are answered with [`Refused::Unknown`].
    unknown_after_ticks: u64,
    /// The longest election timeout.
    election_ticks: u64,
    /// Like `unknown_after_ticks`, for a deposed leader. It is short because the next leader may not reach this node,
    /// and callers should retry there.
    deposed_after_ticks: u64,
    /// The tick at which this deposed leader gives up on its pending requests.
    give_up_at_tick: Option<u64>,
    /// The term in which this node led at the end of the last round.
    led_in: Option<Term>,
    /// Until this tick, a loss of leadership counts as a completed transfer.
    handing_over_until_tick: u64,
    outage: Outage,
    progress: StallDetector,
    reads: Reads,
    changes: membership::Changes,
    quorum_guard: QuorumGuard,
    long_polls: LongPolls,
    arrivals: sharing::Arrivals,
    compaction: LogCompaction,
    comparison: Comparison,
    disk_spaces: DiskSpaces,
    formats: Formats,
    memory_limits: MemoryLimits,
    guard: Guard,
    /// Settings that the cluster files agree on, waiting to be added to the next entry.
    agreement: Vec<Op>,
    /// See [`Replica::let_commits_of_jobs_wait`].
    commits_of_jobs_wait: bool,
}

impl Replica {
    /// Creates a replica from the state found on disk. `machine` must have applied the log up to `found.applied`.
    #[must_use]
    pub fn new(group: GroupId, config: Config, found: Restart, machine: Machine, compaction: LogCompaction) -> Self {
        assert_eq!(found.applied, Index(machine.applied()), "core and machine start at different indexes");
        let election_ticks = u64::from(config.election_ticks_max);
        let unknown_after_ticks = 4 * election_ticks;
        let deposed_after_ticks = u64::from(config.heartbeat_ticks);
        let disk_spaces = DiskSpaces::new(config.election_ticks_max);
        let log_time = LogTime::new(machine.now_ms(), config.election_ticks_max);
        let mut raft = Raft::new(config, found);
        raft.set_origin(machine.service().placement.origin());
        Replica {
            group,
            raft,
            machine,
            waiting: BTreeMap::new(),
            originals: BTreeMap::new(),
            checked: checked::CheckedCommands::default(),
            unapplied: VecDeque::new(),
            awaited: Vec::new(),
            unwritten_entry_bytes: 0,
            is_state_usable: true,
            replaced: None,
            held: VecDeque::new(),
            durable: WriteSeq(0),
            log_time,
            tick_in_flight: None,
            ticks: 0,
            unknown_after_ticks,
            election_ticks,
            deposed_after_ticks,
            give_up_at_tick: None,
            led_in: None,
            handing_over_until_tick: 0,
            outage: Outage::default(),
            progress: StallDetector::new(election_ticks),
            reads: Reads::default(),
            changes: membership::Changes::default(),
            quorum_guard: QuorumGuard::default(),
            long_polls: LongPolls::default(),
            arrivals: sharing::Arrivals::default(),
            compaction,
            comparison: Comparison::default(),
            disk_spaces,
            formats: Formats::default(),
            memory_limits: MemoryLimits::default(),
            guard: Guard::default(),
            agreement: Vec::new(),
            commits_of_jobs_wait: false,
        }
    }

    /// Takes over from the replica that this one replaces, keeping what the peers have reported.
    pub fn take_over_from(&mut self, old: &mut Self) {
        std::mem::swap(&mut self.formats, &mut old.formats);
        std::mem::swap(&mut self.memory_limits, &mut old.memory_limits);
        std::mem::swap(&mut self.disk_spaces, &mut old.disk_spaces);
        self.replaced = Some(Box::new(std::mem::take(&mut old.machine)));
    }

    /// Returns the newest format that a peer can read. Until the peer connects, we assume the oldest format.
    #[must_use]
    pub fn format_of(&self, peer: NodeId) -> LogFormat {
        self.formats.peer_format(peer).unwrap_or_default()
    }

    #[must_use]
    pub fn progress(&self) -> &StallDetector {
        &self.progress
    }

    /// Lets followers learn of a commit with the next append or heartbeat, if the entry only changes jobs. Only the
    /// leader answers requests for jobs. Other commits cannot wait, because followers serve watches and key reads, and
    /// check users' permissions.
    pub(crate) fn let_commits_of_jobs_wait(&mut self) {
        self.commits_of_jobs_wait = true;
    }

    /// Sets which entries the log keeps for followers.
    pub fn keep_log(&mut self, hold: LogHold) {
        self.compaction.hold = hold;
    }

    /// Records the newest format of log entries that a peer reads.
    pub fn peer_reads(&mut self, peer: NodeId, format: LogFormat) {
        self.formats.record(peer, format);
    }

    /// Records how much memory a node (possibly this one) has for this group's state.
    pub fn set_memory_limit(&mut self, node: NodeId, bytes: u64) {
        self.memory_limits.set(node, bytes);
    }

    #[must_use]
    pub fn memory_use(&self) -> MemoryUse {
        let (limit, node) = self.memory_limits.smallest(&self.raft);
        let bytes = self.machine.service().memory_bytes()
            + self.overhead_bytes(limit)
            + self.compaction.counted_bytes(&self.raft);
        MemoryUse { bytes, limit, node }
    }

    /// Returns the part of the state's internal overhead that counts against `limit`.
    fn overhead_bytes(&self, limit: u64) -> u64 {
        self.machine.overhead_bytes().min(limit / OVERHEAD_SHARE)
    }

    /// Returns the memory that the state leaves unused.
    fn free_bytes(&self) -> u64 {
        let (limit, _) = self.memory_limits.smallest(&self.raft);
        limit.saturating_sub(self.machine.service().memory_bytes() + self.overhead_bytes(limit))
    }

    /// Returns whether all nodes can read entries that use a feature.
    #[must_use]
    pub fn support(&self, feature: Feature) -> Support {
        self.support_of_format(feature.since())
    }

    fn support_of_format(&self, format: LogFormat) -> Support {
        let mut current = self.machine.format();
        // No entry announces format 4, but a recorded origin proves it.
        if self.raft.origin().is_recorded() {
            current = current.max(Feature::Origin.since());
        }
        self.formats.support(&self.raft, current, format)
    }

    /// Handles a batch of inputs and returns their combined effects.
    ///
    /// `now_ms` is the monotonic time since the replica was created.
    pub fn handle(&mut self, now_ms: u64, inputs: impl IntoIterator<Item = Input>) -> Effects {
        self.handle_for(now_ms, inputs, |_| false)
    }

    /// Like [`Replica::handle`], but drops a long poll without an answer if `is_gone` says that its client has left.
    pub fn handle_for(
        &mut self,
        now_ms: u64,
        inputs: impl IntoIterator<Item = Input>,
        mut is_gone: impl FnMut(Ticket) -> bool,
    ) -> Effects {
        let mut effects = Effects::default();
        let mut proposals = Vec::new();
        let log_ms = self.machine.now_ms();
        // Feed the inputs to the core. Requests are only collected in `proposals`, so that they can share entries.
        for input in inputs {
            match input {
                Input::Clock(node, unix_ms) => self.log_time.record_reading(node, unix_ms, now_ms),
                Input::DiskSpace(node, low) => self.disk_spaces.record(node, low),
                Input::SkippedTicks(count) => self.skip_ticks(count, &mut is_gone),
                Input::Tick => {
                    self.ticks += 1;
                    self.compare_clocks(now_ms);
                    self.raft.tick();
                    self.progress.tick(&self.raft, now_ms);
                    // Adding up the memory of all tables would be most of the cost of a tick.
                    if self.compaction.excess_bytes(&self.raft) > 0 || self.raft.log().archive().count() > 0 {
                        let free_bytes = self.free_bytes();
                        self.compaction.trim_excess(&mut self.raft, free_bytes);
                    }
                    self.comparison.tick(self.ticks, &mut self.raft, &self.machine);
                    // A former leader gives up on requests that have waited too long. If it was deposed, it soon gives
                    // up on all of them.
                    let now = self.ticks;
                    let limit = self.unknown_after_ticks;
                    let is_deposed = self.give_up_at_tick.take_if(|tick| *tick <= now).is_some();
                    self.give_up_waiting(|since_tick| is_deposed || now - since_tick > limit, &mut effects);
                    let applied = Index(self.machine.applied());
                    self.long_polls.sweep(1, &mut is_gone);
                    self.long_polls.expire(&self.raft, applied, self.ticks, &mut effects.replies);
                    if self.needs_tick_entry(now_ms, &proposals) {
                        self.add_to_proposals(&mut proposals, now_ms, None, Call::of(Op::TICK));
                    }
                    self.propose_if_idle(&mut proposals, now_ms);
                }
                Input::Message(envelope) => self.receive(envelope, now_ms, &mut effects),
                Input::Persisted(seq) => {
                    self.durable = self.durable.max(seq);
                    self.raft.persisted(seq);
                }
                Input::Connected(peer) => self.raft.tell_generation(peer),
                Input::LinkLost(peer) => self.raft.link_lost(peer),
                Input::PeerGone(peer) => {
                    self.log_time.forget(|node| node == peer);
                    self.raft.peer_gone(peer);
                }
                Input::Slept => {
                    self.log_time.forget(|_| true);
                    self.raft.slept();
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
                    if let Err(refused) = self.quorum_guard.hold(&mut self.raft, waiting, change, mode, now_ms) {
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
                    self.log_time.received(now_ms);
                    self.snapshot_installed(meta, *machine, &mut effects);
                }
                Input::SnapshotRefused(id) => self.raft.snapshot_refused(id),
                Input::Request(ticket, call) => self.request(ticket, call, 0, &mut proposals, now_ms, &mut effects),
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
                    self.request(ticket, call, ticks, &mut proposals, now_ms, &mut effects);
                }
            }
        }
        // Add the work that was waiting for this round: guarded membership changes, and long polls that can get a job.
        self.quorum_guard.decide(&mut self.raft, &self.progress, &mut self.changes, now_ms, &mut effects.answers);
        self.propose_change_audit(&mut proposals, now_ms);
        self.share_jobs(&mut proposals, now_ms);
        let ahead = proposals.iter().flat_map(|proposal| &proposal.command.calls).map(|call| &call.op);
        let woken = self.long_polls.wake(self.machine.service(), &ahead, &mut is_gone);
        for (ticket, call) in woken {
            self.add_to_proposals(&mut proposals, now_ms, Some(ticket), call);
        }
        // Append the proposals, then apply whatever has been committed.
        self.propose(proposals, now_ms, &mut effects);
        self.execute(&mut effects);
        if self.machine.now_ms() > log_ms {
            self.log_time.applied(self.machine.now_ms(), self.raft.role() == RoleKind::Leader, now_ms);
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
    pub fn ticks_until_due(&self, now_ms: u64, tick_ms: u64) -> Option<u64> {
        if self.raft.role() != RoleKind::Leader {
            // A former leader gives up its requests at a tick.
            return (self.unanswered() > 0).then_some(1);
        }
        if self.log_time.is_own_clock_suspect() {
            return Some(1); // This leader may have to hand over.
        }
        let long_poll_ticks = self.long_polls.first_deadline().map(|tick| tick.saturating_sub(self.ticks));
        let log_ms = self.log_time.estimate(now_ms);
        let machine_ticks = self.tick_due_ms().map(|due_ms| due_ms.saturating_sub(log_ms).div_ceil(tick_ms));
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
    fn receive(&mut self, envelope: Envelope, now_ms: u64, effects: &mut Effects) {
        let entries = if let Body::Append(append) = &envelope.body { &append.entries[..] } else { &[] };
        if entries.iter().any(|entry| matches!(entry.kind, EntryKind::Command(_))) {
            self.log_time.received(now_ms);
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
        let is_from_leader = matches!(envelope.body, Body::Append(_) | Body::Heartbeat { .. });
        self.raft.receive(envelope);
        if is_from_leader && self.raft.leader() == Some(sender.0) {
            self.outage.record_leader_contact(now_ms);
        }
        if let Some(hash) = state
            && self.comparison.hash_received(sender, hash, &mut self.raft, &self.machine)
        {
            effects.diverged = Some(hash.index);
        }
    }

    /// Lets another node lead if this node's clock is off.
    fn compare_clocks(&mut self, now_ms: u64) {
        self.log_time.count_ticks(1);
        self.log_time.compare(&self.raft, now_ms);
        self.raft.let_others_campaign(self.log_time.should_delay_campaign());
        if let Some(successor) = self.log_time.successor(&self.raft, now_ms) {
            self.changes.hand_over(&mut self.raft, successor);
        }
    }

    /// Answers each of these requests with the refusal `why`.
    fn refuse(&mut self, tickets: impl IntoIterator<Item = Ticket>, why: &Refused, effects: &mut Effects) {
        for ticket in tickets {
            self.long_polls.remove_proposed(ticket);
            effects.replies.push((ticket, Err(why.clone())));
        }
    }

    /// Takes the core's output: applies committed entries, and releases the messages whose write is on disk.
    fn execute(&mut self, effects: &mut Effects) {
        let output = self.raft.take_output();
        effects.write = output.write.map(|write| without_superseded_vote(write, &self.raft));
        effects.send = output.send_now;
        effects.send_archived = output.send_archived;
        effects.snapshots = output.snapshots;
        // If we have stepped down because the majority is silent, we give up on all pending requests below.
        let is_cut_off = output.observations.iter().any(|observed| {
            matches!(observed.what, Observation::Became { role: RoleKind::Follower, cause: Cause::MajoritySilent })
        });
        for observed in &output.observations {
            match observed.what {
                Observation::MessageRefused { from, why: MessageRefusal::Contradiction(index), .. } => {
                    self.comparison.contradicted(from, index);
                }
                // A busy target may campaign after the transfer has timed out.
                Observation::TransferStarted { .. } => {
                    self.handing_over_until_tick = self.ticks + self.unknown_after_ticks / 2;
                }
                _ => {}
            }
        }
        effects.events = output.observations.into_iter().map(|observed| self.core_event(observed)).collect();
        // Hold back the messages that promise durability until their write is on disk.
        if !output.send_durable.is_empty() {
            self.held.push_back(AwaitingFsync { after: output.after, messages: output.send_durable });
        }
        while let Some(ready) = self.held.pop_front_if(|held| held.after <= self.durable) {
            effects.send.extend(ready.messages);
        }
        // Apply committed entries. Stop after a piece of heavy work, or when an entry needs values from the database.
        self.unapplied.extend(output.committed);
        let pieces = self.machine.service().pieces_done();
        let mut expanded_bytes = 0;
        while self.machine.service().pieces_done() == pieces
            && expanded_bytes < STEP_EXPANDED_BYTES_MAX
            && self.has_unapplied()
            && let Some(entry) = self.unapplied.pop_front()
        {
            let command = self.checked.take(&entry);
            self.awaited = command.as_ref().map(|command| self.machine.absent(command)).unwrap_or_default();
            if self.awaited.is_empty() {
                expanded_bytes += command.as_ref().map_or(0, expanded_size);
                self.apply(&entry, command.as_ref(), effects);
            } else {
                self.unapplied.push_front(entry);
            }
        }
        if !self.raft.origin().is_recorded() {
            self.raft.set_origin(self.machine.service().placement.origin());
        }
        let applied = Index(self.machine.applied());
        self.reads.answer(output.reads, applied, self.ticks, &mut effects.answers);
        if let Some(outcome) = output.transferred {
            self.changes.transfer_ended(outcome, self.raft.commit(), &mut effects.answers);
        }
        if self.raft.role() != RoleKind::Leader {
            self.tick_in_flight = None;
            self.long_polls.clear_in_flight();
            self.originals.clear();
        }
        if is_cut_off {
            self.give_up_waiting(|_| true, effects);
        }
        self.note_deposition();
    }

    /// Sets the deadline for pending requests if we have just lost leadership. A deposed leader waits one heartbeat for
    /// their outcome. After a handover we wait longer, because the successor has all our entries and will commit them.
    fn note_deposition(&mut self) {
        let leads_in = (self.raft.role() == RoleKind::Leader).then(|| self.raft.term());
        let led_in = std::mem::replace(&mut self.led_in, leads_in);
        if led_in.is_some() && led_in != leads_in {
            let has_handed_over = self.ticks < std::mem::take(&mut self.handing_over_until_tick);
            self.give_up_at_tick = (!has_handed_over).then_some(self.ticks + self.deposed_after_ticks);
        }
    }

    /// Converts an observation of the core into an event, adding the details that observers need.
    fn core_event(&self, observed: Observed) -> Event {
        let log = self.raft.log();
        let details = match observed.what {
            Observation::MembershipChanged { index, .. } => {
                // The entry may have left the log since.
                Details::Membership(Box::new(log.membership_at(index.max(log.start().index)).clone()))
            }
            Observation::Committed { index } if self.raft.role() == RoleKind::Leader => {
                let own = (self.raft.id(), log.durable());
                let ends = self.raft.followers().map(|(node, view)| (node, view.matched)).chain([own]);
                let is_voter = |node| self.raft.membership().is_voter(node);
                Details::OnDisk(
                    ends.filter(|(node, end)| *end >= index && is_voter(*node)).map(|(node, _)| node).collect(),
                )
            }
            _ => Details::None,
        };
        Event::Core(observed, details)
    }

    /// Applies a committed entry, and answers the requests that were waiting for it.
    fn apply(&mut self, entry: &Entry, command: Option<&Command>, effects: &mut Effects) {
        let index = entry.index;
        self.unwritten_entry_bytes += entry.weight_bytes();
        if self.tick_in_flight == Some(index) {
            self.tick_in_flight = None;
        }
        self.long_polls.applied(index);
        let mut answers = match command {
            None => {
                self.machine.apply_nothing(index.0);
                Vec::new()
            }
            Some(command) => self.apply_command(index, command, effects),
        };
        // Answer the callers waiting at this index. If the term differs, another leader's entry replaced theirs.
        while let Some(first) = self.waiting.first_entry().filter(|first| first.key().0 <= index) {
            let ((waited_index, term), Callers { tickets, .. }) = first.remove_entry();
            assert_eq!(waited_index, index, "a request was left behind at {waited_index}");
            if term != entry.term {
                self.refuse(tickets.into_all(), &Refused::Superseded, effects);
                continue;
            }
            // Retries get a copy of the original call's answer.
            for (place, ticket) in tickets.retries {
                let Answer { index, reply } = answers[place].clone();
                effects.replies.push((ticket, Ok(Applied { index: Index(index), reply })));
            }
            // Then answer the original calls. A long poll that got no job goes back to waiting instead.
            for (ticket, Answer { index, reply }) in tickets.originals.into_iter().zip(std::mem::take(&mut answers)) {
                let Some(ticket) = ticket else { continue };
                if !self.long_polls.requeue_if_no_jobs(ticket, &reply, self.ticks) {
                    effects.replies.push((ticket, Ok(Applied { index: Index(index), reply })));
                }
            }
        }
        self.changes.answer(entry, &mut effects.answers);
        self.comparison.applied(index, &mut self.raft, &self.machine);
    }

    /// Applies a command and returns the answer to each of its calls.
    fn apply_command(&mut self, index: Index, command: &Command, effects: &mut Effects) -> Vec<Answer<Reply>> {
        self.forget_originals(command);
        let revision = self.machine.service().keys.revision();
        let applied = self.machine.apply(index.0, command);
        // A tick counts as an operation on jobs, but it can also delete the keys of an expired lease.
        let has_changed_keys = self.machine.service().keys.revision() != revision;
        if self.commits_of_jobs_wait
            && !has_changed_keys
            && command.calls.iter().all(|call| call.op.as_jobs().is_some())
        {
            self.raft.commit_can_wait(index);
        }
        let term = self.raft.term();
        effects.events.extend(applied.events.into_iter().map(|what| Event::Applied { term, index, what }));
        applied.answers
    }

    /// Answers requests with [`Refused::Unknown`] if they have waited too long since this node lost leadership, because
    /// we may never learn whether their entries committed. Requests of the current term wait as long as we lead. A
    /// leader that steps down for lack of a majority does not wait at all, so that its clients try the new leader at
    /// once.
    fn give_up_waiting(&mut self, is_too_long: impl Fn(u64) -> bool + Copy, effects: &mut Effects) {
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

    /// Replaces the log and state with a snapshot. Requests waiting for entries that it covers get an unknown outcome.
    fn snapshot_installed(&mut self, meta: SnapshotMeta, mut machine: Machine, effects: &mut Effects) {
        let index = meta.start.index;
        assert_eq!(Index(machine.applied()), index, "a snapshot's state is not at the index in its metadata");
        self.raft.snapshot_installed(meta);
        machine.take_settings(self.machine.service());
        self.replaced = Some(Box::new(std::mem::replace(&mut self.machine, machine)));
        self.unapplied.clear();
        self.awaited.clear();
        self.is_state_usable = true;
        self.unwritten_entry_bytes = 0;
        self.raft.set_origin(self.machine.service().placement.origin());
        let covered = self.waiting.extract_if(..=(index, Term(u64::MAX)), |_, _| true);
        let tickets: Vec<_> = covered.flat_map(|(_, callers)| callers.tickets.into_all()).collect();
        self.refuse(tickets, &Refused::Unknown, effects);
        self.changes.give_up_until(index, &mut effects.answers);
        self.compaction.persisted = index;
    }

    /// Returns whether committed entries are ready to apply. If so, call [`Replica::handle`] again, even without input.
    #[must_use]
    pub fn has_unapplied(&self) -> bool {
        // While the state database is behind, we only apply entries that are durable in our own log (see the module's
        // invariants).
        let may_apply = |entry: &Entry| entry.index <= self.raft.log().durable() || !self.is_state_behind();
        self.unapplied.front().is_some_and(may_apply)
            && self.awaited.is_empty()
            && self.next_write_bytes() <= 2 * self.compaction.behind_bytes
    }

    /// Returns whether the unwritten changes are so large that further entries should wait for the state database.
    #[must_use]
    pub fn is_state_behind(&self) -> bool {
        self.next_write_bytes() > self.compaction.behind_bytes
    }

    /// Returns whether the committed entries waiting for the state database would fill more than one further write.
    #[must_use]
    pub fn has_apply_backlog(&self) -> bool {
        if !self.is_state_behind() {
            return false;
        }
        let mut waiting_bytes = 0;
        for entry in &self.unapplied {
            if waiting_bytes > 2 * self.compaction.behind_bytes {
                return true;
            }
            waiting_bytes += entry.weight_bytes();
        }
        false
    }

    /// Returns whether a bulk action may take its next step. Bulk actions stay well below the size at which
    /// backpressure would delay other requests.
    #[must_use]
    pub fn has_room_for_bulk_step(&self) -> bool {
        const WRITE_BYTES_MAX: u64 = 6 << 20;
        self.machine.service().changed_bytes() <= WRITE_BYTES_MAX.min(self.compaction.behind_bytes as u64 / 2)
    }

    /// Estimates the size of the next state database write. A small entry may change large records.
    pub(crate) fn next_write_bytes(&self) -> usize {
        if self.is_state_usable {
            self.unwritten_entry_bytes.max(self.machine.service().changed_bytes() as usize)
        } else {
            0
        }
    }

    #[must_use]
    pub fn is_state_usable(&self) -> bool {
        self.is_state_usable
    }

    /// Marks the state database as unusable. Until a snapshot replaces it, the replica works from its log and memory.
    pub fn set_state_unusable(&mut self) {
        self.is_state_usable = false;
    }

    /// The values that must be read from the state database before the next entry is applied.
    #[must_use]
    pub fn awaited(&self) -> &[u64] {
        &self.awaited
    }

    /// Loads the values that were read for `row_ids`. Returns false if the next entry still lacks a value, which means
    /// that the state database is damaged.
    #[must_use]
    pub fn take_awaited(&mut self, row_ids: &[u64], values: &[(u64, Bytes)]) -> bool {
        self.machine.load_values(values, u64::MAX);
        // If the next entry no longer waits for these rows, the read is outdated and shows no damage.
        if self.awaited != row_ids {
            return true;
        }
        let Some(Entry { kind: EntryKind::Command(bytes), .. }) = self.unapplied.front() else { return true };
        self.awaited = self.machine.absent(&Command::decode(bytes).expect("it was decoded before"));
        self.awaited.is_empty()
    }

    /// Caches values that were read for a client, evicting older values.
    pub fn keep_values(&mut self, values: &[(u64, Bytes)]) {
        self.machine.load_values(values, self.warm_bytes());
    }

    /// Returns the cache size. We evict nothing while an entry waits for values, because it also needs cached ones.
    fn warm_bytes(&self) -> u64 {
        if self.awaited.is_empty() { self.compaction.warm_bytes } else { u64::MAX }
    }

    /// Takes the replaced state for the caller to drop. Freeing a large state would make a step take too long.
    pub fn take_replaced(&mut self) -> Option<Box<Machine>> {
        self.replaced.take()
    }

    /// Returns whether there may be a job for a waiting long poll.
    #[must_use]
    pub fn can_wake(&self) -> bool {
        self.long_polls.can_wake(self.machine.service())
    }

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

    /// Takes the changes that the state database lacks, together with the start of a log that continues from them.
    /// Returns `None` if there are no changes, or if their entries are not durable in the log yet.
    pub fn take_changes(&mut self, persisted: Index) -> Option<(Changes, LogStart)> {
        let applied = Index(self.machine.applied());
        let log = self.raft.log();
        if applied <= persisted || log.durable() < applied {
            return None;
        }
        let start = log.start_at(applied).expect("what is applied and not persisted is in the log");
        self.unwritten_entry_bytes = 0;
        Some((self.machine.take_changes(), start))
    }

    /// Records that these changes are in the state database.
    pub fn persisted(&mut self, changes: &Changes) {
        self.machine.persisted(changes);
        self.machine.evict(changes, self.compaction.warm_bytes);
        self.keep_values(&[]);
    }

    /// Returns the followers whose state differs from this leader's, with the index at which it differs.
    #[must_use]
    pub fn differing(&self) -> &BTreeMap<NodeId, Index> {
        self.comparison.differing()
    }

    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    /// By how many milliseconds this node's clock is ahead, or behind if negative; 0 if it is right. A node whose clock
    /// is off does not lead if another can.
    #[must_use]
    pub fn clock_off_by_ms(&self) -> i64 {
        self.log_time.off_by_ms()
    }

    #[must_use]
    pub fn machine(&self) -> &Machine {
        &self.machine
    }
}

/// Returns the uncompressed size of the compressed payloads in a command.
fn expanded_size(command: &Command) -> usize {
    let new_jobs = command.calls.iter().filter_map(|call| call.op.as_jobs()).flat_map(raftdeck_jobs::Op::new_jobs);
    new_jobs.filter(|job| job.payload.is_compressed()).map(|job| job.payload.len()).sum()
}

/// Returns the sender's state hash, if the message carries one.
fn state_hash_in(body: &Body) -> Option<StateHash> {
    match body {
        Body::Heartbeat { state, .. } | Body::HeartbeatReply { state, .. } => *state,
        _ => None,
    }
}
