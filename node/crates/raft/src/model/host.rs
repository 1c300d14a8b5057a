//! The model's driver for one node. It simulates a disk that may be slow, and holds back messages that wait for it.

use std::collections::VecDeque;

use crate::{
    Body, Config, Damage, Entry, Envelope, HardState, Index, LogStart, Observation, Output, Raft, ReadError, ReadId,
    Restart, SnapshotMeta, SnapshotTask, Term, TransferOutcome, Write, WriteSeq,
};

/// The state that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    pub(super) hard: HardState,
    pub(super) start: LogStart,
    pub(super) entries: Vec<Entry>,
    pub(super) state: State,
}

/// Whether the state machine still has the entries up to the start of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum State {
    #[default]
    Intact,
    /// Lost through a disk failure.
    Lost,
    /// Discarded by the node on purpose.
    Dropped,
}

impl Disk {
    fn last(&self) -> (Index, Term) {
        self.entries.last().map_or((self.start.index, self.start.term), |e| (e.index, e.term))
    }

    /// Whether the disk has this entry, or had it before it was compacted.
    pub(super) fn holds(&self, entry: &Entry) -> bool {
        (entry.index <= self.start.index && self.state == State::Intact)
            || self.entries.iter().any(|e| (e.index, e.term) == (entry.index, entry.term))
    }

    fn write(&mut self, write: Write) {
        let Write { seq: _, hard, start, from, entries, archived: _ } = write;
        self.hard = hard;
        if let Some(start) = start {
            self.start = start;
            self.state = State::Intact;
        }
        let after = self.start.index;
        self.entries.retain(|e| e.index > after && e.index < from);
        self.entries.extend(entries);
    }

    /// Loses the entries after `keep`, and records the damage.
    pub(super) fn lose_after(&mut self, keep: Index) {
        let until = self.last().0;
        self.entries.retain(|e| e.index <= keep);
        let earlier = self.hard.damage.map_or(Index(0), |d| d.until);
        self.hard.damage = Some(Damage { until: until.max(earlier), term: self.hard.term });
    }

    /// Whether this disk has the state that a message confirms.
    fn has_confirmed_state(&self, envelope: &Envelope) -> bool {
        match &envelope.body {
            Body::RequestVote { pre: true, .. } => true,
            Body::RequestVote { pre: false, last, .. } => {
                let voted = (self.hard.term, self.hard.voted_for) == (envelope.term, Some(envelope.from));
                // The candidate may be in a later term by now; in the same term its log must be unchanged.
                let later = self.hard.term > envelope.term;
                later || (voted && self.last() == *last)
            }
            Body::Vote { pre: false, asked, refused: None } => {
                let voted = (self.hard.term, self.hard.voted_for) == (*asked, Some(envelope.to));
                voted || self.hard.term > *asked
            }
            Body::Appended { index, .. } => self.hard.term > envelope.term || self.last().0 >= *index,
            Body::Vote { .. }
            | Body::Append(_)
            | Body::Rejected(_)
            | Body::Heartbeat { .. }
            | Body::HeartbeatReply { .. }
            | Body::TimeoutNow
            | Body::Repair(_)
            | Body::SnapshotOffer(_)
            | Body::SnapshotWanted { .. }
            | Body::SnapshotChunk(_) => self.hard.term >= envelope.term,
        }
    }
}

/// A node's output, apart from its writes.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) sent: Vec<Envelope>,
    pub(super) committed: Vec<Entry>,
    pub(super) reads: Vec<(ReadId, Result<Index, ReadError>)>,
    pub(super) transferred: bool,
    pub(super) resynced: bool,
    /// A message was refused.
    pub(super) refused: bool,
    /// A message was sent that confirms something that is not on disk.
    pub(super) sent_too_early: bool,
}

/// A node with its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Host {
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    /// Writes in flight, in order.
    pub(super) writes: VecDeque<Write>,
    /// Messages, each with the write that it waits for.
    held: VecDeque<(WriteSeq, Envelope)>,
    /// The index that a snapshot must reach. As in a real node, the snapshot waits until that entry is committed.
    wanted_snapshot: Option<Index>,
}

impl Host {
    /// Starts a node on a disk. The state machine is empty, so every committed entry is applied again.
    pub(super) fn start(config: Config, disk: Disk) -> Host {
        let Disk { hard, start, entries, state } = disk.clone();
        let applied = if state == State::Intact { start.index } else { Index(0) };
        let found = Restart { hard, applied, start, entries };
        Host {
            raft: Raft::new(config, found),
            disk,
            writes: VecDeque::new(),
            held: VecDeque::new(),
            wanted_snapshot: None,
        }
    }

    /// Completes the oldest write in flight.
    pub(super) fn complete_write(&mut self) {
        let write = self.writes.pop_front().expect("a write is under way");
        let seq = write.seq;
        self.disk.write(write);
        self.raft.persisted(seq);
    }

    /// Executes the output of the core; on a fast disk, writes complete at once.
    pub(super) fn execute(&mut self, slow_disk: bool) -> Effects {
        let mut effects = Effects::default();
        loop {
            let output = self.raft.take_output();
            let Output {
                write,
                send_now,
                send_durable,
                after,
                committed,
                reads,
                transferred,
                snapshots,
                observations,
                send_archived,
            } = output;
            assert!(send_archived.is_empty(), "nothing is archived in this model");
            let mut has_more_work = false;
            for task in snapshots {
                has_more_work |= self.perform(task);
            }
            has_more_work |= self.take_wanted_snapshot();
            effects.committed.extend(committed);
            effects.reads.extend(reads);
            effects.transferred |= matches!(transferred, Some(TransferOutcome::Done { .. }));
            effects.resynced |= observations
                .iter()
                .any(|o| matches!(o.what, Observation::Resynced { .. } | Observation::SnapshotInstalled { .. }));
            effects.refused |= observations.iter().any(|o| matches!(o.what, Observation::MessageRefused { .. }));
            self.writes.extend(write);
            self.held.extend(send_durable.into_iter().map(|envelope| (after, envelope)));
            for envelope in send_now {
                self.send(envelope, &mut effects);
            }
            let in_flight = self.writes.front().map_or(WriteSeq(u64::MAX), |w| w.seq);
            while let Some((_, envelope)) = self.held.pop_front_if(|(after, _)| *after < in_flight) {
                self.send(envelope, &mut effects);
            }
            if has_more_work {
                continue;
            }
            if slow_disk || self.writes.is_empty() {
                break;
            }
            self.complete_write();
        }
        self.reset_times();
        effects
    }

    /// Performs a snapshot task, and returns whether the core has more to do. Snapshots have no content here, and
    /// arrive through [`Host::receive_snapshot`].
    fn perform(&mut self, task: SnapshotTask) -> bool {
        match task {
            SnapshotTask::Take { at_least } => {
                self.wanted_snapshot = Some(at_least);
                return false;
            }
            SnapshotTask::Install(meta) => self.raft.snapshot_installed(meta),
            SnapshotTask::Begin(_) | SnapshotTask::Read { .. } | SnapshotTask::Store(_) => return false,
        }
        true
    }

    /// Takes the snapshot that the core waits for, if enough is committed. Returns whether it did.
    fn take_wanted_snapshot(&mut self) -> bool {
        let commit = self.raft.commit();
        if self.wanted_snapshot.take_if(|at_least| *at_least <= commit).is_none() {
            return false;
        }
        let start = self.raft.log().start_at(commit).expect("the log has it");
        self.raft.snapshot_taken(SnapshotMeta { start, bytes: 0, checksum: 0 });
        true
    }

    /// Completes the download of the offered snapshot. Returns false if there is no offer.
    pub(super) fn receive_snapshot(&mut self) -> bool {
        let offered = self.raft.node.receiving.as_ref().map(|receiving| receiving.meta.id());
        offered.map(|id| self.raft.chunk_stored(id, 0)).is_some()
    }

    /// Returns the disk as it would be after compacting up to the commit index and then losing the state machine.
    pub(super) fn disk_without_state(&self, state: State) -> Disk {
        let start = self.raft.log().start_at(self.raft.commit()).expect("the log has it");
        let entries = self.disk.entries.iter().filter(|entry| entry.index > start.index).cloned().collect();
        Disk { hard: self.disk.hard, start, entries, state }
    }

    fn send(&self, mut envelope: Envelope, effects: &mut Effects) {
        effects.sent_too_early |= !self.disk.has_confirmed_state(&envelope);
        // No disk is rolled back in this model, so witnesses would only multiply the states.
        if let Body::Heartbeat { testimony, .. } = &mut envelope.body {
            *testimony = crate::Testimony::default();
        }
        effects.sent.push(Envelope { id: 0, witnessed: None, ..envelope });
    }

    /// Resets times and counters, so that states which differ only in age are equal.
    fn reset_times(&mut self) {
        self.raft.reset_times();
        if let Some(first) = self.writes.front().map(|w| w.seq.0 - 1) {
            self.writes.iter_mut().for_each(|w| w.seq.0 -= first);
            self.held.iter_mut().for_each(|(after, _)| after.0 = after.0.saturating_sub(first));
        }
        self.held.iter_mut().for_each(|(_, envelope)| envelope.id = 0);
    }
}
