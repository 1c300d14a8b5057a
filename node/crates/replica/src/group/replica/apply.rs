//! Carries out the consensus core's output: releases messages once their write is on disk, applies committed entries,
//! and answers the requests that waited for those entries.

use raftdeck_raft::{
    Cause, Database, Entry, Index, MessageRefusal, Observation, Observed, RoleKind, SnapshotMeta, Term,
};
use raftdeck_state_machine::{Answer, Service};

use super::{AwaitingFsync, Callers, Replica};
use crate::group::{
    Command, Machine, Reply,
    effects::{Applied, Details, Effects, Event, Refused},
    recovery::without_superseded_vote,
};

/// Maximum decompressed payload bytes to apply per step. Digesting a request decompresses its payloads, so even a small
/// entry can be expensive.
const STEP_EXPANDED_BYTES_MAX: usize = 16 << 20;

impl Replica {
    /// Takes the core's output: applies committed entries, and releases the messages whose write is on disk.
    pub(super) fn execute(&mut self, effects: &mut Effects) {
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
            assert!(self.held.back().is_none_or(|last| last.after <= output.after), "held messages are out of order");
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
        assert!(index <= self.raft.commit(), "entry {index} is applied before its commit");
        debug_assert!(
            index <= self.raft.log().durable() || !self.is_state_behind(),
            "the state database is behind, and entry {index} is applied before it is on the local disk"
        );
        self.unwritten_entry_bytes += entry.weight_bytes();
        if self.tick_in_flight == Some(index) {
            self.tick_in_flight = None;
        }
        self.long_polls.applied(index);
        let first_job = self.machine.service().jobs.next_id();
        let mut answers = match command {
            None => {
                self.machine.apply_nothing(index.0);
                Vec::new()
            }
            Some(command) => self.apply_command(index, command, effects),
        };
        self.note_source(entry, first_job);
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

    /// Replaces the log and state with a snapshot. Requests waiting for entries that it covers get an unknown outcome.
    pub(super) fn snapshot_installed(&mut self, meta: SnapshotMeta, mut machine: Machine, effects: &mut Effects) {
        let index = meta.start.index;
        assert_eq!(Index(machine.applied()), index, "a snapshot's state is not at the index in its metadata");
        self.raft.snapshot_installed(meta);
        machine.copy_local_state(self.machine.service());
        self.replaced = Some(Box::new(std::mem::replace(&mut self.machine, machine)));
        self.unapplied.clear();
        self.awaited.clear();
        self.database = Database::Sound;
        self.unwritten_entry_bytes = 0;
        self.sources.clear();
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
        // While the state database is behind, we only apply entries that are durable in our own log (see the
        // invariants in `replica.rs`).
        let may_apply = |entry: &Entry| entry.index <= self.raft.log().durable() || !self.is_state_behind();
        self.unapplied.front().is_some_and(may_apply)
            && self.awaited.is_empty()
            && self.next_write_bytes() <= 2 * self.compaction.behind_bytes
    }
}

/// Returns the uncompressed size of the compressed payloads in a command.
fn expanded_size(command: &Command) -> usize {
    let new_jobs = command.calls.iter().filter_map(|call| call.op.as_jobs()).flat_map(raftdeck_jobs::Op::new_jobs);
    new_jobs.filter(|job| job.payload.is_compressed()).map(|job| job.payload.len()).sum()
}
