//! The state common to all roles: the term, vote, log and commit index (paper, figure 2), and the pending output.
//!
//! This module enforces the order of writes and messages. A message is sent immediately only if the current term and
//! vote are on disk, because a node must never restart in a lower term than its peers have seen. A message that
//! confirms entries or a vote waits until the write that contains them is durable.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Body, Cause, Chunk, Config, Damage, Envelope, HardState, Index, Log, Membership, NodeId, Observation, Observed,
    Origin, Output, ReadId, ReadRound, Restart, SnapshotMeta, StateHash, Term, Testimony, Witnessed, Write, WriteSeq,
    timer::ElectionTimer,
};

/// The part of a node's state that does not depend on its role.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) config: Config,
    /// Ticks since the node started.
    pub(crate) now: u64,
    /// Term, vote and damage: the persistent state besides the log.
    hard: HardState,
    pub(crate) log: Log,
    /// Everything up to this index is committed.
    pub(crate) commit: Index,
    /// Whether the state machine has been lost. See `lost_state`.
    pub(crate) lacks_state: bool,
    /// The nodes that should not lead. See `fitness`.
    pub(crate) unfit: BTreeSet<NodeId>,
    /// Our log is known to match the current leader's up to this index.
    pub(crate) matched_index: Index,
    pub(crate) election_timer: ElectionTimer,
    /// When we last heard from the current leader. `None` if we have not, or can no longer assume that it is alive.
    pub(crate) last_leader_contact_at: Option<u64>,
    /// When we last saw any sign of a leader. An unfit node measures its wait before campaigning from this tick.
    pub(crate) leader_seen_at: u64,
    pub(crate) transfer: Option<Transfer>,
    /// See [`Raft::let_others_campaign`](crate::Raft::let_others_campaign).
    pub(crate) lets_others_campaign: bool,
    /// The id of the most recent read.
    pub(crate) last_read: ReadId,
    /// The newest snapshot that can be sent to followers.
    pub(crate) snapshot: Option<SnapshotMeta>,
    /// Whether we are waiting for the driver to take a snapshot.
    pub(crate) snapshot_requested: bool,
    pub(crate) receiving: Option<IncomingSnapshot>,
    /// The index of the last snapshot that we installed, and our term at that time, until the leader knows of it.
    pub(crate) unconfirmed_snapshot: Option<(Term, Index)>,
    /// Entries up to this index have been handed to the driver to apply.
    pub(crate) delivered: Index,
    pub(crate) output: Output,
    /// The state machine's hash, to be sent with heartbeats and their replies.
    pub(crate) state: Option<StateHash>,
    pub(crate) origin: Origin,
    /// The newest generation of the group that this node knows of.
    pub(crate) newest_generation: u32,
    /// Whether this replica has halted for good, because the group continues with a different log. See `origin`.
    pub(crate) is_second_copy: bool,
    /// Non-members that turned out to have a log while ours was empty.
    pub(crate) peers_with_log: BTreeSet<NodeId>,
    /// What each peer is known to have flushed. See `witness`.
    pub(crate) witnessed: Witnessed,
    /// The last hard state handed to the driver, and the write in which it last changed.
    written: (HardState, WriteSeq),
    /// The last write handed to the driver.
    last_write: WriteSeq,
    /// Writes up to this one are on disk.
    persisted: WriteSeq,
    messages_sent: u64,
}

/// A leadership transfer in progress. This is not part of the leader's state, because we only learn the outcome after
/// stepping down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    pub(crate) target: NodeId,
    pub(crate) since: u64,
    /// Whether we have asked the target to campaign.
    pub(crate) campaign_requested: bool,
    /// Whether a caller requested the transfer and awaits the outcome. False if the leader started it on its own.
    pub(crate) asked_for: bool,
}

/// A snapshot that this node is receiving.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct IncomingSnapshot {
    pub(crate) meta: SnapshotMeta,
    /// The number of bytes stored so far. `None` while the driver is storing a chunk.
    pub(crate) stored: Option<u64>,
    /// The chunks that have arrived before their turn, by offset.
    pub(crate) early: BTreeMap<u64, Chunk>,
    /// Whether the download is complete and the driver is installing the snapshot.
    pub(crate) installing: bool,
}

impl Node {
    /// Creates a node from the state found on its disk.
    pub(crate) fn new(config: Config, found: Restart) -> Node {
        config.check();
        let Restart { hard, mut start, entries, applied } = found;
        if start.index == Index(0) {
            start.membership = config.bootstrap.clone();
        }
        let log = Log::restore(start, entries);
        let (last, last_term) = log.last();
        assert!(applied <= last, "entry {applied} was applied, but the log ends at {last}");
        // If the log starts after the last applied entry, we cannot replay the gap: the state machine has been lost.
        let lacks_state = applied < log.start().index;
        assert!(
            !lacks_state || applied == Index(0),
            "the log begins after {}, but {applied} was applied",
            log.start().index
        );
        // The commit index is not persisted, but anything that was applied or compacted must have been committed.
        let commit = applied.max(log.start().index);
        assert!(hard.term >= last_term, "the log ends in {last_term}, but the stored term is {}", hard.term);
        let mut node = Node {
            now: 0,
            hard,
            log,
            commit,
            lacks_state,
            unfit: BTreeSet::new(),
            matched_index: Index(0),
            election_timer: ElectionTimer::new(config.seed),
            last_leader_contact_at: None,
            leader_seen_at: 0,
            transfer: None,
            lets_others_campaign: false,
            last_read: ReadId(0),
            snapshot: None,
            snapshot_requested: false,
            receiving: None,
            unconfirmed_snapshot: None,
            delivered: commit,
            output: Output::default(),
            state: None,
            origin: Origin::default(),
            newest_generation: 0,
            is_second_copy: false,
            peers_with_log: BTreeSet::new(),
            witnessed: Witnessed::new(),
            written: (hard, WriteSeq(0)),
            last_write: WriteSeq(0),
            persisted: WriteSeq(0),
            messages_sent: 0,
            config,
        };
        node.restart_election_timer();
        if let Some(Damage { until, .. }) = hard.damage {
            node.observe(Observation::Damaged { until });
        }
        node
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.id
    }

    pub(crate) fn term(&self) -> Term {
        self.hard.term
    }

    pub(crate) fn hard(&self) -> HardState {
        self.hard
    }

    pub(crate) fn voted_for(&self) -> Option<NodeId> {
        self.hard.voted_for
    }

    pub(crate) fn damage(&self) -> Option<Damage> {
        self.hard.damage
    }

    pub(crate) fn membership(&self) -> &Membership {
        self.log.membership()
    }

    /// Enters a higher term, optionally voting for ourselves.
    pub(crate) fn enter_term(&mut self, term: Term, vote: Option<NodeId>, cause: Cause) {
        assert!(term > self.hard.term, "the term would fall from {} to {term}", self.hard.term);
        self.hard.term = term;
        self.hard.voted_for = vote;
        self.matched_index = Index(0);
        self.last_leader_contact_at = None;
        self.observe(Observation::TermRaised { cause });
    }

    /// Votes in the current term.
    pub(crate) fn vote_for(&mut self, candidate: NodeId) {
        self.hard.voted_for = Some(candidate);
    }

    /// Records that the disk has lost entries that this node acknowledged.
    pub(crate) fn begin_damage(&mut self, damage: Damage) {
        self.hard.damage = Some(damage);
        self.observe(Observation::Damaged { until: damage.until });
    }

    /// Marks the disk as repaired: it again has everything that this node ever acknowledged.
    pub(crate) fn end_damage(&mut self) {
        self.hard.damage = None;
    }

    pub(crate) fn restart_election_timer(&mut self) {
        let mut range = (self.config.election_ticks_min, self.config.election_ticks_max);
        // Give each voter a separate slice of the range, so that their timers do not expire together.
        if self.config.is_slow_motion {
            let voters = &self.membership().voters;
            if let Some(position) = voters.iter().position(|voter| *voter == self.id()) {
                range = crate::timer::timeout_slice(range, position as u64, voters.len() as u64, self.hard.term.0);
            }
        }
        self.election_timer.restart(self.now, range);
    }

    /// Returns whether tick `at` lies within the maximum election timeout of now.
    pub(crate) fn is_recent(&self, at: u64) -> bool {
        self.now - at <= u64::from(self.config.election_ticks_max)
    }

    pub(crate) fn observe(&mut self, what: Observation) {
        self.output.observations.push(Observed { term: self.hard.term, what });
    }

    /// Sends a message without waiting for log entries to be written. If our term and vote are not on disk yet, the
    /// message is held back like those of `send_durable`.
    pub(crate) fn send_now(&mut self, to: NodeId, body: Body) {
        let (hard, write) = self.written;
        if self.hard == hard && self.persisted >= write {
            let envelope = self.envelope(to, self.hard.term, body);
            self.output.send_now.push(envelope);
        } else {
            self.send_durable(to, body);
        }
    }

    /// Sends an append that the driver must fill with archived entries up to `last`. A leader's term is always on disk.
    pub(crate) fn send_archived(&mut self, to: NodeId, append: Body, last: Index) {
        let envelope = self.envelope(to, self.hard.term, append);
        self.output.send_archived.push((envelope, last));
    }

    /// If an otherwise identical heartbeat is already queued for immediate sending, returns its testimony.
    pub(crate) fn queued_testimony(&mut self, to: NodeId, commit: Index, read: ReadRound) -> Option<&mut Testimony> {
        let wanted = (to, self.hard.term, commit, read, self.state);
        self.output.send_now.iter_mut().find_map(|sent| {
            let Body::Heartbeat { commit, read, state, testimony } = &mut sent.body else { return None };
            ((sent.to, sent.term, *commit, *read, *state) == wanted).then_some(testimony)
        })
    }

    /// Sends a message once all of this node's changes so far are on disk.
    pub(crate) fn send_durable(&mut self, to: NodeId, body: Body) {
        let envelope = self.envelope(to, self.hard.term, body);
        self.output.send_durable.push(envelope);
    }

    /// Sends a message about a term that we have not entered. It makes no promise about our disk, so it need not wait.
    pub(crate) fn send_in_future_term(&mut self, to: NodeId, term: Term, body: Body) {
        let envelope = self.envelope(to, term, body);
        self.output.send_now.push(envelope);
    }

    pub(crate) fn envelope(&mut self, to: NodeId, term: Term, body: Body) -> Envelope {
        self.messages_sent += 1;
        let from = self.config.id;
        let storage = self.config.storage;
        let witnessed = self.witnessed.get(&to).copied();
        Envelope { id: self.messages_sent, from, storage, to, origin: self.origin, term, witnessed, body }
    }

    /// Adds a write with all unwritten changes to the output. Returns its number, or `None` if nothing has changed.
    pub(crate) fn write(&mut self) -> Option<WriteSeq> {
        let hard_changed = self.hard != self.written.0;
        if !hard_changed && !self.log.has_unwritten() {
            return None;
        }
        let seq = WriteSeq(self.last_write.0 + 1);
        self.last_write = seq;
        if hard_changed {
            self.written = (self.hard, seq);
        }
        let (start, from, entries) = self.log.take_unwritten(seq);
        let archived = self.log.archive().count();
        self.output.write = Some(Write { seq, hard: self.hard, start, from, entries, archived });
        Some(seq)
    }

    /// Records that write `seq` and all earlier writes are on disk.
    pub(crate) fn persisted(&mut self, seq: WriteSeq) {
        assert!(seq <= self.last_write, "write {} was never requested", seq.0);
        self.persisted = self.persisted.max(seq);
        self.log.persisted(seq);
    }

    /// Takes the pending output, adding the entries that have been committed since the last call.
    pub(crate) fn take_output(&mut self) -> Output {
        if self.commit > self.delivered {
            self.output.committed = self.log.range(self.delivered.next(), self.commit).to_vec();
            self.delivered = self.commit;
        }
        self.output.after = self.last_write;
        std::mem::take(&mut self.output)
    }
}

#[cfg(test)]
impl Node {
    /// Resets all times and counters, for the model checker. Returns the number of completed writes.
    pub(crate) fn reset_times(&mut self, is_following: bool) -> u64 {
        assert_eq!(self.output, Output::default(), "an output was not taken");
        let completed = self.persisted.0;
        self.persisted = WriteSeq(0);
        self.last_write.0 -= completed;
        self.written.1.0 = self.written.1.0.saturating_sub(completed);
        self.log.reset_times(completed);
        self.messages_sent = 0;
        self.witnessed.clear();
        self.now = 0;
        self.leader_seen_at = 0;
        self.election_timer.reset_times(self.config.seed);
        self.last_leader_contact_at = self.last_leader_contact_at.filter(|_| is_following).map(|_| 0);
        if let Some(transfer) = &mut self.transfer {
            transfer.since = 0;
        }
        completed
    }
}
